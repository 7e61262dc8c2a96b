/** What the attacks have in common. */

import type { Prng } from '../../compat/random.ts';
import type { Messages } from './messages.ts';
import type { Door } from './wire.ts';

export interface PeerTarget {
  readonly door: Door;
  readonly memberId: bigint;
  readonly clusterId: bigint;
  /** The member that the attacker pretends to be, and where others dial it. */
  readonly ownId: bigint;
  readonly ownPort: number;
}

/** All that the attacker's user may change, where authentication is on. */
export const OWN_PREFIX = 'few/';

export interface AttackContext {
  /** Of that user; `null` where authentication is off. */
  readonly token: string | null;
  readonly random: Prng;
  readonly messages: Messages;
  readonly client: Door;
  readonly peer: PeerTarget;
  /** Inputs that are known to be interesting, by kind; they are changed before they are sent. */
  readonly corpus: ReadonlyMap<string, readonly Buffer[]>;
}

/** One round of one kind of input; resolves with the number of inputs sent, and leaves nothing. */
export type Attack = (context: AttackContext) => Promise<number>;
