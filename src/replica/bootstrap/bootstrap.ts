/**
 * Builds a member's Raft instance, WAL and state machine at startup. It bootstraps a new cluster,
 * joins an existing one, or restarts from the data directory.
 *
 * A snapshot record is written to the WAL only after the backend is on disk up to that index, so
 * the WAL has every entry after the backend's applied index. A restart begins Raft at that index,
 * and applies the entries up to the commit index again. The backend can be ahead of an intact WAL
 * only if the member crashed while installing a received snapshot. In that case the missing
 * snapshot record is written first.
 *
 * See `apply/position.ts` for the backend's position, and `data-loss/markers.ts` for marker files.
 */

import { must } from '../../base/assert.ts';
import { limits } from '../../base/limits.ts';
import type { Disk, Engine, StagedRows } from '../../base/ports.ts';
import { reached } from '../../base/rare-states.ts';
import type { ClusterId, Index, MemberId } from '../../base/types.ts';
import { clusterVersionProblem } from '../../base/version.ts';
import { decodeConfChange, decodeConfChangeV2 } from '../../codec/raftpb.ts';
import type { WalMetadata } from '../../codec/walpb.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';
import type { KeyIndex } from '../../mvcc/build-index.ts';
import { EMPTY_CONF_STATE } from '../../raft/membership.ts';
import type { Entry, HardState, SnapshotMetadata } from '../../raft/messages.ts';
import type { PeerAddress } from '../../raft/peers.ts';
import { type GiveWayReason, Raft, type RestoredState } from '../../raft/raft.ts';
import { BOOTSTRAP_TERM } from '../../raft/recovery.ts';
import type { RecoveredLog } from '../../wal/recover.ts';
import { type Recovered, Wal, type WalObserver, type WalOptions } from '../../wal/wal.ts';
import { entryProblem } from '../apply/entry.ts';
import { openState, type StateOptions } from '../apply/open-state.ts';
import { receivedIndex, storedPosition } from '../apply/position.ts';
import type { StateMachine } from '../apply/state-machine.ts';
import { clearMarker, type Marker, readMarkers, setMarker } from '../data-loss/markers.ts';
import { listsOthers, lostWalError, verdictOn } from '../data-loss/policy.ts';
import { BootstrapError, StaleBackendError } from './bootstrap-error.ts';
import { checkBeforeForce, type ForceCheckOptions } from './force-check.ts';
import { type Forced, forceSingleMember, hasStartedPeer } from './force-new-cluster.ts';
import { bootstrapLog, type NewCluster } from './new-cluster.ts';
import { checkRestoredWal } from './restored-wal.ts';

export { BootstrapError } from './bootstrap-error.ts';
export {
  type BootstrapMember,
  bootstrapMembers,
  type NamedMember,
  type NewCluster,
} from './new-cluster.ts';

/**
 * How a member without a WAL starts: by bootstrapping a new cluster, or by joining an existing one.
 * This is not used if the data directory already has a WAL.
 */
export type Start =
  | ({ readonly kind: 'new' } & NewCluster)
  | {
      /** Join a running cluster that has already added this member. The leader sends the data. */
      readonly kind: 'existing';
      readonly clusterId: ClusterId;
      readonly memberId: MemberId;
      /** The members and their peer URLs, as reported by the cluster. */
      readonly remotes: readonly PeerAddress[];
      /**
       * Set if the cluster knows this member to have run before, although it has no WAL now. The
       * other members may rely on votes and entries that it has lost, so it must count towards no
       * quorum until it has caught up.
       */
      readonly hasLostWal?: boolean;
    };

export interface BootstrapOptions extends StateOptions, Omit<ForceCheckOptions, 'config'> {
  readonly engine: Engine;
  readonly rows: StagedRows;
  /** Set if the member was started with `--force-new-cluster`, and is opened again after a repair. */
  readonly wasForced?: boolean;
  /** Decides whether to bootstrap or join a cluster. Called only if there is no WAL. */
  readonly start: () => Promise<Start>;
  readonly observer: {
    readonly wal: WalObserver;
    campaignRefused?(reason: string, term: number): void;
    gaveWay?(successor: MemberId, reason: GiveWayReason): void;
  };
}

