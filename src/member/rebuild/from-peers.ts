/**
 * Rebuilds a backend from peers. The member asks both for the rows that it has lost and for a full
 * snapshot, and uses whichever arrives first.
 *
 * - A *donor* is a peer that supplies rows or a snapshot.
 * - A `Merge` combines the intact rows of the damaged backend with the rows from donors.
 * - `witnesses.digest` is the state digest of the last flush. It is stored outside the backend.
 * - A *range digest* has the count and checksums of a range of rows. It is stored in the backend,
 *   and can confirm a copy of rows that are lost.
 */

import { bucketRange, buckets, keyInBucket } from '../../base/buckets.ts';
import { limits } from '../../base/limits.ts';
import { pause } from '../../base/ports.ts';
import { hexId, type Index, type MemberId } from '../../base/types.ts';
import { decodeConfChange, decodeConfChangeV2 } from '../../codec/raftpb.ts';
import type { WalMetadata } from '../../codec/walpb.ts';
import { effective } from '../../config/start.ts';
import type { PeerClient } from '../../peer/client.ts';
import { changeMembership, EMPTY_CONF_STATE, memberIds } from '../../raft/membership.ts';
import type { ConfState, Entry } from '../../raft/messages.ts';
import type { Peers } from '../../raft/peers.ts';
import {
  compareLostRevisions,
  compareRevisions,
  type EvidenceSources,
  Mismatch,
  type Proof,
} from '../../repair/evidence.ts';
import { RowFetcher } from '../../repair/gather.ts';
import type { KeyIndexLookup } from '../../repair/lost-rows.ts';
import type { Merge } from '../../repair/merge.ts';
import { pageOfDamagedBackend } from '../../repair/pages.ts';
import { compareHashes } from '../../repair/peer-hashes.ts';
import { type Donors, RowExchange } from '../../repair/row-exchange.ts';
import { walReach } from '../../repair/wal-reach.ts';
import { memberOf } from '../../replica/apply/members.ts';
import type { Rebuilding } from '../../replica/apply/replay.ts';
import { type Fetched, fetchState } from '../../replica/snapshot/state-fetch.ts';
import type { Recovered } from '../../wal/wal.ts';
import { WITHOUT_QUORUM } from './advice.ts';
import { catchUp, type Staging, type StagingOptions } from './staging.ts';

export interface PeerOptions extends StagingOptions {
  readonly keyIndex: KeyIndexLookup;
  readonly peerClient: Pick<PeerClient, 'members' | 'hashKv'>;
  /** Creates a transport that serves the peer port. */
  readonly connect: (
    ids: WalMetadata,
    onRemote: (id: MemberId, urls: readonly string[]) => void,
  ) => Peers;
}

const GATHER_INTERVAL_MS = 100;
const GATHER_INTERVAL_MS_MAX = 5000;
/**
 * How long a member that rebuilds its backend waits for up-to-date peers to connect. After that, it
 * also accepts a peer's snapshot that is older than the last snapshot record in its own WAL.
 */
const OLDER_SNAPSHOT_AFTER_MS = 2500;
const REMINDER_MS = 60_000;
const WAITING = 'waiting for a snapshot from a peer; if none is left, restore a backup';
const GATHERED = Symbol('the lost rows are there');

/**
 * Builds a new backend in the temporary directory `site` from the data of peers, and returns a
 * description of the checks that it passed. Waits for peers until `options.signal` is aborted.
 * Returns `null` if the member has no peers, or if every peer has sent a snapshot that failed the
 * checks.
 */
export async function fromPeers(
  options: PeerOptions,
  site: Staging,
  givenMerge: Merge | null,
  damage: Error,
): Promise<Proof | null> {
  const { named, stored } = await site.withWal(async (recovered) => {
    const stored = await storedPeers(site.witnesses, recovered);
    return { stored, named: namedPeers(recovered, site.witnesses, stored) };
  });
  if (named?.length === 0 || options.config.forceNewCluster) return null;
  options.log.warn(WAITING, { error: damage.message, advice: WITHOUT_QUORUM });
  const cluster: Cluster = { named, stored, urls: new Map(), distrusted: new Set() };
  let merge = givenMerge;
  do {
    await options.disk.remove(site.path);
    const result = await site.withWal((recovered) =>
      site.withState((target) => attempt({ options, site, cluster, recovered, merge }, target)),
    );
    const proof = result === GATHERED ? await (merge && site.buildMerged(merge)) : result;
    if (proof !== null) return proof;
    if (result === GATHERED) merge = null;
  } while ([...(named ?? []), ...cluster.urls.keys()].some((id) => !cluster.distrusted.has(id)));
  return null;
}

