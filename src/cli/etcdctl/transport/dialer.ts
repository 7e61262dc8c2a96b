/** Opens the sockets of one channel, and closes them when the channel closes. */

import { connect, type NetConnectOpts, type Socket } from 'node:net';
import type { Address } from '../../../client/transport/address.ts';
import { after, systemClock } from '../../../platform/clock.ts';

/** The delay before a host's next address is tried in parallel (RFC 8305). */
const HEAD_START_MS = 250;
/** Matches an IP address. `isIP` is avoided: its IPv6 pattern takes milliseconds to compile. */
const NUMERIC = /^\d+\.\d+\.\d+\.\d+$|:/;

export class Dialer {
  readonly #sockets = new Set<Socket>();
  #isClosed = false;

  async dial(to: Address['firstHop']): Promise<Socket> {
    if ('path' in to) return this.#race([to]);
    const { host, port } = to;
    if (NUMERIC.test(host)) return this.#race([{ host, port, noDelay: true }]);
    const { lookup } = await import('node:dns/promises');
    // As in Go, an empty host means the local machine.
    const found = await lookup(host || 'localhost', { all: true });
    return this.#race(found.map(({ address }) => ({ host: address, port, noDelay: true })));
  }

  close(): void {
    this.#isClosed = true;
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Races connection attempts. Node's `autoSelectFamily` would abandon a slow one for the next. */
  #race(targets: readonly NetConnectOpts[]): Promise<Socket> {
    const waiting = [...targets];
    const attempts = new Set<Socket>();
    let stopTimer = (): void => undefined;
    let failure = new Error('connection closed');
    return new Promise((resolve, reject) => {
      const next = (): void => {
        stopTimer();
        const target = this.#isClosed ? undefined : waiting.shift();
        if (target === undefined) return void (attempts.size === 0 && reject(failure));
        const socket = connect(target);
        this.#sockets.add(socket);
        attempts.add(socket);
        if (waiting.length > 0) stopTimer = after(systemClock, HEAD_START_MS, next);
        socket.on('error', (error) => {
          failure = error;
        });
        socket.once('close', () => {
          this.#sockets.delete(socket);
          if (attempts.delete(socket)) next();
        });
        socket.once('connect', () => {
          stopTimer();
          for (const other of attempts) if (other !== socket) other.destroy();
          attempts.clear();
          resolve(socket);
        });
      };
      next();
    });
  }
}
