/**
 * Decides whether a member still has the data that its cluster expects of it, and so may vote and
 * serve. Member and cluster IDs are derived from flags. A data directory that was emptied, restored
 * or bootstrapped again can therefore have the same IDs, terms and indexes as the cluster, but
 * different entries. Raft cannot see that, and would append one history to the other.
 *
 * `verdictOn` has one function for each kind of evidence, which returns what the member must do
 * (the *verdict*). It does no I/O. The evidence comes from `bootstrap.ts` (the data directory),
 * from `cluster/first-start.ts`, `force-check.ts` and `wal-guard.ts` (the peers' member lists and
 * messages), and from `background/data-check.ts` (hashes of the peers' keys).
 * docs/internals/raft.md has the reasons and the limits.
 */

import { type ClusterId, hexId, type Index, type MemberId } from '../../base/types.ts';
import type { Settings } from '../../config/flags.ts';
import { gateEnabled } from '../../config/kinds.ts';
import { effective, listedPeers } from '../../config/start.ts';
import { WalCorruptError } from '../../wal/segment.ts';
import type { Member } from '../apply/members.ts';
import { isQuorum } from '../apply/quorum.ts';
import {
  BootstrapError,
  DisputedError,
  DivergedError,
  LostDataError,
  RolledBackError,
} from '../bootstrap/bootstrap-error.ts';
import type { Marker } from './markers.ts';

/**
 * The decision that the member must stop with `error`, because its data is lost or is not its
 * cluster's. If `marker` is set, the member first creates an empty file of that name in its
 * directory, so that its next start knows the finding. Its data is not deleted.
 */
export interface StopVerdict {
  readonly action: 'stop';
  readonly error: BootstrapError;
  readonly marker?: Marker;
}

/**
 * What a member must do, other than stop:
 * - `continue`: go on as usual, because there is no sign of a problem.
 * - `compare first`: serve no client until it has tried to compare its data with its peers'.
 * - `recover`: count towards no quorum until it has caught up, because it has lost its WAL
 *   (`raft/recovery.ts`).
 * - `report`: keep running, and log that members have different data.
 * - `replace`: move its data aside, and join the cluster under a new ID (`member/join/joiner.ts`).
 * - `exit`: exit with the error that has stopped it.
 */
type Verdict<A extends 'continue' | 'compare first' | 'recover' | 'report' | 'replace' | 'exit'> = {
  readonly action: A;
};

/** The member list that a peer or an endpoint in this member's settings has returned. */
export interface ListedCluster {
  readonly url: string;
  readonly members: readonly Member[];
}