type PeerUrls = ReadonlyMap<MemberId, readonly string[]>;

interface Cluster {
  /** The IDs of the other members according to the WAL, or `null` if they are unknown. */
  readonly named: readonly MemberId[] | null;
  /** The peer URLs that could still be read from the damaged backend. */
  readonly stored: PeerUrls;
  /**
   * The peer URLs of the members that have been added to the transport so far, as possible sources
   * of the data.
   */
  readonly urls: Map<MemberId, readonly string[]>;
  /** The peers whose snapshot has failed a check. No further snapshot is accepted from them. */
  readonly distrusted: Set<MemberId>;
}

interface Attempt {
  readonly options: PeerOptions;
  readonly site: Staging;
  readonly cluster: Cluster;
  readonly recovered: Recovered;
  readonly merge: Merge | null;
}

async function attempt(
  given: Attempt,
  target: Rebuilding,
): Promise<Proof | typeof GATHERED | null> {
  const { options, site, cluster, recovered } = given;
  const { exchange, members } = connect(given);
  const finished = new AbortController();
  const signal = AbortSignal.any([options.signal, finished.signal]);
  const { digest, position } = site.witnesses;
  // If an earlier attempt to rebuild the backend produced a state that failed verification,
  // replaying the WAL may be the cause. In that case, require a peer's snapshot that includes every
  // entry that this member had applied, so that none of them has to be replayed.
  const applied = site.mismatch === null ? 0 : Math.max(digest?.index ?? 0, position?.index ?? 0);
  const index = Math.max(1, recovered.snapshot.index, applied);
  let oldest = index;
  const end = (reason: unknown): void => finished.abort(reason);
  const gathering = gather(given, exchange, signal, (older) => {
    oldest = Math.min(oldest, older);
  }).then(() => end(GATHERED), end);
  const stopReminding = options.clock.every(REMINDER_MS, () => {
    const connected = exchange.active().map(hexId);
    options.log.warn(WAITING, { index, connected, advice: WITHOUT_QUORUM });
  });
  const { distrusted } = cluster;
  const from = { peers: exchange.peers, members, distrusted, snapshotIndex: () => oldest };
  let connected: readonly MemberId[];
  let fetched: Fetched;
  try {
    fetched = await fetchState({ ...target, ...from, recovered, index, signal });
    connected = exchange.active();
  } catch (error) {
    if (error === GATHERED) return GATHERED;
    throw error;
  } finally {
    finished.abort();
    stopReminding();
    await gathering;
    await exchange.peers.close();
  }
  return check(given, { ...target, state: fetched.state }, fetched, connected);
}

/**
 * Keeps asking peers for the rows that can no longer be read from the damaged backend, and resolves
 * once all have arrived. Meanwhile it looks for a peer whose state is older than the WAL's last
 * snapshot record, but recent enough for the local WAL to bring it up to date. It calls `onUsable`
 * with that peer's applied index, so that a snapshot from that peer is accepted too.
 */
async function gather(
  { options, site, recovered, merge }: Attempt,
  donors: Donors,
  signal: AbortSignal,
  onUsable: (index: Index) => void,
): Promise<void> {
  const { clock, config, disk, keyIndex } = options;
  const walReaches = walReach(disk, effective(config).walDir, recovered.wal);
  const acceptOlderAtMs = clock.monotonic() + OLDER_SNAPSHOT_AFTER_MS;
  let usable = recovered.snapshot.index;
  for (let waitMs = GATHER_INTERVAL_MS; ;) {
    await pause(clock, waitMs, signal);
    signal.throwIfAborted();
    if (donors.active().length === 0) continue;
    const gathering = new RowFetcher(donors, signal);
    await merge?.fetchMissing(gathering, keyIndex);
    if (merge?.isComplete === true) return;
    waitMs = Math.min(2 * waitMs, GATHER_INTERVAL_MS_MAX);
    if (site.mismatch !== null || clock.monotonic() < acceptOlderAtMs) continue;
    const index = await gathering.snapshotIndex(
      async (index) => index < usable && walReaches(index, signal),
    );
    if (index === null) continue;
    usable = index;
    onUsable(index);
  }
}

