/**
 * Resolves the host names of peers. Raft's streams stay open while DNS is down, so writes continue,
 * but other requests need new connections. If a lookup fails or is slow, they use the address of a
 * connection that is open to that host. No address is remembered beyond its last connection.
 */

import type { LookupAddress } from 'node:dns';
import { isIP, type LookupFunction, type Socket } from 'node:net';
import { after, memberClock } from '../platform/clock.ts';
import { socketLookup } from '../platform/name-lookup.ts';

/** How long a lookup may take before the address of an open connection is used instead. */
const HEAD_START_MS = 250;

export class ConnectedHosts {
  /** The host name of each open connection, oldest first. */
  readonly #names = new Map<Socket, string>();

  /** Notes a socket that is connected or connecting to `name`, until it closes. */
  track(name: string, socket: Socket): Socket {
    this.#names.set(socket, name);
    return socket.once('close', () => this.#names.delete(socket));
  }

  /** The `lookup` option of a socket. */
  readonly lookup: LookupFunction = (name, options, done) => {
    let isDone = false;
    const finish: typeof done = (...result) => {
      stopTimer();
      if (isDone) return;
      isDone = true;
      done(...result);
    };
    const fallBack = (): void => {
      const open = this.#addressOf(name);
      if (open === null) return;
      if (options.all === true) finish(null, [open]);
      else finish(null, open.address, open.family);
    };
    const stopTimer = after(memberClock, HEAD_START_MS, fallBack);
    socketLookup(name, options, (error, address, family) => {
      if (error !== null) fallBack();
      finish(error, address, family);
    });
  };

  #addressOf(name: string): LookupAddress | null {
    for (const [{ connecting, destroyed, remoteAddress: address }, its] of this.#names) {
      if (its === name && !connecting && !destroyed && address !== undefined)
        return { address, family: isIP(address) };
    }
    return null;
  }
}
