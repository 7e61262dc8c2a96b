/**
 * Opens the Unix datagram sockets of systemd. Node has no API for them, so the C library is called
 * through node:ffi. src/platform/service.ts takes each descriptor from an environment variable.
 */

import { closeSync, existsSync } from 'node:fs';

// These have the same values on x64 and arm64.
const AF_UNIX = 1;
const SOCK_DGRAM = 2;
const SOCK_NONBLOCK = 0o4000;
const SOCK_CLOEXEC = 0o2000000;

const JOURNAL_SOCKET = '/run/systemd/journal/socket';

/** A socket that cannot be opened is left out, as are all where node:ffi is unavailable. */
export function openSystemdSockets(): void {
  const { NOTIFY_SOCKET: notify = '' } = process.env;
  if (/^[/@]/.test(notify)) open('NOTIFY_FD', notify, 0);
  // A journal that is stuck must not hold up the member.
  if (existsSync(JOURNAL_SOCKET)) open('JOURNAL_FD', JOURNAL_SOCKET, SOCK_NONBLOCK);
}

function loadLibc() {
  try {
    return process.getBuiltinModule('node:ffi').dlopen('libc.so.6', {
      socket: { arguments: ['int32', 'int32', 'int32'], return: 'int32' },
      connect: { arguments: ['int32', 'buffer', 'uint32'], return: 'int32' },
    }).functions;
  } catch {
    // node:ffi needs executable memory, which a hardened unit denies.
    return undefined;
  }
}

function open(variable: string, path: string, flags: number): void {
  const libc = loadLibc();
  if (libc === undefined) return;
  const descriptor = libc.socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | flags, 0);
  if (descriptor < 0) return;
  // A struct sockaddr_un. A leading @ stands for an abstract address, which starts with a zero.
  const address = Buffer.from(`\0\0${path.replace(/^@/, '\0')}`);
  address.writeUInt16LE(AF_UNIX);
  if (libc.connect(descriptor, address, address.length) < 0) closeSync(descriptor);
  else process.env[variable] = `${process.pid}:${descriptor}`;
}