export const verdictOn = {
  /**
   * Decides whether a starting member may continue, must first recover from a lost WAL, or must
   * stop. `found` lists the marker files in its directory: empty files whose names record what
   * earlier starts found out about its data.
   */
  markers(
    config: Settings,
    found: readonly Marker[],
  ): Verdict<'continue' | 'recover'> | StopVerdict {
    if (!config.extSkipDataCheck) {
      const finding = 'an earlier start found that out';
      if (found.includes('disputed'))
        return diverged(finding, `${SECOND_CLUSTER}, or ${OLDER_RULES}`, true);
      if (found.includes('diverged')) return diverged(finding, OTHER_HISTORY);
      if (found.includes('split') && listsOthers(config))
        return split(config, 'an earlier start found that a listed peer runs');
      if (found.includes('rival'))
        return rival(config, 'an earlier start found that another member');
    }
    return { action: found.includes('wal-lost') ? 'recover' : 'continue' };
  },

  /**
   * Decides whether a starting member must compare its data with its peers' before it serves. The
   * comparison is required if the member has created the data itself, by a bootstrap or a restore,
   * and no quorum is known yet to have the same data. If the log has only the bootstrap entries,
   * `initialMembers` is their number, and otherwise 0.
   */
  origin(found: readonly Marker[], initialMembers: number): Verdict<'continue' | 'compare first'> {
    // Only a cluster with more than one initial member needs the comparison. A sole initial member
    // has no peer to compare with, and its data is the cluster's by definition. If it later hears
    // from another leader, a separate check stops it.
    return {
      action: initialMembers > 1 || found.includes('uncompared') ? 'compare first' : 'continue',
    };
  },

  /**
   * Decides from a peer's member list whether this member may bootstrap a cluster. As in etcd, the
   * member may not if the list shows that a process has already run under its ID. Nor may it if
   * that peer's cluster has run and has no place for it, because there would then be two.
   */
  listBeforeBootstrap(
    config: Settings,
    { url, members }: ListedCluster,
    self: MemberId,
  ): Verdict<'continue'> | StopVerdict {
    if (hasRun(members, self)) {
      const error = new BootstrapError(`member ${hexId(self)} has already been bootstrapped`);
      return { action: 'stop', error };
    }
    const isListed = members.some((one) => one.id === self || isSelf(config, one, members));
    if (isListed || !members.some(hasStarted) || config.extSkipDataCheck)
      return { action: 'continue' };
    const error = new BootstrapError(
      `the listed peer ${url} runs a cluster without this member. To join that cluster, ${JOIN}. ` +
        'To give it up, stop its members and empty their data directories. If it is unrelated, ' +
        'correct --initial-cluster',
    );
    return { action: 'stop', error };
  },

  /**
   * Decides whether a member that has only run alone may serve. It may not if a peer in its
   * settings belongs to a cluster that has served, and in which this member has never run.
   */
  listedClusters(
    config: Settings,
    clusters: readonly ListedCluster[],
  ): Verdict<'continue'> | StopVerdict {
    const listed = clusters.filter((cluster) => hasListedName(config, cluster));
    const other = listed.find(({ members }) => {
      const started = members.filter(hasStarted);
      return started.length > 0 && !started.some((one) => isSelf(config, one, members));
    });
    return other ? split(config, `the listed peer ${other.url} runs`) : { action: 'continue' };
  },

  /**
   * Decides whether `--force-new-cluster` may apply. `lists` are the responses of the members of
   * this member's cluster. It may not if they are a quorum by the list of any of them.
   */
  listsBeforeForce(
    config: Settings,
    found: readonly Marker[],
    lists: readonly ListedCluster[],
    self: MemberId,
  ): Verdict<'continue'> | StopVerdict {
    // An emptied member that waits for its cluster responds too, with an empty list.
    const withData = lists.filter(({ members }) => members.length > 0);
    const responds = ({ id, peerUrls }: Member): boolean =>
      id !== self && withData.some(({ url }) => peerUrls.includes(url));
    for (const { members } of withData) {
      const running = members.filter(responds);
      if (!isQuorum(running, members)) continue;
      const names = running.map(({ name }) => name).join(', ');
      return forceRefused(config, `the cluster still has a quorum (${names})`);
    }
    return found.includes('force-refused')
      ? forceRefused(config, 'the cluster had a quorum at an earlier start with it')
      : { action: 'continue' };
  },

  /**
   * Decides whether a forced member may serve. `lists` are the responses of former members of its
   * cluster. It may not if one of them is alone too, and so was forced at the same time.
   */
  listsAfterForce(
    config: Settings,
    lists: readonly ListedCluster[],
    self: MemberId,
  ): Verdict<'continue'> | StopVerdict {
    const other = lists.find(
      ({ members: [first, ...rest] }) => first && first.id !== self && rest.length === 0,
    );
    return other ? rival(config, `the member at ${other.url}`) : { action: 'continue' };
  },

  /**
   * Decides from a peer's member list whether this member, whose log has no entry from any leader,
   * has lost its WAL. That is so if the list shows that it has run before. The result `recover`
   * then keeps it out of quorums until it has caught up.
   */
  listWhileBlank(list: readonly Member[], self: MemberId): Verdict<'continue' | 'recover'> {
    return { action: hasRun(list, self) && needsRecovery(list) ? 'recover' : 'continue' };
  },

  /**
   * Returns the decision that this member must stop, for the case that a leader's heartbeat commits
   * entries beyond `lastIndex`, the end of this member's log. The member must have acknowledged
   * those entries and then lost them, and that leader will not send them again in its term.
   *
   * The decision asks for no marker file, so the member next starts as etcd's would. Machines that
   * were reverted together would otherwise all stay out of quorums, and wait for each other.
   */
  shortLog(config: Settings, lastIndex: Index): StopVerdict {
    const { evidence } = shortLogError(config, lastIndex);
    return { action: 'stop', error: new RolledBackError(evidence, `. ${SHORT_LOG_REMEDY}`) };
  },

  /**
   * Returns the decision on the same evidence as `shortLog`, for a member that has started without
   * any entry from a leader, and so has lost its whole WAL.
   *
   * The decision also asks for the file `wal-lost`, which keeps the member out of quorums after a
   * restart until it has caught up. That is unnecessary, and left out, if the leader's member list
   * (`list`, or `null` if unknown) has at most two voters.
   */
  emptiedLog(config: Settings, lastIndex: Index, list: readonly Member[] | null): StopVerdict {
    const error = shortLogError(config, lastIndex);
    if (list !== null && !needsRecovery(list)) return { action: 'stop', error };
    return { action: 'stop', error, marker: 'wal-lost' };
  },

  /**
   * Returns the decision that this member must stop, for the case that it believes itself to be the
   * only voter but has received a message from another leader. The caller has checked that the
   * sender is not a former member that was removed from this member's cluster. In this cluster, no
   * leader can be elected without this member's vote, so the sender must lead a different cluster
   * that has the same cluster ID.
   */
  anotherLeader(leader: MemberId): StopVerdict {
    return diverged(
      `it has no other voter, but ${hexId(leader)} leads a cluster with the same ID`,
      'it lost its data directory and founded the cluster again',
    );
  },

  /**
   * Returns the decision that this member must stop, for the case that it has bootstrapped a new
   * cluster through `--ext-join-may-found`, and a quorum of another cluster now dials its peer URL,
   * expecting one of their own members there. The member has probably lost its disk and created a
   * second cluster beside the first.
   */
  anotherCluster(clusterId: ClusterId): StopVerdict {
    return diverged(
      `a quorum of cluster ${hexId(clusterId)} expects one of its members at this peer URL`,
      SECOND_CLUSTER,
      true,
    );
  },

  /**
   * Decides whether this member must stop, or only log the difference, when its keys differ from a
   * peer's. `quorum` lists a quorum of members that agree with each other and differ from this
   * member, or is `null` if none was found. Only such a quorum shows that this member is the one
   * with the wrong data.
   */
  difference(
    config: Settings,
    quorum: readonly MemberId[] | null,
    { isUncompared, hasOlderAuthRules }: Record<'isUncompared' | 'hasOlderAuthRules', boolean>,
  ): Verdict<'report'> | StopVerdict {
    // An operator who turns on etcd's corruption checks expects a difference to raise the CORRUPT
    // alarm, and the member must keep running for that. The member is stopped nevertheless if it
    // has bootstrapped or restored its data, and no quorum has been found to have the same data
    // since (`isUncompared`).
    const isLeftToEtcd =
      config.corruptCheckTime > 0 || gateEnabled(config.featureGates, 'CompactHashCheck');
    if (quorum === null || (isLeftToEtcd && !isUncompared)) return { action: 'report' };
    const finding = `it differs from that of the quorum ${quorum.map(hexId).join(', ')}`;
    if (hasOlderAuthRules) return diverged(finding, OLDER_RULES, true);
    return diverged(
      finding,
      isUncompared
        ? 'it was restored alone, or did not get the same backup as the others'
        : OTHER_HISTORY,
    );
  },

  /**
   * Decides what follows when `error` has stopped the member or prevented its start. With
   * `--ext-join`, a member whose data is lost removes its old ID and rejoins the cluster under a
   * new one (`replace`). Otherwise the process exits.
   */
  failure(config: Settings, error: unknown): Verdict<'replace' | 'exit'> {
    // When a data directory of Go's etcd is converted, a corrupt WAL is not thrown directly, but is
    // the `cause` of a `BootstrapError`.
    const cause = error instanceof BootstrapError ? error.cause : error;
    const isLost = error instanceof LostDataError || cause instanceof WalCorruptError;
    const mayJoin =
      config.extJoin.length > 0 && !config.forceNewCluster && !(error instanceof DisputedError);
    return { action: isLost && mayJoin ? 'replace' : 'exit' };
  },
};

