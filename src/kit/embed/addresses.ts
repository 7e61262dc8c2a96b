/** Allocates the ports of members and links, and rewrites URL hosts for use in containers. */

import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { parsePortRange } from '../../config/port-range.ts';
import { splitUrl } from '../../config/url.ts';
import { ListenError } from '../../server/front/listener.ts';
import { isReservable, type Reservation, reservePort } from './port-reservation.ts';

/** Reserved ports. A stopped member keeps its port, although the OS sees it as free. */
const taken = new Set<number>();
/**
 * The offset in the port range at which the next search starts. It rotates, so that a new store
 * does not reuse the port of one just closed, whose clients may still be reconnecting.
 */
let turn = 0;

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
    const start = turn++;
    for (let i = 0; i < count; i++) {
      const port = first + ((start + i) % count);
      if (taken.has(port)) continue;
      taken.add(port);
      if (!(await isInUse(port, this.#host))) {
        this.#own.push(port);
        return port;
      }
      taken.delete(port);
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
    for (const port of this.#own.splice(0)) taken.delete(port);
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
    return (error as NodeJS.ErrnoException).code === 'EADDRINUSE';
  }
  await once(server.close(), 'close');
  return false;
}
