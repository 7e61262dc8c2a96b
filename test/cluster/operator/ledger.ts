// Which writes a cluster must have, and which it must not. A write is known by its number, which
// it gets when it is sent.
import { must } from '../../../src/base/assert.ts';

/** What a store must hold. */
export interface Promised {
  readonly writes: readonly number[];
  /** The lease with which the client holds the lock, if it does. */
  readonly lease: string | null;
  /** Ranges of writes that a restore or a rebuild has discarded, without their ends. */
  readonly discarded: readonly (readonly [from: number, to: number])[];
}

export class Ledger {
  lease: string | null = null;
  acknowledged = 0;
  #writes: number[] = [];
  /** The writes with which the present cluster began. */
  #kept: readonly number[] = [];
  #discarded: Promised['discarded'] = [];
  #sent = 0;
  /** For each member, the writes that it is known to have. */
  readonly #reached = new Map<string, readonly number[]>();
  readonly #backups = new Map<string, Promised & { readonly sent: number }>();

  get promised(): Promised {
    return { writes: [...this.#writes], lease: this.lease, discarded: this.#discarded };
  }

  /** Numbers a write. A member that acknowledges it has all that were acknowledged before. */
  send(member: string) {
    const number = this.#sent++;
    const earlier = [...this.#writes];
    const acknowledge = (): void => {
      this.acknowledged++;
      this.#writes.push(number);
      this.#reached.set(member, [...earlier, number]);
    };
    return { number, acknowledge };
  }

  /** Records what a backup from this member must have, once `save` has written it. */
  async backUp(file: string, member: string, save: () => Promise<void>): Promise<void> {
    const promised = { ...this.promised, writes: this.#reachedBy(member) };
    await save();
    this.#backups.set(file, { ...promised, sent: this.#sent });
  }

  keepBackup(file: string): void {
    const { writes, lease, discarded, sent } = must(this.#backups.get(file), 'a backup');
    this.#keep({ writes, lease, discarded: [...discarded, [sent, this.#sent]] });
  }

  keepSurvivor(member: string): void {
    this.#keep({ ...this.promised, writes: this.#reachedBy(member) });
  }

  /** The member may become the only survivor, so the writes that it may lack are no longer promised. */
  risk(member: string): void {
    const reached = this.#reached.get(member) ?? this.#kept;
    this.#writes = this.#writes.filter((number) => reached.includes(number));
  }

  keepNothing(): void {
    this.#keep({ writes: [], lease: null, discarded: [[0, this.#sent]] });
  }

  #reachedBy(member: string): readonly number[] {
    return must(this.#reached.get(member), 'the member has acknowledged a write');
  }

  #keep({ writes, lease, discarded }: Promised): void {
    this.#writes = [...writes];
    this.#kept = writes;
    this.lease = lease;
    this.#discarded = discarded;
    this.#reached.clear();
  }
}

/** Says what is wrong with a store that has these writes, or returns `null`. */
export function problemOf({ writes, discarded }: Promised, found: readonly number[]) {
  const present = new Set(found);
  const lost = writes.filter((number) => !present.has(number));
  if (lost.length > 0) {
    const hasNone = lost.length === writes.length;
    return `lacks ${hasNone ? 'all' : `${lost.length} of`} ${writes.length} acknowledged writes`;
  }
  const back = found.filter((one) => discarded.some(([from, to]) => one >= from && one < to));
  return back.length > 0 ? `has ${back.length} writes that the operator has discarded` : null;
}
