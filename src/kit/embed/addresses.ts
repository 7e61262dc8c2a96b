/** Allocates the ports of members and links, and rewrites URL hosts for use in containers. */

import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads';
import { errorCode } from '../../base/errors.ts';
import { parsePortRange } from '../../config/port-range.ts';
import { splitUrl } from '../../config/url.ts';
import { ListenError } from '../../server/front/listener.ts';
import { isReservable, type Reservation, reservePort } from './port-reservation.ts';

const TAKEN_PORTS = 'etcd-node taken ports';
/**
 * The index of the offset in the port range at which the next search starts. It rotates, so that a
 * new store does not reuse the port of one just closed, whose clients may still be reconnecting.
 */
const TURN = 0;

/**
 * Has 1 at each reserved port, for this thread and those that it starts later. A stopped member
 * keeps its port, although the OS sees it as free.
 */
export function takenPorts(): Uint16Array {
  const known = getEnvironmentData(TAKEN_PORTS) as Uint16Array | undefined;
  const taken = known ?? new Uint16Array(new SharedArrayBuffer(2 * 65_536));
  setEnvironmentData(TAKEN_PORTS, taken);
  return taken;
}

/** Returns `url` with its host replaced. The URL of a Unix socket is unchanged. */
export function advertised(url: string, host: string | undefined): string {
  return host === undefined ? url : url.replace(/^(https?):\/\/.*:/, `$1://${host}:`);
}

/** The ports of one member or link. */
export class Ports {
  readonly #range: string | undefined;
  readonly #host: string;
  readonly #own: number[] = [];
  readonly #reservations: Reservation[] = [];

  constructor({ ports, host = '127.0.0.1' }: { readonly ports?: string; readonly host?: string }) {
    this.#range = ports;
    this.#host = host;
  }

  /** Takes a free port of the range. Without a range it returns 0, so that the OS chooses. */
  async take(): Promise<number> {
    if (this.#range === undefined) return 0;
    const [first, last] = parsePortRange(this.#range);
    const count = last - first + 1;
    const taken = takenPorts();
    const start = Atomics.add(taken, TURN, 1);
    for (let i = 0; i < count; i++) {
      const port = first + ((start + i) % count);
      if (Atomics.exchange(taken, port, 1) === 1) continue;
      if (!(await isInUse(port, this.#host))) {
        this.#own.push(port);
        return port;
      }
      Atomics.store(taken, port, 0);
    }
    throw new ListenError(
      `all ports of ${this.#range} are in use: close a store or link, or widen the range`,
    );
  }

  /** Returns `urls` with each port 0 replaced by a free port of the range. */
  async assign(urls: readonly string[]): Promise<string[]> {
    const assigned: string[] = [];
    for (const url of urls) {
      assigned.push(/^http.*:0$/.test(url) ? `${url.slice(0, -1)}${await this.take()}` : url);
    }
    return assigned;
  }

  /**
   * Replaces port 0 with a port that stays reserved until `release`. This works only on Linux, for
   * a single loopback URL. Otherwise it returns `urls` unchanged.
   */
  async reserve(urls: readonly string[]): Promise<readonly string[]> {
    const [url = ''] = urls;
    const reservation = urls.length === 1 && isReservable(url) ? await reservePort() : null;
    if (reservation === null) return urls;
    this.#reservations.push(reservation);
    return [`${url.slice(0, -1)}${reservation.port}`];
  }

  /** Replaces port 0 in `url` with a free port, for a program that cannot report its own choice. */
  async choose(url: string): Promise<string> {
    const [reserved = url] = await this.reserve([url]);
    if (!reserved.endsWith(':0')) return reserved;
    const server = createServer();
    await once(server.listen(0, splitUrl(url).host), 'listening');
    const { port } = server.address() as AddressInfo;
    await once(server.close(), 'close');
    return `${url.slice(0, -1)}${port}`;
  }

  release(): void {
    for (const reservation of this.#reservations.splice(0)) reservation.release();
    for (const port of this.#own.splice(0)) Atomics.store(takenPorts(), port, 0);
  }
}

/**
 * Whether listening fails with EADDRINUSE. Other errors are left for the real listener to report.
 */
async function isInUse(port: number, host: string): Promise<boolean> {
  const server = createServer((socket) => socket.destroy());
  try {
    await once(server.listen(port, host), 'listening');
  } catch (error) {
    return errorCode(error) === 'EADDRINUSE';
  }
  await once(server.close(), 'close');
  return false;
}
