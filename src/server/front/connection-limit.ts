/**
 * Limits the number of client or peer connections. The WAL and the backend need file descriptors
 * too, and a member that had spent them all on clients would exit when it next opened a file.
 */

import type { Socket } from 'node:net';
import { limits } from '../../base/limits.ts';

export class ConnectionLimit {
  readonly max: number;
  /** Called before a connection is closed because of a limit. */
  readonly onRefused: (socket: Socket, reason: string) => void;
  #open = 0;

  constructor(max: number, onRefused: ConnectionLimit['onRefused'] = () => {}) {
    this.max = max;
    this.onRefused = onRefused;
  }

  get isExceeded(): boolean {
    return this.#open > this.max;
  }

  opened(): void {
    this.#open++;
  }

  closed(): void {
    this.#open--;
  }
}

/** `descriptors` is the process's file descriptor limit, or `null` if it is unknown. */
export function clientConnectionsMax(descriptors: number | null): number {
  const { connectionsMax, descriptorsReserved } = limits;
  if (descriptors === null) return connectionsMax;
  const left = descriptors - descriptorsReserved - peerConnectionsMax(descriptors);
  return Math.min(connectionsMax, Math.max(Math.floor(descriptors / 2), left));
}

/** A leader needs a connection for each lease call that a follower forwards, as does the follower. */
export function peerConnectionsMax(descriptors: number | null): number {
  const share = Math.floor((descriptors ?? Number.POSITIVE_INFINITY) / 4);
  return Math.min(limits.connectionsMax, Math.max(limits.peerConnectionsMin, share));
}