export interface Bootstrapped {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  readonly raft: Raft;
  readonly wal: Wal;
  readonly state: StateMachine;
  readonly snapshotIndex: Index;
  /** Whether the WAL existed before this start. */
  readonly restarted: boolean;
  /** Peer addresses that a joining member uses until it has applied the membership entries. */
  readonly remotes: readonly PeerAddress[];
  readonly repaired: Recovered['repaired'];
  /** Set if this start applied `--force-new-cluster`. */
  readonly forced: Forced | null;
  /** The peer URLs of the members that this start has left behind, if it was forced. */
  readonly formerPeerUrls: readonly string[];
  /** Whether this start ignored `--force-new-cluster`, because it is left from an earlier one. */
  readonly isForceLeftOn: boolean;
  /** Whether this member's data was restored from a backup, or forced to be the cluster's. */
  readonly isRestored: boolean;
  /**
   * Whether this member must try to compare its keys with those of its peers before it serves
   * clients. That is the case if it has bootstrapped or restored its data, and no quorum has
   * confirmed yet that the rest of the cluster has the same data.
   */
  readonly isUncompared: boolean;
  /** Whether an earlier run doubted the member's keys, and no quorum has confirmed them since. */
  readonly isInDoubt: boolean;
}

/**
 * The directory, inside the data directory, in which `etcdutl snapshot restore` builds the `member`
 * directory. If it exists, a restore is running or was interrupted.
 */
export const RESTORING_DIR = 'member.restoring';

export async function makeMemberDirs(disk: Disk, config: Settings): Promise<void> {
  const { memberDir, snapDir } = effective(config);
  const isRestoring = (await disk.list(config.dataDir)).includes(RESTORING_DIR);
  // Safety: refuse to start after an unfinished restore. The data directory has no member data yet,
  // so the member would start as a new, empty one in place of the data from the backup.
  if (isRestoring && (await disk.list(snapDir)).length === 0) {
    throw new BootstrapError(
      `a snapshot restore has not finished in ${config.dataDir}; if none is running, empty that ` +
        'directory and any --wal-dir, and restore again',
    );
  }
  for (const dir of [config.dataDir, memberDir, snapDir]) await disk.makeDir(dir);
  await disk.syncDir(config.dataDir);
}

/**
 * The MVCC key index and the contents of the WAL, if the caller already has them in memory from
 * creating the data directory or converting it from Go's etcd. They are then not read again.
 */
export interface PreloadedState {
  readonly index?: KeyIndex | null;
  readonly log?: RecoveredLog | null;
}

export async function bootstrap(
  options: BootstrapOptions,
  { index = null, log: read = null }: PreloadedState = {},
): Promise<Bootstrapped> {
  const recovered = await recover(options, read);
  const start = recovered === null ? await options.start() : null;
  const log = recovered ?? (await createWal(options, must(start, 'a log or a way to start')));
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
  await checkRestoredWal(options, options.rows, recovered);
  checkPosition(positionOf(options.rows).index, recovered, effective(config).walDir);
  const state = await openState(options, options.rows, index);
  const problem = clusterVersionProblem(state.clusterVersion);
  if (problem !== null) throw new BootstrapError(problem);
  const { memberId, clusterId } = recovered.metadata;
  const target = { ...options, state, signal: new AbortController().signal };
  const found = await readMarkers(options);
  const asksForce = start === null && config.forceNewCluster;
  const isForceLeftOn = asksForce && found.includes('forced') && hasStartedPeer(state, recovered);
  // A restore writes a snapshot record at the end of the bootstrap entries.
  const isJustRestored = recovered.snapshot.index > 0 && state.appliedTerm === BOOTSTRAP_TERM;
  const forces = asksForce && !isForceLeftOn;
  const formerPeerUrls = forces
    ? await checkBeforeForce(options, recovered.metadata, state.members.list(), found)
    : [];
  const { log, forced } = forces
    ? await forceSingleMember(target, recovered, config.initialAdvertisePeerUrls)
    : { log: recovered, forced: null };
  const markers = await updateMarkers(options, found, { start, forced, isJustRestored });
  const { appliedIndex: applied, confState } = state;
  const raft = restoreRaft(options, memberId, { ...log, confState, applied }, markers);
  const initialMembers = raft.termAt(raft.lastIndex) === BOOTSTRAP_TERM ? raft.lastIndex : 0;
  const isUncompared =
    !config.extSkipDataCheck &&
    verdictOn.origin(markers, initialMembers).action === 'compare first';
  if (isUncompared) await setMarker(options, 'uncompared');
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
    formerPeerUrls,
    isForceLeftOn,
    isRestored: markers.includes('restored'),
    isUncompared,
    isInDoubt: !config.extSkipDataCheck && markers.includes('in-doubt'),
  };
}

interface StartFacts {
  readonly start: Start | null;
  readonly forced: Forced | null;
  readonly isJustRestored: boolean;
}

