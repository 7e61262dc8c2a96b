/** Reads how much each TCP connection has in its send queue, from /proc/net/tcp; see proc(5). */

import { closeSync, openSync, readSync } from 'node:fs';
import { type Socket, SocketAddress } from 'node:net';
import { endianness } from 'node:os';
import { yieldToLoop } from './clock.ts';

/** The bytes that the other end has not acknowledged, by local and then by remote endpoint. */
export type TcpQueues = ReadonlyMap<string, ReadonlyMap<string, number>>;

/** The local and the remote endpoint of a connection, as they are written in `TcpQueues`. */
export function endpointsOf(socket: Socket): readonly [local: string, remote: string] {
  // The address of a link-local IPv6 socket ends with its zone, which the kernel's table omits.
  const name = (address = '', port = 0): string => `${address.split('%')[0]}:${port}`;
  return [
    name(socket.localAddress, socket.localPort),
    name(socket.remoteAddress, socket.remotePort),
  ];
}

/** A row whose `tx_queue` is not 0: both addresses and ports, the state, and that queue. */
const ROW = /^ *\d+: (\w+):(\w{4}) (\w+):(\w{4}) \w\w (?!0{8})(\w{8}):/gm;

/** Empty queues are left out. The result is empty on a system that has no such files. */
export async function readTcpQueues(): Promise<TcpQueues> {
  const queues = new Map<string, Map<string, number>>();
  for (const path of ['/proc/net/tcp', '/proc/net/tcp6']) {
    for await (const lines of linesOf(path)) {
      for (const [, host = '', port = '', peer = '', peerPort = '', queue = ''] of lines.matchAll(
        ROW,
      )) {
        const local = endpointOf(host, port);
        const remotes = queues.get(local) ?? new Map<string, number>();
        queues.set(local, remotes.set(endpointOf(peer, peerPort), Number.parseInt(queue, 16)));
      }
    }
  }
  return queues;
}

/**
 * Yields whole lines, some at a time. The kernel returns only a page for each read and never waits
 * for a disk, so these reads are synchronous: in the thread pool, each page would cost a turn of a
 * busy event loop.
 */
async function* linesOf(path: string): AsyncGenerator<string> {
  let fd: number;
  try {
    fd = openSync(path, 'r');
  } catch {
    return;
  }
  try {
    const page = Buffer.allocUnsafe(4096);
    let rest = '';
    for (let bytes = readSync(fd, page); bytes > 0; bytes = readSync(fd, page)) {
      const text = rest + page.toString('latin1', 0, bytes);
      const end = text.lastIndexOf('\n') + 1;
      rest = text.slice(end);
      yield text.slice(0, end);
      await yieldToLoop();
    }
  } finally {
    closeSync(fd);
  }
}

/** The kernel prints an address as 32-bit words in the machine's byte order. */
function endpointOf(host: string, port: string): string {
  const bytes = Buffer.from(host, 'hex');
  if (endianness() === 'LE') bytes.swap32();
  const groups = bytes.toString('hex').replace(/.{4}(?!$)/g, '$&:');
  const address =
    bytes.length === 4
      ? bytes.join('.')
      : new SocketAddress({ address: groups, family: 'ipv6' }).address;
  return `${address}:${Number.parseInt(port, 16)}`;
}
