/**
 * From a data folder to a running replica: found a new cluster, begin as a joiner of one that is
 * there, or recover what was there.
 *
 * Recovery has one case. The engine knows how far it has applied (a); the WAL holds the entries
 * after its last snapshot mark, which is at or below a, because a mark is only written once the
 * engine is flushed. Raft starts at a and hands out (a, commit] to be applied again. Only a state
 * that was received as a whole may be ahead of the log, which then gets its mark first.
 */

import { must } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Disk, Engine, StagedRows } from '../base/ports.ts';
import type { ClusterId, Index, MemberId } from '../base/types.ts';
import { clusterVersionProblem } from '../base/version.ts';
import { decodeConfChange, decodeConfChangeV2, EMPTY_CONF_STATE } from '../codec/raftpb.ts';
import type { WalMetadata } from '../codec/walpb.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Index as KeyIndex } from '../mvcc/build-index.ts';
import type { Entry, HardState, SnapshotMetadata } from '../raft/messages.ts';
import type { PeerAddress } from '../raft/peers.ts';
import { Raft, type RestoredState } from '../raft/raft.ts';
import type { RecoveredLog } from '../wal/recover.ts';
import { type Recovered, Wal, type WalObserver, type WalOptions } from '../wal/wal.ts';
import { BootstrapError, StaleBackendError } from './bootstrap-error.ts';
import { entryProblem } from './entry.ts';
import { type ForcedLog, goAlone } from './force-new-cluster.ts';
import { type Founding, foundingLog } from './founding.ts';
import { clearLostWal, hasLostWal, lostWalError, markLostWal } from './lost-wal.ts';
import { openState, type StateOptions } from './open-state.ts';
import { receivedIndex, storedPosition } from './position.ts';
import type { StateMachine } from './state-machine.ts';

export { BootstrapError } from './bootstrap-error.ts';
export {
  type Founding,
  type FoundingMember,
  foundingMembers,
  type NamedMember,
} from './founding.ts';

/** How a member begins that has no log. What a log and a database say comes before this. */
export type Start =
  | ({ readonly kind: 'new' } & Founding)
  | {
      /** The cluster is there and knows this member; it sends everything. */
      readonly kind: 'existing';
      readonly clusterId: ClusterId;
      readonly memberId: MemberId;
      /** All members with their addresses, as the cluster itself told them. */
      readonly remotes: readonly PeerAddress[];
      /** The member has run before, and other members may rely on the log that it had. */
      readonly hasLostWal?: boolean;
    };

/** What a member's replica lives on: its settings, the world around it, and what is its own. */
export interface BootstrapOptions extends StateOptions {
  readonly disk: Disk;
  readonly engine: Engine;
  readonly rows: StagedRows;
  /** How to begin; only asked where there is no log. */
  readonly start: () => Promise<Start>;
  readonly observer: { readonly wal: WalObserver };
}

export interface Bootstrapped {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  readonly raft: Raft;
  readonly wal: Wal;
  readonly state: StateMachine;
  readonly snapshotIndex: Index;
  /** False when this start made the log. */
  readonly restarted: boolean;
  /** Addresses for a joiner, until it has applied the entries that name its members. */
  readonly remotes: readonly PeerAddress[];
  readonly repaired: Recovered['repaired'];
  /** Set when the other members were removed by this start. */
  readonly forced: Pick<ForcedLog, 'foundCommit' | 'discarded'> | null;
}

/** Where `snapshot restore` builds the member directory. */
export const RESTORING_DIR = 'member.restoring';

/** The folders of a member, made where they are missing. */
export async function makeFolders(disk: Disk, config: Settings): Promise<void> {
  const { memberDir, snapDir } = effective(config);
  const isRestoring = (await disk.list(config.dataDir)).includes(RESTORING_DIR);
  // Safety: it would start as a new, empty member.
  if (isRestoring && (await disk.list(snapDir)).length === 0) {
    throw new BootstrapError(
      `a snapshot restore has not finished in ${config.dataDir}; if none is running, empty that ` +
        'directory and any --wal-dir, and restore again',
    );
  }
  for (const dir of [config.dataDir, memberDir, snapDir]) await disk.makeDir(dir);
  await disk.syncDir(config.dataDir);
}

/** What has been read already by whoever made the folder, or took it over. */
export interface KnownState {
  /** Of the keys. */
  readonly index?: KeyIndex | null;
  readonly log?: RecoveredLog | null;
}

export async function bootstrap(
  options: BootstrapOptions,
  { index = null, log: read = null }: KnownState = {},
): Promise<Bootstrapped> {
  const recovered = await recover(options, read);
  const start = recovered === null ? await options.start() : null;
  const log = recovered ?? (await begin(options, must(start, 'a log or a way to start')));
  try {
    return await assemble(options, log, start, index);
  } catch (error) {
    await log.wal.close();
    throw error;
  }
}

