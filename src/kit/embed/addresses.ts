/** Client ports from a fixed range, and URLs under another host name, as a container needs them. */

import { once } from 'node:events';
import { createServer } from 'node:net';
import { parsePortRange } from '../../config/port-range.ts';
import { ListenError } from '../../server/front/listener.ts';

/** A stopped member keeps its port, so the operating system cannot say which ones are taken. */
const taken = new Set<number>();
/** Ports are used in turn, so that a client of a closed store does not meet the next one. */
let turn = 0;

/** `url` with another host. The URL of a Unix socket stays as it is. */
export function advertised(url: string, host: string | undefined): string {
  return host === undefined ? url : url.replace(/^(https?):\/\/.*:/, `$1://${host}:`);
}

/** The client ports of one member or link. */
export class Ports {
  readonly #range: string | undefined;
  readonly #host: string;
  readonly #own: number[] = [];

  constructor({ ports, host = '127.0.0.1' }: { readonly ports?: string; readonly host?: string }) {
    this.#range = ports;
    this.#host = host;
  }

  /** A free port of the range. Without a range it is 0, which lets the operating system choose. */
  async take(): Promise<number> {
    if (this.#range === undefined) return 0;
    const [first, last] = parsePortRange(this.#range);
    const [count, start] = [last - first + 1, turn++];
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

  /** `urls` with a port of the range in place of each port 0. */
  async assign(urls: readonly string[]): Promise<string[]> {
    const assigned: string[] = [];
    for (const url of urls) {
      assigned.push(/^http.*:0$/.test(url) ? `${url.slice(0, -1)}${await this.take()}` : url);
    }
    return assigned;
  }

  release(): void {
    for (const port of this.#own.splice(0)) taken.delete(port);
  }
}

/** Any other error is left to the real listener, which reports it. */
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
