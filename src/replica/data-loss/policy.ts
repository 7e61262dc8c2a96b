/**
 * Decides whether a member is the one that its cluster knows, and may vote and serve. IDs follow
 * from flags, so two histories can share IDs, terms and indexes, and Raft alone would splice them.
 *
 * `verdictOn` is the table from evidence to action. It does no I/O. The evidence comes from
 * `bootstrap.ts` (the directory), `cluster/first-start.ts` and `wal-guard.ts` (peers' member lists and
 * messages) and `background/data-check.ts` (peers' data). docs/raft.md has the reasons and the limits.
 */

import { type ClusterId, hexId, type Index, type MemberId } from '../../base/types.ts';
import type { Settings } from '../../config/flags.ts';
import { gateEnabled } from '../../config/kinds.ts';
import { effective } from '../../config/start.ts';
import { WalCorruptError } from '../../wal/segment.ts';
import type { Member } from '../apply/members.ts';
import {
  BootstrapError,
  DisputedError,
  DivergedError,
  LostDataError,
} from '../bootstrap/bootstrap-error.ts';
import type { Marker } from './markers.ts';

/** The member writes the marker, and ends its run with the error. It keeps its data. */
export interface StopVerdict {
  readonly action: 'stop';
  readonly error: BootstrapError;
  readonly marker?: Marker;
}

/**
 * - `continue`: nothing speaks against the member.
 * - `compare first`: it serves no client before it has tried to compare its data.
 * - `recover`: it counts for no quorum until it has caught up (`raft/recovery.ts`).
 * - `report`: it goes on, and says that members differ.
 * - `replace`: it sets its data aside, and joins under a new ID (`member/join/joiner.ts`).
 */
type Verdict<A extends 'continue' | 'compare first' | 'recover' | 'report' | 'replace' | 'exit'> = {
  readonly action: A;
};

export const verdictOn = {
  /** The markers that a start finds in the directory. */
  markers(
    config: Settings,
    found: readonly Marker[],
  ): Verdict<'continue' | 'recover'> | StopVerdict {
    if (!config.extSkipDataCheck) {
      const finding = 'an earlier start found that out';
      if (found.includes('disputed'))
        return diverged(finding, `${SECOND_CLUSTER}, or ${OLDER_RULES}`, true);
      if (found.includes('diverged')) return diverged(finding, OTHER_HISTORY);
    }
    return { action: found.includes('wal-lost') ? 'recover' : 'continue' };
  },

  /**
   * Where the data is from. `initialMembers` is 0 unless the log has nothing but the bootstrap
   * entries.
   */
  origin(found: readonly Marker[], initialMembers: number): Verdict<'continue' | 'compare first'> {
    // A lone initial member's data is the cluster's, unless it hears of `anotherLeader`.
    return {
      action: initialMembers > 1 || found.includes('uncompared') ? 'compare first' : 'continue',
    };
  },

  /** A peer's member list, before this member bootstraps a cluster. As in etcd. */
  listBeforeBootstrap(list: readonly Member[], self: MemberId): Verdict<'continue'> | StopVerdict {
    if (!hasRun(list, self)) return { action: 'continue' };
    const error = new BootstrapError(`member ${hexId(self)} has already been bootstrapped`);
    return { action: 'stop', error };
  },

  /** A peer's member list, while this member has no entry from a leader. */
  listWhileBlank(list: readonly Member[], self: MemberId): Verdict<'continue' | 'recover'> {
    return { action: hasRun(list, self) && needsRecovery(list) ? 'recover' : 'continue' };
  },

  /**
   * A leader counts on entries beyond `lastIndex`, and will not send them again in its term. `list`
   * is its member list, if that is known.
   */
  shortLog(config: Settings, lastIndex: Index, list: readonly Member[] | null): StopVerdict {
    const evidence = `it ends at entry ${lastIndex}, but more was acknowledged`;
    const error = lostWalError(effective(config).walDir, evidence);
    if (list !== null && !needsRecovery(list)) return { action: 'stop', error };
    return { action: 'stop', error, marker: 'wal-lost' };
  },

  /** The only voter hears a leader that it has not removed. No election can have made that one. */
  anotherLeader(leader: MemberId): StopVerdict {
    return diverged(
      `it has no other voter, but ${hexId(leader)} leads a cluster with the same ID`,
      'it lost its data directory and founded the cluster again',
    );
  },

  /**
   * An initial member that drew a random cluster ID is dialed by a quorum of a cluster with another
   * ID.
   */
  anotherCluster(clusterId: ClusterId): StopVerdict {
    return diverged(
      `a quorum of cluster ${hexId(clusterId)} expects one of its members at this peer URL`,
      SECOND_CLUSTER,
      true,
    );
  },

  /** The data differs from a peer's. `quorum` names a quorum that agrees on other data, if any. */
  difference(
    config: Settings,
    quorum: readonly MemberId[] | null,
    { isUncompared, hasOlderAuthRules }: Record<'isUncompared' | 'hasOlderAuthRules', boolean>,
  ): Verdict<'report'> | StopVerdict {
    // Whoever turns on etcd's checks has chosen the CORRUPT alarm, for which the member must run.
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

  /** The error that has ended a start or a run. */
  failure(config: Settings, error: unknown): Verdict<'replace' | 'exit'> {
    // The conversion of a directory of Go's etcd reports a corrupt WAL as its cause.
    const cause = error instanceof BootstrapError ? error.cause : error;
    const isLost = error instanceof LostDataError || cause instanceof WalCorruptError;
    const mayJoin =
      config.extJoin.length > 0 && !config.forceNewCluster && !(error instanceof DisputedError);
    return { action: isLost && mayJoin ? 'replace' : 'exit' };
  },
};

/** A member publishes its client URLs when it first runs. */
function hasRun(list: readonly Member[], self: MemberId): boolean {
  return list.some(({ id, clientUrls }) => id === self && clientUrls.length > 0);
}

/**
 * Of two voters, the other is in every quorum. It therefore has every committed entry and the latest
 * term, and cannot lead without this member.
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

/** With `isDisputed`, the data stays in place even if the member has `--ext-join`. */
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
  'snapshot restore on a backup or on member/snap/db';

/** For a WAL that is known to lack entries, which always ends the run. */
export function lostWalError(walDir: string, evidence: string): LostDataError {
  return new LostDataError(
    `the WAL in ${walDir} is truncated or lost: ${evidence}`,
    `. ${LOST_WAL_REMEDY}`,
  );
}
