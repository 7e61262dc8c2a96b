/**
 * The staging directory, `db.rebuilding`, in which a new backend is built while the damaged one
 * stays in place. An attempt loads a base state, which may be empty, replays the WAL on top of it,
 * and checks the result against the *witnesses*: the readable records of the damaged backend, and
 * the totals and checksums that the member recorded at its last flush.
 *
 * A successful attempt returns a `Proof`. Its `evidence` describes, for the log, what the result
 * was compared with.
 */

import { closing } from '../../base/closing.ts';
import { rethrowFirst } from '../../base/errors.ts';
import type { Disk, RuntimePorts } from '../../base/ports.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';
import type { Log } from '../../log/log.ts';
import { type EvidenceSources, Mismatch, type Proof, ReplayCheck } from '../../repair/evidence.ts';
import type { Merge } from '../../repair/merge.ts';
import { openState } from '../../replica/apply/open-state.ts';
import { receivedIndex } from '../../replica/apply/position.ts';
import { flushState, type Rebuilding, replay, replayWal } from '../../replica/apply/replay.ts';
import { RowTable } from '../../storage/rows.ts';
import { v2Backend } from '../../v2/backend.ts';
import { type Recovered, Wal } from '../../wal/wal.ts';
import type { Backends, MemberPorts } from '../ports.ts';

export interface StagingOptions extends RuntimePorts, Pick<MemberPorts, 'openAuth'> {
  readonly config: Settings;
  readonly disk: Disk;
  readonly backends: Backends;
  readonly log: Log;
  readonly signal: AbortSignal;
}

export class Staging {
  readonly options: StagingOptions;
  readonly witnesses: EvidenceSources;
  readonly path: string;
  /**
   * Why the most recently discarded new backend failed its verification, or `null` if none has been
   * discarded.
   */
  mismatch: string | null = null;

  constructor(options: StagingOptions, witnesses: EvidenceSources) {
    this.options = options;
    this.witnesses = witnesses;
    this.path = `${effective(options.config).snapDir}/db.rebuilding`;
  }

  /**
   * Makes one attempt to build a backend. `begin` writes the state to start from (the base state),
   * if there is one, to `path`, and returns descriptions of the checks that this state has passed.
   * The WAL is then replayed on top of it. Resolves with `null` if the WAL does not continue from
   * the base state, or if the result fails a check. `source` names the attempt in the log.
   */
  async build(source: string, begin: () => Promise<readonly string[]>): Promise<Proof | null> {
    await this.options.disk.remove(this.path);
    const first = await begin();
    const proof = await this.nullOnMismatch(source, () =>
      this.withWal((wal) => this.withState((target) => catchUp(target, wal, this.witnesses))),
    );
    return proof && { ...proof, evidence: [...first, ...proof.evidence] };
  }

  async buildMerged(merge: Merge): Promise<Proof | null> {
    const proof = await this.build('the intact records of the backend', async () => {
      await using engine = closing(await this.options.backends.open(this.path));
      const loaded = await engine.beginReplacement(merge.rows(this.path));
      await loaded.commit(() => {});
      const fetched = `${merge.fetchedCount} records from peers`;
      return [`the digests and checksums of the damaged backend (${fetched})`];
    });
    if (proof === null || merge.unchecked === 0) return proof;
    const gap = `nothing for the values of ${merge.unchecked} records from an earlier release`;
    return { evidence: [...proof.evidence, gap], isVerified: false };
  }

  async nullOnMismatch<T>(source: string, make: () => Promise<T>): Promise<T | null> {
    try {
      return await make().catch(rethrowFirst);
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
    // Replaying an `Authenticate` entry registers its token again. Use a token provider of its own
    // for the replay, so that expired tokens do not become valid on the member.
    const auth = this.options.openAuth();
    await using engine = closing(await this.options.backends.open(this.path));
    await using _passwords = closing(auth.passwords);
    const parts = { ...this.options, engine, auth, v2: v2Backend, space: () => true };
    const rows = await RowTable.open(engine, { keepsSums: true });
    return await use({ ...parts, state: await openState(parts, rows) });
  }
}

/**
 * Replays the WAL onto a state that is being rebuilt, and verifies the result. The replay goes at
 * least to the WAL's last snapshot record. It continues for as long as the result can be compared
 * with the damaged backend or with the checksums recorded for that backend. Later entries are left
 * for the normal startup to apply. Returns `null` if the WAL lacks entries that are needed. Rejects
 * with a `Mismatch` if a comparison fails.
 */
export async function catchUp(
  given: Rebuilding,
  { snapshot, entries }: Recovered,
  witnesses: EvidenceSources,
): Promise<Proof | null> {
  const { state } = given;
  const start = state.appliedIndex;
  // Refuse to replay onto a state whose applied index is beyond the end of the WAL. This can happen
  // if the damaged backend was once restored from a backup: an older state recovered from it may
  // still have the backup's applied index, which does not refer to this WAL. A snapshot from a peer
  // is the exception, because it may be ahead of the WAL legitimately.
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