/**
 * Whether the member list shows that the member `self` has run before. A member is listed without
 * client URLs until it publishes them, which it does when it first runs.
 */
function hasRun(list: readonly Member[], self: MemberId): boolean {
  return list.some((member) => member.id === self && hasStarted(member));
}

export function hasStarted({ clientUrls }: Member): boolean {
  return clientUrls.length > 0;
}

/**
 * Whether `member` of another cluster's `list` stands for this member. IDs do not tell: members
 * that first ran with the default settings all have the same ID and the same peer URL.
 */
function isSelf(config: Settings, member: Member, list: readonly Member[]): boolean {
  const sharesUrl = member.peerUrls.some((url) => config.initialAdvertisePeerUrls.includes(url));
  return member.name === config.name || (sharesUrl && list.length > 1);
}

/**
 * Whether the peer at `url` runs under the name that `--initial-cluster` gives it. If not, the list
 * is out of date, and the host now has an unrelated etcd. An endpoint of `--ext-join` has no name
 * of its own, so it may have any name in the list, or any at all if the list has no other member.
 */
export function hasListedName(config: Settings, { url, members }: ListedCluster): boolean {
  const peers = listedPeers(config);
  const entry = peers.find((peer) => peer.url === url);
  const names = (entry ? [entry] : peers).map(({ name }) => name);
  // A member that first ran with the default settings does not list the URL at which it responds.
  const responder = members.find(({ peerUrls }) => peerUrls.includes(url));
  const candidates = responder ? [responder] : members;
  return names.length === 0 || candidates.some(({ name }) => names.includes(name));
}