/**
 * Checks a peer's snapshot, and brings it up to date from the WAL. Returns `null` if a check fails.
 *
 * Healthy members can differ in details such as password salts, so of the damaged backend's rows
 * only the revisions of keys are compared with the snapshot. The sender may have diverged from the
 * cluster, so the result counts as verified only if a second source confirms its keys: either the
 * damaged backend's checksums, or another peer's HashKV.
 */
async function check(
  given: Attempt,
  target: Rebuilding,
  fetched: Fetched,
  connected: readonly MemberId[],
): Promise<Proof | null> {
  const { options, site, cluster, recovered } = given;
  const { witnesses } = site;
  const { state } = target;
  const source = `member ${hexId(fetched.donor)}`;
  const { clusterId } = recovered.metadata;
  const { requestTimeoutMs, electionTimeoutMs } = effective(options.config);
  const fetchHash = (id: MemberId, revision: number) => {
    const ms = connected.includes(id) ? requestTimeoutMs : electionTimeoutMs;
    const urls = cluster.urls.get(id) ?? [];
    return Promise.any(
      urls.map((url) => options.peerClient.hashKv(url, revision, clusterId, ms, options.signal)),
    );
  };
  const others = { all: [...cluster.urls.keys()], distrusted: cluster.distrusted };
  // The state that the peer's snapshot and the WAL add up to can be compared, record by record, with
  // what is still readable of the damaged backend. That is done only if the snapshot is older than
  // the WAL's last snapshot record, and so has to be brought up to date by replaying the WAL.
  // Otherwise `backend` is `null`, which turns the comparison off.
  const backend = state.appliedIndex < recovered.snapshot.index ? witnesses.backend : null;
  const received = await site.nullOnMismatch(source, async () => {
    const count = await compareRevisions(witnesses, state.rows, state.store);
    const hashes = await compareHashes(target, fetched, others, fetchHash);
    const revisions = count === 0 ? [] : [`${count} revisions of keys in the damaged backend`];
    return { ...hashes, evidence: [...hashes.evidence, ...revisions] };
  });
  if (received === null) cluster.distrusted.add(fetched.donor);
  if (received === null) return null;
  const replayed = await site.nullOnMismatch(`${source} and the WAL`, async () => {
    const proof = await catchUp(target, recovered, { ...witnesses, backend });
    if (proof === null) throw new Mismatch('it is older than the damaged backend');
    return proof;
  });
  if (replayed === null) return null;
  const matches = await site.nullOnMismatch(source, () =>
    compareLostRevisions(witnesses, state.rows),
  );
  if (matches === null) cluster.distrusted.add(fetched.donor);
  if (matches === null) return null;
  // The damaged backend stores checksums of ranges of its records, and `matches` says whether the
  // peer's snapshot agrees with them. A match confirms the snapshot only if the damaged backend is
  // up to date, because it has no checksums for revisions that it never stored. It counts as up to
  // date if its applied index has reached two others: that of the WAL's last snapshot record, and
  // that in the file `db.digest`, which is saved after each write to the backend.
  const reached = Math.max(1, recovered.snapshot.index, witnesses.digest?.index ?? 0);
  const isCovered = matches && (witnesses.position?.index ?? 0) >= reached;
  const digests = isCovered ? ['the digests of the damaged backend'] : [];
  const isConfirmed = (isCovered || received.isConfirmedByOther) && !received.isDisputed;
  return {
    evidence: [...received.evidence, ...replayed.evidence, ...digests],
    isVerified: isConfirmed && replayed.isVerified,
  };
}

/**
 * Opens the transport to the peers for one attempt to rebuild the backend from their data. The
 * peers' URLs were stored in the backend and may be lost, but each peer announces its URLs when it
 * dials this member.
 *
 * A peer is trusted only if the WAL names it as a member, or if such a member lists it. The cluster
 * ID is not enough: a member that `--force-new-cluster` removed has the same cluster ID, but a
 * different history.
 */
