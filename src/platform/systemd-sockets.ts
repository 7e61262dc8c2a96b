/**
 * Opens the Unix datagram sockets of systemd. Node has no API for them, so the C library is called
 * through node:ffi.
 */

import { closeSync, existsSync } from 'node:fs';

// These have the same values on x64, arm64 and 32-bit ARM.
const AF_UNIX = 1;
const SOCK_DGRAM = 2;
const SOCK_NONBLOCK = 0o4000;
const SOCK_CLOEXEC = 0o2000000;

const JOURNAL_SOCKET = '/run/systemd/journal/socket';

/** Connects to `address`, the value of NOTIFY_SOCKET. Returns the descriptor, or else `null`. */
export function openNotifySocket(address = ''): number | null {
  return /^[/@]/.test(address) ? open(address, 0) : null;
}

/** Connects to the journal. Returns the descriptor, or else `null`. */
export function openJournalSocket(): number | null {
  // A journal that is stuck must not hold up the member.
  return existsSync(JOURNAL_SOCKET) ? open(JOURNAL_SOCKET, SOCK_NONBLOCK) : null;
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

function open(path: string, flags: number): number | null {
  const libc = loadLibc();
  if (libc === undefined) return null;
  const descriptor = libc.socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | flags, 0);
  if (descriptor < 0) return null;
  // A struct sockaddr_un. A leading @ stands for an abstract address, which starts with a zero.
  const address = Buffer.from(`\0\0${path.replace(/^@/, '\0')}`);
  address.writeUInt16LE(AF_UNIX);
  if (libc.connect(descriptor, address, address.length) === 0) return descriptor;
  closeSync(descriptor);
  return null;
}