async function assemble(
  options: BootstrapOptions,
  recovered: Recovered,
  start: Start | null,
  index: KeyIndex | null,
): Promise<Bootstrapped> {
  const { config } = options;
  const { index: applied, confState } = positionOf(options.rows);
  checkPosition(applied, recovered, effective(config).walDir);
  const state = await openState(options, options.rows, index);
  const problem = clusterVersionProblem(state.clusterVersion);
  if (problem !== null) throw new BootstrapError(problem);
  const { memberId, clusterId } = recovered.metadata;
  const forced =
    start === null && config.forceNewCluster ? await goAlone(state, recovered, confState) : null;
  if (forced !== null) await clearLostWal(options);
  const log = { ...recovered, ...forced };
  const raft = await restoreRaft(options, memberId, { ...log, confState, applied });
  return {
    memberId,
    clusterId,
    raft,
    wal: log.wal,
    state,
    snapshotIndex: log.snapshot.index,
    restarted: start === null,
    remotes: start?.kind === 'existing' ? start.remotes : [],
    repaired: log.repaired,
    forced,
  };
}

export async function restoreRaft(
  options: Pick<BootstrapOptions, 'config' | 'random' | 'disk'>,
  id: MemberId,
  restored: RestoredState,
): Promise<Raft> {
  const { config } = options;
  return new Raft({
    id,
    electionTicks: effective(config).electionTicks,
    heartbeatTicks: 1,
    preVote: config.preVote,
    checkQuorum: true,
    random: options.random,
    appendBytesMax: limits.appendBytesMax,
    appendsInflightMax: limits.appendsInflightMax,
    applyBytesMax: limits.applyBytesMax,
    decodeConfChange: ({ type, data }) =>
      type === 'conf-change' ? decodeConfChange(data) : decodeConfChangeV2(data),
    entryProblem,
    abstains: await hasLostWal(options),
    restored,
  });
}

/**
 * Whether database and log belong together. A database that was deleted is built again from the
 * log, as long as the log still begins at its first entry.
 */
export function checkPosition(
  applied: Index,
  { snapshot, entries }: Pick<Recovered, 'snapshot' | 'entries'>,
  walDir: string,
): void {
  const lastIndex = entries.at(-1)?.index ?? snapshot.index;
  if (applied < snapshot.index) {
    throw new StaleBackendError(
      `database is at index ${applied}, before the snapshot at ${snapshot.index} of the WAL`,
    );
  }
  if (applied > lastIndex) {
    throw lostWalError(
      walDir,
      `database is at index ${applied}, beyond the last entry ${lastIndex} of the WAL`,
    );
  }
}

/** `null` when there is no log yet. */
async function recover(
  options: BootstrapOptions,
  read: RecoveredLog | null,
): Promise<Recovered | null> {
  const { disk, config } = options;
  const { walDir } = effective(config);
  const position = positionOf(options.rows);
  if (!(await Wal.exists(disk, walDir))) {
    if (position.index === 0) return null;
    throw lostWalError(
      walDir,
      `it has no segments, but the database is at index ${position.index}`,
    );
  }
  const log = await Wal.open(disk, walDir, walOptions(options), read);
  const received = receivedIndex((key) => options.rows.get(key));
  if (received !== position.index || received <= log.snapshot.index) return log;
  await markPosition(log, position);
  return { ...(await Wal.open(disk, walDir, walOptions(options))), repaired: log.repaired };
}

/**
 * Writes into the log that the database stands at `position`, and closes it. A state that was
 * received is the engine's before the log hears of it. When the last life ended in between, the log
 * lacks the mark, and what it holds may be of another history. A term may always be raised; no vote
 * was cast in it, for that would be in the log.
 */
export async function markPosition(
  { wal, hardState }: Pick<Recovered, 'wal' | 'hardState'>,
  position: SnapshotMetadata,
): Promise<void> {
  const term = Math.max(hardState.term, position.term);
  const vote = term === hardState.term ? hardState.vote : null;
  const commit = Math.max(hardState.commit, position.index);
  try {
    await wal.saveSnapshot(position, { term, vote, commit });
  } finally {
    await wal.close();
  }
}

function positionOf(rows: StagedRows): SnapshotMetadata {
  return storedPosition((key) => rows.get(key));
}

function walOptions(options: BootstrapOptions): WalOptions {
  const { clock, config, observer } = options;
  return { clock, walsMax: config.maxWals, observer: observer.wal };
}

/** The log appears as a whole or not at all, so one without entries is a joiner's. */
async function begin(options: BootstrapOptions, start: Start): Promise<Recovered> {
  const { metadata, entries, hardState } =
    start.kind === 'new' ? foundingLog(start) : joining(start);
  const { disk, config } = options;
  if (start.kind === 'existing' && start.hasLostWal === true) await markLostWal(options);
  const first = { entries, hardState };
  const wal = await Wal.create(
    disk,
    effective(config).walDir,
    metadata,
    walOptions(options),
    first,
  );
  const snapshot = { index: 0, term: 0, confState: EMPTY_CONF_STATE };
  return { metadata, snapshot, wal, repaired: null, entries, hardState };
}

function joining({ memberId, clusterId }: Extract<Start, { readonly kind: 'existing' }>) {
  const hardState: HardState = { term: 0, vote: null, commit: 0 };
  const metadata: WalMetadata = { memberId, clusterId };
  return { metadata, entries: [] as Entry[], hardState };
}
