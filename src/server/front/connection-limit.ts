/**
 * Limits the number of client or peer connections. The WAL and the backend need file descriptors
 * too, and a member that had spent them all on clients would exit when it next opened a file.
 */

import type { Socket } from 'node:net';
import { limits } from '../../base/limits.ts';

export class ConnectionLimit {
  readonly max: () => number;
  /** Called before a connection is closed because of a limit. */
  readonly onRefused: (socket: Socket, reason: string) => void;
  #open = 0;

  constructor(max: () => number, onRefused: ConnectionLimit['onRefused'] = () => {}) {
    this.max = max;
    this.onRefused = onRefused;
  }

  get open(): number {
    return this.#open;
  }

  get isExceeded(): boolean {
    return this.#open > this.max();
  }

  opened(): void {
    this.#open++;
  }

  closed(): void {
    this.#open--;
  }
}

/** `descriptors` is the process's file descriptor limit, or `null` if it is unknown. */
export function clientConnectionsMax(descriptors: number | null, peersOpen = 0): number {
  const { connectionsMax, descriptorsReserved, peerConnectionsMin } = limits;
  if (descriptors === null) return connectionsMax;
  const left = descriptors - descriptorsReserved - Math.max(peerConnectionsMin, peersOpen);
  return Math.min(connectionsMax, Math.max(Math.floor(descriptors / 2), left));
}

/**
 * Each lease call that a follower forwards needs a connection, so peers may borrow descriptors that
 * clients do not use.
 */
export function peerConnectionsMax(descriptors: number | null, clientsOpen: number): number {
  const { connectionsMax, descriptorsReserved, peerConnectionsMin } = limits;
  if (descriptors === null) return connectionsMax;
  const free = descriptors - descriptorsReserved - clientsOpen;
  const share = Math.min(Math.floor(descriptors / 4), free);
  return Math.min(connectionsMax, Math.max(peerConnectionsMin, share));
}
