/**
 * What a damaged member does while it keeps serving: it replaces damaged large values by a peer's,
 * and finds out whether peers could help with a rebuild. A member that stops for one may be unable
 * to open its backend again, so it must not stop in vain.
 */

import type { MemberId } from '../base/types.ts';
import { isCorrupt } from '../storage/errors.ts';
import type { RepairableEngine } from '../storage/repairable.ts';
import { isValueFile } from '../storage/value-reader.ts';
import type { LostValue } from '../storage/view.ts';
import { GATHERED_BYTES_MAX, Gathering } from './gather.ts';
import type { KeyIndex } from './lost-rows.ts';
import { Merge } from './merge.ts';
import type { Donors } from './row-exchange.ts';
import type { WalReach } from './wal-reach.ts';

/**
 * `mended`: nothing is damaged any more. `waiting`: no peer can help at the moment. `soon`: a peer
 * can, either with the lost values once it has caught up, or with a snapshot.
 */
export type MendOutcome = 'mended' | 'waiting' | 'soon' | 'rebuild';

interface MendingOptions {
  readonly engine: RepairableEngine;
  readonly donors: Donors;
  readonly index: KeyIndex;
  readonly walReaches: WalReach;
  readonly breathe: () => Promise<void>;
}

/** Longer than a peer that keeps up takes to flush a value. */
const LAGGING_ATTEMPTS = 4;
/** Longer than a peer that hangs counts as connected. */
const SILENT_ATTEMPTS = 3;
/**
 * The files of a running member change, so a plan can fail or be wrong about what is lost. Each one
 * reads the whole backend, and is kept for twice as many attempts as the last, up to this number.
 */
const ATTEMPTS_PER_PLAN_MAX = 60;

export function isInValues(damage: Error): boolean {
  return isCorrupt(damage) && isValueFile(damage.path);
}

/** From a report of damage until there is none. */
export class Mending {
  /** Values that were replaced so far. The others were compacted or overwritten. */
  replaced = 0;
  /** Peers that have offered a different value for a lost revision. */
  readonly diverged = new Set<MemberId>();
  readonly #options: MendingOptions;
  readonly #engine: RepairableEngine;
  readonly #donors: Donors;
  readonly #damage: Error;
  #lost: readonly LostValue[] = [];
  /** How many of the engine's findings `#lost` accounts for. */
  #findings = -1;
  #needsRebuild = false;
  #plan: Merge | null = null;
  #laggingAttempts = 0;
  #planAttempts = 0;
  #nextPlanAttempt = 0;
  /** Attempts in a row that a connected peer has ignored, if it has never responded. */
  readonly #ignored = new Map<MemberId, number>();

  constructor(options: MendingOptions, damage: Error) {
    this.#options = options;
    this.#engine = options.engine;
    this.#donors = options.donors;
    this.#damage = damage;
  }

  async attempt(signal: AbortSignal): Promise<MendOutcome> {
    const { breathe, walReaches } = this.#options;
    const gathering = new Gathering(this.#donors, signal);
    const pace = (): Promise<void> => breathe().then(() => signal.throwIfAborted());
    try {
      if (!this.#needsRebuild && (await this.#replaceValues(gathering, pace))) return 'mended';
    } catch (error) {
      if (!isCorrupt(error)) throw error;
      this.#needsRebuild = true;
    }
    if (this.#needsRebuild && (await this.#couldMerge(gathering, pace))) return 'rebuild';
    for (const id of gathering.diverged) this.diverged.add(id);
    if ((await gathering.snapshotIndex((index) => walReaches(index, signal))) !== null) {
      return this.#needsRebuild || ++this.#laggingAttempts >= LAGGING_ATTEMPTS ? 'rebuild' : 'soon';
    }
    this.#laggingAttempts = 0;
    return this.#hasSnapshotOnlyPeer(gathering) ? 'rebuild' : 'waiting';
  }

  /** After `mended`. From now on, the engine reports damage again. */
  finish(): void {
    this.#engine.forgetDamage();
  }

  /** True when no damage is left. Rejects with damage that is not in values, or too much. */
  async #replaceValues(gathering: Gathering, pace: () => Promise<void>): Promise<boolean> {
    const engine = this.#engine;
    do {
      if (this.#findings !== engine.findings.length) await this.#findLost(pace);
      const lost = await engine.stillLost(this.#lost);
      const found = await gathering.values(lost);
      if (found.length > 0) await engine.replaceValues(found);
      this.replaced += found.length;
      const keys = new Set(found.map(({ key }) => key));
      this.#lost = lost.filter(({ key }) => !keys.has(key));
      if (this.#lost.length > 0) return false;
    } while (this.#findings !== engine.findings.length);
    return true;
  }

  async #findLost(pace: () => Promise<void>): Promise<void> {
    const { findings } = this.#engine;
    const other = [this.#damage, ...findings].find((damage) => !isInValues(damage));
    if (other !== undefined) throw other;
    this.#findings = findings.length;
    const lost: LostValue[] = [];
    let bytes = 0;
    await this.#engine.scrub(pace, (value) => {
      bytes += value.pointer.length;
      if (bytes > GATHERED_BYTES_MAX) throw this.#damage;
      lost.push(value);
    });
    this.#lost = lost;
  }

  /** Asking for the lost rows also shows peers whether they have lost them too. */
  async #couldMerge(gathering: Gathering, pace: () => Promise<void>): Promise<boolean> {
    const isFirst = this.#planAttempts === 0;
    if (!isFirst && this.#donors.active().length === 0) return false;
    if (this.#planAttempts++ === this.#nextPlanAttempt) {
      this.#nextPlanAttempt += Math.min(this.#planAttempts, ATTEMPTS_PER_PLAN_MAX);
      const backend = await this.#engine.remains().catch(() => null);
      this.#plan = backend && (await Merge.plan(backend, pace).catch(() => null));
    }
    await this.#plan?.gather(gathering, this.#options.index);
    return this.#plan?.isComplete === true;
  }

  /** Go's etcd and earlier releases ignore requests for rows. */
  #hasSnapshotOnlyPeer({ silent, responsive }: Gathering): boolean {
    const ignored = this.#ignored;
    for (const id of responsive) ignored.set(id, Number.NEGATIVE_INFINITY);
    for (const [id, count] of ignored) if (!silent.has(id)) ignored.set(id, Math.min(0, count));
    for (const id of silent) ignored.set(id, (ignored.get(id) ?? 0) + 1);
    return this.#donors.active().some((id) => (ignored.get(id) ?? 0) >= SILENT_ATTEMPTS);
  }
}
