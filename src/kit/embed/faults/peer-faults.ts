/** The faults between the members of a cluster. */

import { FaultSet } from '../../../base/fault.ts';

export interface PeerRule {
  /**
   * Whether the rule applies to traffic between the members named `from` and `to`. Null stands for
   * a member that was started outside this group.
   */
  covers(from: string | null, to: string | null): boolean;
  /** The fraction of messages to drop, from 0 to 1. */
  readonly loss: number;
  readonly delayMs: number;
  /** The name of a member that this rule cuts off from its clients as well as from its peers. */
  readonly clientsOf?: string | undefined;
}

/** A member, or undefined for one that was started outside this group. */
type Named = { readonly name: string } | undefined;

export class PeerFaults {
  readonly faults: FaultSet<PeerRule>;

  constructor(onChange: () => void) {
    this.faults = new FaultSet(onChange);
  }

  /** Whether traffic can pass in both directions. */
  connects(a: Named, b: Named): boolean {
    return a === b || !(this.faults.has(cuts(a, b)) || this.faults.has(cuts(b, a)));
  }

  seversClientsOf(name: string): boolean {
    return this.faults.has(({ clientsOf }) => clientsOf === name);
  }
}

export function cuts(from: Named, to: Named): (rule: PeerRule) => boolean {
  return (rule) => rule.loss === 1 && rule.covers(from?.name ?? null, to?.name ?? null);
}