/** Removes the marker files that no longer apply, adds those of this start, and returns all. */
async function updateMarkers(
  options: BootstrapOptions,
  found: readonly Marker[],
  { start, forced, isJustRestored }: StartFacts,
): Promise<readonly Marker[]> {
  const { config } = options;
  const isOutdated = (marker: Marker): boolean => {
    // With a new WAL, the markers are about earlier data. `wal-lost` must stay until the member has
    // caught up.
    if (start !== null) return marker !== 'wal-lost';
    if (marker === 'forced') return !config.forceNewCluster && options.wasForced !== true;
    if (marker === 'force-refused') return true;
    // The setting that made two members rivals is usually still there at the next start.
    if (marker === 'rival') return false;
    // By a forced start, the operator has declared this member's data to be the cluster's.
    if (forced !== null) return marker !== 'restored';
    return marker === 'split' && !listsOthers(config);
  };
  for (const marker of found.filter(isOutdated)) await clearMarker(options, marker);
  const added: Marker[] = [];
  if (config.forceNewCluster) added.push('forced');
  if (isJustRestored || (forced?.removed.length ?? 0) > 0) added.push('restored');
  for (const marker of added) await setMarker(options, marker);
  return [...found.filter((marker) => !isOutdated(marker)), ...added];
}

/**
 * Creates the Raft instance from the state read from disk. `markers` are the names of the empty
 * files in the member directory that record findings of earlier starts. Throws if one of them says
 * that this member's data has diverged from the cluster's. If one says that the WAL was lost, Raft
 * starts in a mode in which the member counts towards no quorum until it has caught up.
 */
export function restoreRaft(
  options: Pick<BootstrapOptions, 'config' | 'random'> &
    Partial<Pick<BootstrapOptions, 'observer'>>,
  id: MemberId,
  restored: RestoredState,
  markers: readonly Marker[],
): Raft {
  // Raft keeps the callbacks below for as long as it runs, so they must not refer to `options`.
  // That object holds the initial state machine's rows, which could then not be freed after a
  // snapshot has replaced them.
  const { config, observer } = options;
  const verdict = verdictOn.markers(config, markers);
  if (verdict.action === 'stop') throw verdict.error;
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
    onCampaignRefused: (reason, term) => observer?.campaignRefused?.(reason, term),
    onGaveWay: (successor, reason) => observer?.gaveWay?.(successor, reason),
    abstains: verdict.action === 'recover',
    restored,
  });
}

/**
 * Throws unless the backend's applied index lies between the WAL's last snapshot record and its
 * last entry, because otherwise the WAL cannot continue from the backend's state. An empty backend
 * passes if the snapshot record is at index 0, because the WAL then has all entries to rebuild it.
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

/**
 * Opens the WAL, or returns `null` if the member has neither a WAL nor applied entries. If the
 * member crashed after installing a received snapshot in the backend, but before writing the
 * snapshot's record to the WAL, this writes the missing record.
 */
async function recover(
  options: BootstrapOptions,
  read: RecoveredLog | null,
): Promise<Recovered | null> {
  const { disk, config } = options;
  const { walDir } = effective(config);
  const position = positionOf(options.rows);
  if (!(await Wal.exists(disk, walDir))) {
    if (position.index === 0) return null;
    await checkRestoredWal(options, options.rows, null);
    throw lostWalError(
      walDir,
      `it has no segments, but the database is at index ${position.index}`,
    );
  }
  const log = await Wal.open(disk, walDir, walOptions(options), read);
  const received = receivedIndex((key) => options.rows.get(key));
  if (received !== position.index || received <= log.snapshot.index) return log;
  reached('a start completes the install of a snapshot');
  await writeSnapshotRecord(log, position);
  return { ...(await Wal.open(disk, walDir, walOptions(options))), repaired: log.repaired };
}

/**
 * Writes a snapshot record for the backend's applied index and term (`position`), and closes the
 * WAL. A received snapshot is installed in the backend before its record is written. After a crash
 * in between, the WAL lacks the record and may hold entries that conflict with the snapshot.
 *
 * If the snapshot's term is higher than that of the WAL's hard state, the hard state moves to the
 * snapshot's term with no vote. That cannot lead to a second vote in one term, because any vote
 * that this member had cast in that term would be in the WAL.
 */
export async function writeSnapshotRecord(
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
  const sync = config.extWalSyncInPool ? 'pool' : 'adaptive';
  return { clock, sync, walsMax: config.maxWals, observer: observer.wal };
}

/**
 * Creates the WAL together with its first entries, atomically, so that a crash cannot leave a WAL
 * with only some of a new cluster's initial members. The WAL of a member that joins an existing
 * cluster starts without entries, because the leader sends them.
 */
async function createWal(options: BootstrapOptions, start: Start): Promise<Recovered> {
  const { metadata, entries, hardState } =
    start.kind === 'new' ? bootstrapLog(start) : joiningLog(start);
  const { disk, config } = options;
  if (start.kind === 'existing' && start.hasLostWal === true) await setMarker(options, 'wal-lost');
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

function joiningLog({ memberId, clusterId }: Extract<Start, { readonly kind: 'existing' }>) {
  const hardState: HardState = { term: 0, vote: null, commit: 0 };
  const metadata: WalMetadata = { memberId, clusterId };
  return { metadata, entries: [] as Entry[], hardState };
}