function connect({ options, site, cluster, recovered }: Attempt) {
  const { config, clock, log, peerClient } = options;
  const { backend } = site.witnesses;
  const self = recovered.metadata.memberId;
  const members = new Set<MemberId>();
  const addPeer = (id: MemberId, peerUrls: readonly string[]): void => {
    if (id === self || members.size >= limits.peerRemotesMax) return;
    members.add(id);
    cluster.urls.set(id, peerUrls);
    peers.setMembers([{ id, peerUrls }], new Set());
  };
  const onPeerFound = (id: MemberId, urls: readonly string[]): void => {
    if (cluster.named?.includes(id) === false || id === self) return;
    addPeer(id, urls);
    const { requestTimeoutMs } = effective(config);
    Promise.any(urls.map((url) => peerClient.members(url, requestTimeoutMs))).then(
      (listed) => {
        for (const member of listed.members) addPeer(member.id, member.peerUrls);
      },
      () => log.info('failed to get the member list of a peer', { 'remote-peer-urls': urls }),
    );
  };
  const peers = options.connect(recovered.metadata, onPeerFound);
  // Also dial the peers whose URLs are still readable in the damaged backend. If all members were
  // rebuilding their backends and only waited to be dialed, none would ever connect.
  for (const [id, urls] of cluster.stored) onPeerFound(id, urls);
  const exchange = new RowExchange(peers, {
    self,
    clock,
    log,
    members: () => [...members],
    read: (range) => pageOfDamagedBackend(backend, range),
  });
  return { exchange, members };
}

/**
 * Returns the peer URLs that are readable in the damaged backend. Returns none if that backend is
 * older than the WAL's last snapshot record, because its member list may then be outdated.
 */
async function storedPeers(
  { backend, position }: EvidenceSources,
  wal: Recovered,
): Promise<PeerUrls> {
  const stored = new Map<MemberId, readonly string[]>();
  if (backend === null || (position !== null && position.index < wal.snapshot.index)) return stored;
  for await (const row of backend.rows(bucketRange(buckets.members))) {
    const id = BigInt(`0x${keyInBucket(row.key)}`) as MemberId;
    const json = await backend.valueOf(row);
    if (json !== null) stored.set(id, memberOf(json.toString(), id).peerUrls);
  }
  return stored;
}

/**
 * Returns the IDs of the other members, or `null` if they are unknown. It starts from the members
 * in the file `db.digest` or, if that is missing or outdated, from those in the WAL's last snapshot
 * record. It then applies the configuration changes that follow in the WAL.
 */
function namedPeers(
  wal: Recovered,
  { digest }: EvidenceSources,
  stored: PeerUrls,
): MemberId[] | null {
  const { snapshot, hardState, metadata } = wal;
  let { confState } = snapshot;
  let { entries } = wal;
  const recorded = digest !== null && digest.index >= snapshot.index ? digest : null;
  if (recorded !== null) {
    // Prefer the member IDs in `recorded`, the summary that this member saved in the file
    // `db.digest` when it last wrote its applied state to the backend. Deriving them from the WAL
    // is less reliable, because the WAL also holds configuration changes that were rejected when
    // they were applied, and does not show which those are.
    const voters = recorded.memberIds.map((id) => BigInt(`0x${id}`) as MemberId);
    confState = { ...EMPTY_CONF_STATE, voters };
    entries = entries.filter(({ index }) => index > recorded.index);
  } else if (snapshot.index > 0 && confState.voters.length === 0) {
    // etcd 3.4 stores no configuration in the WAL's snapshot records, so fall back on the members
    // that are readable in the damaged backend.
    if (stored.size === 0) return null;
    confState = { ...confState, voters: [...stored.keys()] };
  }
  const committed = entries.filter(({ index }) => index <= hardState.commit);
  return [committed, entries]
    .flatMap((part) => memberIds(part.reduce(confStateAfter, confState)))
    .filter((id) => id !== metadata.memberId);
}

/**
 * Returns the Raft configuration after `entry`. A change is normally validated against the member
 * list in the backend when it is applied. The backend is damaged and its list unavailable, so this
 * function assumes that the change passed that validation.
 */
function confStateAfter(config: ConfState, entry: Entry): ConfState {
  if (entry.type === 'normal') return config;
  const change =
    entry.type === 'conf-change' ? decodeConfChange(entry.data) : decodeConfChangeV2(entry.data);
  const result = changeMembership(config, change);
  return result.ok ? result.config : config;
}
