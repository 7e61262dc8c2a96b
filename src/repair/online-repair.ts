/**
 * Online repair. While the member keeps serving, it replaces damaged large values with a peer's
 * copies, and checks whether peers could support a rebuild. A member that stops for a rebuild may
 * be unable to reopen its backend, so it should stop only if the rebuild can succeed.
 */

import type { MemberId } from '../base/types.ts';
import { isCorrupt } from '../storage/errors.ts';
import type { RepairableEngine } from '../storage/repairable.ts';
import { isValueFile } from '../storage/value-reader.ts';
import type { LostValue } from '../storage/view.ts';
import { FETCHED_BYTES_MAX, RowFetcher } from './gather.ts';
import type { KeyIndexLookup } from './lost-rows.ts';
import { Merge } from './merge.ts';
import type { Donors } from './row-exchange.ts';
import type { WalReach } from './wal-reach.ts';

/**
 * The result of one repair attempt.
 * - `mended`: no damage is left.
 * - `waiting`: no peer can help now.
 * - `soon`: a peer could send a snapshot, but retry first, as it may soon have the lost values.
 * - `rebuild`: the member should stop and rebuild its backend.
 */
type RepairOutcome = 'mended' | 'waiting' | 'soon' | 'rebuild';

interface OnlineRepairOptions {
  readonly engine: RepairableEngine;
  readonly donors: Donors;
  readonly index: KeyIndexLookup;
  readonly walReaches: WalReach;
  readonly yieldToLoop: () => Promise<void>;
}

/**
 * The number of attempts to fetch lost values before falling back to a snapshot. The retries give a
 * healthy but lagging peer time to flush those values to its backend, from which it serves them.
 */
const LAGGING_ATTEMPTS = 4;
/**
 * A peer that ignores this many consecutive attempts is assumed to support only snapshots. A peer
 * that merely hangs is disconnected before then.
 */
const SILENT_ATTEMPTS = 3;
/**
 * Limit: the number of repair attempts that may reuse one list of lost rows (the plan). A running
 * member's files change, so planning can fail and a plan can become outdated. But planning reads
 * the whole backend, so the number of attempts between plans doubles each time, up to this limit.
 */
const ATTEMPTS_PER_PLAN_MAX = 60;

export function isInValues(damage: Error): boolean {
  return isCorrupt(damage) && isValueFile(damage.path);
}

/** One online repair, from the first report of damage until no damage is left. */
export class OnlineRepair {
  /**
   * The number of damaged values replaced so far with copies from peers. A damaged value that has
   * since been compacted or overwritten needs no replacement.
   */
  replaced = 0;
  /** Peers that have offered a different value for a lost revision. */
  readonly diverged = new Set<MemberId>();
  readonly #options: OnlineRepairOptions;
  readonly #engine: RepairableEngine;
  readonly #donors: Donors;
  readonly #damage: Error;
  #lost: readonly LostValue[] = [];
  /** The number of corruption errors that the engine had found when `#lost` was last computed. */
  #findings = -1;
  #needsRebuild = false;
  #plan: Merge | null = null;
  #laggingAttempts = 0;
  #planAttempts = 0;
  #nextPlanAttempt = 0;
  /**
   * For each connected peer, how many repair attempts in a row it has not responded to. The count
   * is -Infinity once the peer has responded.
   */
  readonly #ignored = new Map<MemberId, number>();

  constructor(options: OnlineRepairOptions, damage: Error) {
    this.#options = options;
    this.#engine = options.engine;
    this.#donors = options.donors;
    this.#damage = damage;
  }

  async attempt(signal: AbortSignal): Promise<RepairOutcome> {
    const { yieldToLoop, walReaches } = this.#options;
    const fetcher = new RowFetcher(this.#donors, signal);
    const pace = (): Promise<void> => yieldToLoop().then(() => signal.throwIfAborted());
    try {
      if (!this.#needsRebuild && (await this.#replaceValues(fetcher, pace))) return 'mended';
    } catch (error) {
      if (!isCorrupt(error)) throw error;
      this.#needsRebuild = true;
    }
    if (this.#needsRebuild && (await this.#couldMerge(fetcher, pace))) return 'rebuild';
    for (const id of fetcher.diverged) this.diverged.add(id);
    if ((await fetcher.snapshotIndex((index) => walReaches(index, signal))) !== null) {
      return this.#needsRebuild || ++this.#laggingAttempts >= LAGGING_ATTEMPTS ? 'rebuild' : 'soon';
    }
    this.#laggingAttempts = 0;
    return this.#hasSnapshotOnlyPeer(fetcher) ? 'rebuild' : 'waiting';
  }

  /** Called after the outcome `mended`, so that the engine reports new damage again. */
  finish(): void {
    this.#engine.forgetDamage();
  }

  /**
   * Replaces damaged large values with peers' copies, and returns true if none is left. Rejects if
   * there is damage outside the value files, or too much to fetch.
   */
  async #replaceValues(fetcher: RowFetcher, pace: () => Promise<void>): Promise<boolean> {
    const engine = this.#engine;
    do {
      if (this.#findings !== engine.findings.length) await this.#findLost(pace);
      const lost = await engine.stillLost(this.#lost);
      const found = await fetcher.values(lost);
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
      if (bytes > FETCHED_BYTES_MAX) throw this.#damage;
      lost.push(value);
    });
    this.#lost = lost;
  }

  /**
   * Tries to fetch all lost rows, and returns whether the peers could supply them. As a side
   * effect, a peer that reads these rows finds out whether its own copies are damaged.
   */
  async #couldMerge(fetcher: RowFetcher, pace: () => Promise<void>): Promise<boolean> {
    const isFirst = this.#planAttempts === 0;
    if (!isFirst && this.#donors.active().length === 0) return false;
    if (this.#planAttempts++ === this.#nextPlanAttempt) {
      this.#nextPlanAttempt += Math.min(this.#planAttempts, ATTEMPTS_PER_PLAN_MAX);
      const backend = await this.#engine.remains().catch(() => null);
      this.#plan = backend && (await Merge.plan(backend, pace).catch(() => null));
    }
    await this.#plan?.fetchMissing(fetcher, this.#options.index);
    return this.#plan?.isComplete === true;
  }

  /** Whether a peer keeps ignoring row requests, as Go's etcd does. */
  #hasSnapshotOnlyPeer({ silent, responsive }: RowFetcher): boolean {
    const ignored = this.#ignored;
    for (const id of responsive) ignored.set(id, Number.NEGATIVE_INFINITY);
    for (const [id, count] of ignored) if (!silent.has(id)) ignored.set(id, Math.min(0, count));
    for (const id of silent) ignored.set(id, (ignored.get(id) ?? 0) + 1);
    return this.#donors.active().some((id) => (ignored.get(id) ?? 0) >= SILENT_ATTEMPTS);
  }
}