/** Whether the settings name other members of this member's cluster. */
export function listsOthers(config: Settings): boolean {
  return listedPeers(config).length > 0 || config.extJoin.length > 0;
}

const JOIN = 'start this member with --ext-join, or add it with etcdctl member add';

function split(config: Settings, finding: string): StopVerdict {
  const marker = `${effective(config).memberDir}/split`;
  const error = new BootstrapError(
    `this member is a cluster of its own, and ${finding} another one; nothing was deleted. To ` +
      `keep the other cluster's keys, move ${config.dataDir} away, and ${JOIN}. To keep this ` +
      `member's keys, stop the other cluster, delete ${marker}, start this member, and add the ` +
      'others with empty data directories. If the other cluster is unrelated, take its members ' +
      'out of --initial-cluster and --ext-join, and delete that file',
  );
  return { action: 'stop', error, marker: 'split' };
}

function forceRefused(config: Settings, finding: string): StopVerdict {
  const error = new BootstrapError(
    `--force-new-cluster is refused, because ${finding}, whose later writes would be lost; ` +
      'nothing was deleted. Start this member without that setting, or replace it ' +
      `${BY_HAND}. To give that cluster up, stop its members, delete ` +
      `${effective(config).memberDir}/force-refused, and start this member again. To make a ` +
      'separate cluster of its data, run etcdutl snapshot restore on its data directory',
  );
  return { action: 'stop', error, marker: 'force-refused' };
}

function rival(config: Settings, who: string): StopVerdict {
  const error = new BootstrapError(
    `this member was started with --force-new-cluster, and ${who} ` +
      'runs the same cluster alone too; nothing was deleted. Only one member may get that setting. ' +
      `To keep the keys of another, move ${config.dataDir} away, and ${JOIN}. To keep this ` +
      `member's keys, stop the others, delete ${effective(config).memberDir}/rival, start this ` +
      'member, and add the others with empty data directories',
  );
  return { action: 'stop', error, marker: 'rival' };
}

/**
 * Whether a member that has lost its WAL must stay out of quorums until it has caught up. That is
 * needed only with more than two voters. With two, the other voter is part of every quorum, so it
 * has every committed entry and the latest term. It also could not lead without this member.
 */
function needsRecovery(list: readonly Member[]): boolean {
  return list.filter(({ isLearner }) => !isLearner).length > 2;
}

const OTHER_HISTORY = 'its data directory was restored, emptied or copied apart from the others';
const SECOND_CLUSTER = 'it lost its data directory and founded a second cluster';
const OLDER_RULES = 'its peers run an older etcd with other permission rules';
const BY_HAND = '(etcdctl member remove, member add, start with an empty data directory)';

const DISPUTED_REMEDY =
  '; it may have the only copy of acknowledged writes, so --ext-join does not replace it. Save what ' +
  `you need with etcdutl snapshot restore, and then replace the member ${BY_HAND}`;

/**
 * Returns the decision to stop a member whose data has a different history than its cluster's.
 * `isDisputed` means that the data may be the only copy of acknowledged writes. The data then stays
 * in place even if the member has `--ext-join`, which would otherwise move it away and rejoin the
 * cluster under a new ID.
 */
function diverged(finding: string, cause: string, isDisputed = false): StopVerdict {
  const evidence = `this member's data is not its cluster's (${finding}), probably because ${cause}`;
  if (isDisputed) {
    return {
      action: 'stop',
      error: new DisputedError(evidence, DISPUTED_REMEDY),
      marker: 'disputed',
    };
  }
  const remedy = `; nothing was deleted, so start it with --ext-join, or replace it ${BY_HAND}`;
  return { action: 'stop', error: new DivergedError(evidence, remedy), marker: 'diverged' };
}

export const LOST_WAL_REMEDY: string =
  `Nothing was deleted. Replace the member ${BY_HAND}; if it is the only one, run etcdutl ` +
  'snapshot restore on a backup, or with --skip-wal on its data directory';

const SHORT_LOG_REMEDY =
  'Nothing was deleted. This leader will not send those entries again, so choose another with ' +
  `etcdctl move-leader if it still has a quorum, and start the member again, or replace it ${BY_HAND}`;

function shortLogError(config: Settings, lastIndex: Index): LostDataError {
  const evidence = `it ends at entry ${lastIndex}, but more was acknowledged`;
  return lostWalError(effective(config).walDir, evidence, SHORT_LOG_REMEDY);
}

/** Returns the error that stops a member whose WAL is known to lack entries. */
export function lostWalError(
  walDir: string,
  evidence: string,
  remedy: string = LOST_WAL_REMEDY,
): LostDataError {
  return new LostDataError(`the WAL in ${walDir} is truncated or lost: ${evidence}`, `. ${remedy}`);
}
