/**
 * Limits what Linux queues for a client that does not read. By default that is up to 4 MiB for each
 * TCP connection, which cgroup v2 charges to the container's memory limit.
 *
 * TCP_NOTSENT_LOWAT limits only unsent bytes, so throughput on a high-latency link is unaffected.
 * Connections inherit the option from their listener. Node has no API for it, so the C library is
 * called through node:ffi.
 */

import { readFileSync } from 'node:fs';
import net, { type BoundSocket, type ListenOptions } from 'node:net';
import { errorCode } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { memoryLimitBytes } from '../base/memory-limit.ts';

const IPPROTO_TCP = 6;
const TCP_NOTSENT_LOWAT = 25;

interface WarningLog {
  warn(msg: string, fields: Readonly<Record<string, string>>): void;
}

/** Sets the limit on unsent bytes for the client listeners of one member or proxy. */
export class UnsentLimit {
  readonly #log: WarningLog;
  #hasWarned = false;

  constructor(log: WarningLog) {
    this.#log = log;
  }

  /**
   * Returns the argument for `server.listen`: a socket bound to `address` that limits unsent bytes.
   * Returns `address` itself if the process has no memory limit, or the option cannot be set.
   */
  bind(address: ListenOptions): BoundSocket | ListenOptions {
    if (process.platform !== 'linux' || memoryLimitBytes >= 2 ** 60) return address;
    try {
      return bindWithLimit(address);
    } catch (error) {
      // A bind error needs no warning, because `server.listen` will report it.
      if ((error as NodeJS.ErrnoException).syscall !== 'bind') this.#warn(error as Error);
      return address;
    }
  }

  #warn({ message }: Error): void {
    if (this.#hasWarned || isLimitedBySysctl()) return;
    this.#hasWarned = true;
    this.#log.warn('clients that do not read can fill the memory limit with TCP send buffers', {
      error: message,
      hint: `set the sysctl net.ipv4.tcp_notsent_lowat=${limits.kernelUnsentBytesMax}`,
    });
  }
}

function bindWithLimit(address: ListenOptions): BoundSocket {
  const libc = loadLibc();
  const socket = bindSocket(address);
  const value = Buffer.from(Int32Array.of(limits.kernelUnsentBytesMax).buffer);
  try {
    const status = libc.setsockopt(
      socket.fd(),
      IPPROTO_TCP,
      TCP_NOTSENT_LOWAT,
      value,
      value.length,
    );
    if (status !== 0) throw new Error('the kernel refused TCP_NOTSENT_LOWAT');
    return socket;
  } catch (error) {
    socket.close();
    throw error;
  }
}

/** Without a host, this binds as `server.listen` does: to IPv6 and IPv4, or else to IPv4 alone. */
function bindSocket(address: ListenOptions): BoundSocket {
  if (address.host !== undefined) return new net.BoundSocket(address);
  try {
    return new net.BoundSocket({ ...address, host: '::' });
  } catch (error) {
    if (errorCode(error) === 'EADDRINUSE') throw error;
    return new net.BoundSocket({ ...address, host: '0.0.0.0' });
  }
}

function loadLibc() {
  const ffi = withoutWarnings(() => process.getBuiltinModule('node:ffi'));
  if (ffi === undefined) throw new Error('setting TCP_NOTSENT_LOWAT needs node:ffi');
  const setsockopt = {
    arguments: ['int32', 'int32', 'int32', 'buffer', 'uint32'],
    return: 'int32',
  } as const;
  return ffi.dlopen(null, { setsockopt }).functions;
}

/**
 * Runs `load` with process warnings suppressed. Node's warning about an experimental module would
 * put plain text into the JSON log.
 */
function withoutWarnings<T>(load: () => T): T {
  const { emitWarning } = process;
  process.emitWarning = () => {};
  try {
    return load();
  } finally {
    process.emitWarning = emitWarning;
  }
}

function isLimitedBySysctl(): boolean {
  try {
    const bytes = Number(readFileSync('/proc/sys/net/ipv4/tcp_notsent_lowat', 'latin1'));
    // Older kernels print the default, which is no limit, as -1.
    return bytes >= 0 && bytes <= limits.kernelUnsentBytesMax;
  } catch {
    return false;
  }
}
