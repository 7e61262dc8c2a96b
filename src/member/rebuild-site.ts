/** Where a backend is rebuilt: a first state is put there, brought up to date, and checked. */

import type { Disk, World } from '../base/ports.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import { Mismatch, type Proof, ReplayCheck, type Witnesses } from '../repair/evidence.ts';
import type { Merge } from '../repair/merge.ts';
import { openState } from '../replica/open-state.ts';
import { receivedIndex } from '../replica/position.ts';
import { flushState, type Rebuilding, replay, replayWal } from '../replica/replay.ts';
import { RowTable } from '../storage/rows.ts';
import { v2Backend } from '../v2/backend.ts';
import { type Recovered, Wal } from '../wal/wal.ts';
import type { Backends, MemberPorts } from './ports.ts';

export interface SiteOptions extends World, Pick<MemberPorts, 'openAuth'> {
  readonly config: Settings;
  readonly disk: Disk;
  readonly backends: Backends;
  readonly log: Log;
  readonly signal: AbortSignal;
}

export class Site {
  readonly options: SiteOptions;
  readonly witnesses: Witnesses;
  readonly path: string;
  /** Why the last wrong result was thrown away. */
  mismatch: string | null = null;

  constructor(options: SiteOptions, witnesses: Witnesses) {
    this.options = options;
    this.witnesses = witnesses;
    this.path = `${effective(options.config).snapDir}/db.rebuilding`;
  }

  /**
   * `begin` puts the first state at `path`, if any, and names what vouches for it. `null`: the WAL
   * does not continue from that state, or the result is wrong.
   */
  async build(source: string, begin: () => Promise<readonly string[]>): Promise<Proof | null> {
    await this.options.disk.remove(this.path);
    const first = await begin();
    const proof = await this.unlessWrong(source, () =>
      this.withWal((wal) => this.withState((target) => catchUp(target, wal, this.witnesses))),
    );
    return proof && { ...proof, evidence: [...first, ...proof.evidence] };
  }

  async buildMerged(merge: Merge): Promise<Proof | null> {
    const proof = await this.build('the intact rows of the backend', async () => {
      const engine = await this.options.backends.open(this.path);
      try {
        const loaded = await engine.beginReplacement(merge.rows(this.path));
        await loaded.commit(() => {});
      } finally {
        await engine.close();
      }
      return [
        `the digests and checksums of the damaged backend (${merge.gathered} rows from peers)`,
      ];
    });
    if (proof === null || merge.unchecked === 0) return proof;
    const gap = `nothing for the values of ${merge.unchecked} rows that an earlier release wrote`;
    return { evidence: [...proof.evidence, gap], isVerified: false };
  }

  async unlessWrong<T>(source: string, make: () => Promise<T>): Promise<T | null> {
    try {
      return await make();
    } catch (error) {
      if (!(error instanceof Mismatch)) throw error;
      this.mismatch = `the state rebuilt from ${source} is wrong: ${error.message}`;
      this.options.log.error('discarded a rebuilt backend', { error: this.mismatch });
      return null;
    }
  }

  async withWal<T>(use: (wal: Recovered) => Promise<T>): Promise<T> {
    const { config, disk, clock } = this.options;
    const recovered = await Wal.open(disk, effective(config).walDir, { clock });
    return use(recovered).finally(() => recovered.wal.close());
  }

  async withState<T>(use: (target: Rebuilding) => Promise<T>): Promise<T> {
    // Its own token provider: replayed logins must not make expired tokens valid again.
    const auth = this.options.openAuth();
    const engine = await this.options.backends.open(this.path);
    try {
      const parts = { ...this.options, engine, auth, v2: v2Backend, space: () => true };
      const rows = await RowTable.open(engine, { keepsSums: true });
      return await use({ ...parts, state: await openState(parts, rows) });
    } finally {
      await auth.passwords.close();
      await engine.close();
    }
  }
}

/**
 * Replays the WAL as far as a start needs it and the witnesses can follow, which leaves only the
 * last moments to the start. `null` if the WAL does not suffice. Rejects with a `Mismatch`.
 */
export async function catchUp(
  given: Rebuilding,
  { snapshot, entries }: Recovered,
  witnesses: Witnesses,
): Promise<Proof | null> {
  const { state } = given;
  const start = state.appliedIndex;
  // Before its first batches, a restored backend has the index of its backup.
  const isReceived = receivedIndex((key) => state.rows.get(key)) === start;
  if (start > snapshot.index + entries.length && !isReceived) return null;
  const check = new ReplayCheck(witnesses, start);
  const target = { ...given, onApplied: () => check.applied(state) };
  if (!(await replayWal(target, snapshot.index))) return null;
  const { appliedIndex } = state;
  const rest = entries.filter(({ index }) => index > appliedIndex && index <= check.lastIndex);
  await replay(target, rest);
  if (state.appliedIndex < check.lastIndex) return null;
  if (state.appliedIndex > start) await flushState(state);
  return check.proofOf(state);
}
