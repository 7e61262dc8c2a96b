/**
 * The membership changes that a member with `--ext-join` makes as a client of its cluster: removing
 * its old member ID, adding itself as a learner, and promoting itself. Each change is retried in
 * rounds (`rounds.ts`). Every round looks at the current member list and takes the step that the
 * list calls for, so a lost response or a restart needs no special handling.
 *
 * Safety: a member without data never takes over a member ID under which a process has already run.
 * The votes and the acknowledged log entries of that ID may be lost, and Raft relies on a member
 * remembering them. Also, before this member removes another member, takes the ID of one that was
 * added but never started, or has itself promoted, it must see the voters dial this process
 * (`callers.ts`). That shows that they can reach it, and that they are not connected to another
 * process with that ID.
 */

import { assert } from '../../base/assert.ts';
import { errors } from '../../base/errors.ts';
import { pause } from '../../base/ports.ts';
import { type ClusterId, hexId, type MemberId } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import { isInconclusive } from '../../client/transport/retry.ts';
import { isCompatible } from '../../cluster/first-start.ts';
import { normalUrls } from '../../cluster/member-changes.ts';
import { effective } from '../../config/start.ts';
import { splitUrl } from '../../config/url.ts';
import type { PeerMembers, PeerRequests, PeerVersions } from '../../peer/client.ts';
import type { Member } from '../../replica/apply/members.ts';
import type { Start } from '../../replica/bootstrap/bootstrap.ts';
import type { ReplicaStatus } from '../../replica/roles.ts';
import { type Callers, isLoopback, isOnOneMachine } from './callers.ts';
import { type Endpoint, isDenied, type JoinEndpoints, type MemberList } from './endpoints.ts';
import {
  CREDENTIALS_ADVICE,
  describe,
  inRounds,
  NotYet,
  otherCluster,
  PEER_TIMEOUT_MS,
  type RoundDeps,
  refusal,
  resultsWithin,
  textOf,
} from './rounds.ts';
import { isUnstartedSelf, listWithUnstartedSelf, sharesUrl } from './unstarted-member.ts';

/**
 * What this member found when it connected to a peer URL:
 *
 * - `self`: this process responded.
 * - `other`: another process responded.
 * - `nobody`: the host refused the connection.
 * - `nobody here`: the connection was refused, but the URL's host name resolves to this machine. On
 *   other machines, the name may lead to a running member.
 * - `unknown`: any other failure, such as a timeout. A host that is dead cannot be distinguished
 *   from one that is only cut off by the network.
 */
export type Occupant = 'self' | 'other' | 'nobody' | 'nobody here' | 'unknown';

/**
 * The cluster ID and member ID that were read from a member's damaged data directory. A field is
 * `null` if it could not be read.
 */
export interface OldIdentity {
  readonly clusterId: ClusterId | null;
  readonly memberId: MemberId | null;
  /** Whether the data is only out of date, so that the member can use it under another leader. */
  readonly isRolledBack?: boolean;
}

interface MembershipChangesDeps extends RoundDeps {
  readonly endpoints: JoinEndpoints;
  readonly callers: Callers;
  readonly peers: PeerRequests;
  readonly resolve: (host: string) => Promise<string>;
  readonly probe: (peerUrl: string) => Promise<Occupant>;
}

/**
 * Records on disk that this member is about to remove its old ID from the cluster, so that it can
 * continue after a crash. `begin` writes the record before the removal is requested, and `withdraw`
 * undoes that if the cluster has definitely refused the removal.
 */
interface RemovalRecord {
  /**
   * Whether an earlier attempt has already recorded on disk that it is removing this member's old
   * ID, and so may have removed it. If this is false and the cluster does not list the ID, an
   * operator must have removed the member.
   */
  readonly isBegun: boolean;
  begin(clusterId: ClusterId, memberId: MemberId): Promise<void>;
  withdraw(): Promise<void>;
}

const APPLY_POLL_MS = 5;
/**
 * After the first endpoint has returned its member list, how long to wait for the lists of the
 * other endpoints. They are compared to detect an `--ext-join` that names several clusters.
 */
const OTHER_LISTS_MS = 1000;
const CLIENT_PROBE_MS = 2000;
/**
 * Before this member takes the place of a member that is down, it tests whether the voters can
 * reach this process. This is how long it waits before it repeats a failed test. The pause is long
 * because each failed test costs two membership changes: one to add this member's peer URLs to the
 * member that is down, and one to take them out again.
 */
const UNREACHED_PAUSE_MS = 20_000;

/** No member has this ID. */
const NOBODY = 0n as MemberId;

const NO_QUORUM_ADVICE =
  'this member can join only if the others have a quorum. Start the members that are down. ' +
  'If half of the voters or more are lost, such as one of two, start a survivor with ' +
  '--force-new-cluster. If all are lost, restore a backup. To create a new, empty cluster, stop ' +
  'all members, empty their data directories, and start them with --ext-join-may-found. ' +
  'An error about the server preface means that the endpoint is a peer URL, or is itself joining';

/**
 * Makes the membership changes by which this member joins its cluster or replaces its old ID. The
 * methods reject with a `BootstrapError` if the obstacle is one that retrying cannot overcome.
 */
export class MembershipChanges {
  readonly #deps: MembershipChangesDeps;
  readonly #peerUrls: readonly string[];
  /**
   * The existing member whose place this one wants to take, and the time since which that member's
   * peer URLs have refused every connection. It is `null` if they do not refuse. The time
   * distinguishes a member that stays down from one that is only restarting.
   */
  #refusing: { readonly id: MemberId; readonly sinceMs: number } | null = null;
  /**
   * To test whether the voters can reach this process, this member temporarily adds its own peer
   * URLs to those of the member whose place it wants to take. This is the ID of that member. It is
   * kept so that the URLs can be taken out again if that member is not removed after all.
   */
  #lentTo: MemberId | null = null;
  #unreached: { readonly error: unknown; readonly untilMs: number } | null = null;

  constructor(deps: MembershipChangesDeps) {
    this.#deps = deps;
    this.#peerUrls = normalUrls(deps.config.initialAdvertisePeerUrls);
  }

  /**
   * Removes this member's old ID, to which its damaged data belongs, from the cluster. Retries
   * until that has succeeded, and returns the cluster's ID.
   */
  retire(old: OldIdentity, record: RemovalRecord): Promise<ClusterId> {
    let mayBeRemoved = record.isBegun;
    let { clusterId, memberId } = old;
    return inRounds(this.#deps, async () => {
      const list = await this.#list(clusterId).catch((error: unknown) => {
        if (!old.isRolledBack || mayBeRemoved || !(error instanceof NotYet)) throw error;
        // The quorum may need this member, as when several machines were reverted together.
        throw refusal(`${error.message}, so start this member again with the data that it has`);
      });
      await this.#takeUrlsBack(list);
      const member =
        memberId === null
          ? this.#predecessor(list)
          : list.members.find(({ id }) => id === memberId);
      if (member === undefined) {
        if (mayBeRemoved) return list.clusterId;
        throw refusal(
          `cluster ${hexId(list.clusterId)} does not have the member that this data belongs to, ` +
            'so it was removed or is of another cluster. To join anyway, move the data directory away',
        );
      }
      await this.#checkJoinable(list, member);
      await this.#checkReachedAs(list, member);
      clusterId = list.clusterId;
      memberId = member.id;
      await record.begin(clusterId, memberId);
      try {
        await this.#remove(list, member);
      } catch (error) {
        mayBeRemoved ||= !(error instanceof ClientError) || isInconclusive(error);
        if (!mayBeRemoved) await record.withdraw();
        throw error;
      }
      return clusterId;
    });
  }

  /**
   * Makes one attempt to get a member ID in the cluster, and returns how to start with that ID. If
   * an operator has already run `member add` for this member's peer URL, this member takes the ID
   * of that unstarted member. Otherwise it adds itself as a learner, after removing any existing
   * member that has its name or one of its peer URLs.
   *
   * `expected`, unless it is `null`, is the ID of the only cluster that this member may join.
   * `begin` is called before the first membership change. It records on disk that the join has
   * begun, so that the member is promoted even if it restarts in between.
   */
  async join(expected: ClusterId | null, begin: (id: ClusterId) => Promise<void>): Promise<Start> {
    const { config, log, endpoints } = this.#deps;
    const list = await this.#list(expected, async (urls, signal) => {
      const { clusterId, members } = await listWithUnstartedSelf(this.#deps, urls, signal);
      return { clusterId, members, endpoint: null };
    });
    if (list.endpoint !== null) await this.#takeUrlsBack(list);
    const { clusterId } = list;
    const old = this.#predecessor(list);
    await this.#checkJoinable(list, old);
    if (old !== undefined && isUnstartedSelf(config, old)) {
      // Decide whether this member stays a learner instead of promoting itself. In etcd's
      // procedure, an operator runs `member add --learner`, starts the member with
      // `--initial-cluster-state=existing`, and promotes it by hand later. That procedure is
      // respected only if `--ext-join-may-found` is set. With `--ext-join` alone, the member always
      // becomes a voter, whatever `--initial-cluster-state` says.
      const staysLearner =
        config.extJoinMayFound &&
        old.isLearner &&
        expected === null &&
        config.initialClusterState === 'existing';
      if (!staysLearner) await begin(clusterId);
      log[staysLearner ? 'warn' : 'info'](
        'joining with the ID that was added for this member; catching up',
        {
          ...idFields(clusterId, old),
          advice: staysLearner
            ? `to make it a voter, run: etcdctl member promote ${hexId(old.id)}`
            : undefined,
        },
      );
      return startAs(old, list);
    }
    assert(list.endpoint !== null, 'a list without a quorum has a seat');
    if (old !== undefined) await this.#checkReachedAs(list, old);
    await begin(clusterId);
    if (old !== undefined) await this.#remove(list, old);
    // Check this member's own `--max-learners` first. The leader may have a higher limit and accept
    // the new learner, but this member could then refuse the log entry that adds it.
    const learners = list.members.filter((member) => member.isLearner && member !== old);
    if (learners.length >= config.maxLearners) {
      throw new NotYet('the cluster has as many learners as --max-learners allows', {
        learners: learners.map(describe),
        advice: 'this member continues once one of them is promoted or removed',
      });
    }
    const { member, members } = await endpoints.addLearner(list.endpoint, this.#peerUrls);
    log.info('added this member as a learner; catching up', idFields(clusterId, member));
    return startAs(member, { clusterId, members });
  }

  /**
   * Resolves once a majority of the voters have dialed this learner's peer URL, which shows that
   * they can reach it.
   *
   * Safety: a voter that its peers cannot reach could cost the cluster its quorum, so the learner
   * must not be promoted before this has resolved. Until then, it does not ask for its promotion.
   * It also does not publish its name, without which `--ext-auto-promote-learners` ignores it.
   */
  async whenReached(replica: ReplicaStatus): Promise<void> {
    const { clock, callers } = this.#deps;
    const { clusterId, memberId, stopping } = replica;
    const own = (): Member | null => replica.view().members.get(memberId);
    while (own() === null && !stopping.aborted) await pause(clock, APPLY_POLL_MS, stopping);
    await inRounds({ ...this.#deps, signal: stopping }, async () => {
      const member = own();
      const members = replica.view().members.list();
      if (member?.isLearner !== true) return;
      // A voter's request to open a Raft stream to this process shows that the voter can reach it.
      // Count such requests however old they are. Raft is running now and serves those streams, and
      // a peer that has an open stream does not dial again.
      await callers.expect({ clusterId, members }, member, Number.POSITIVE_INFINITY);
    });
  }

  /**
   * Asks the cluster to promote this learner, which has caught up, and retries until that succeeds.
   * Resolves once this member has applied the entry that makes it a voter.
   */
  async promote(replica: ReplicaStatus): Promise<void> {
    const { clock, log, endpoints } = this.#deps;
    const { memberId, stopping } = replica;
    const isLearner = (): boolean => replica.view().members.get(memberId)?.isLearner !== false;
    let failures = 0;
    const round = async (): Promise<void> => {
      if (!isLearner()) return;
      // Try the leader's client URLs first. If the etcd user is identified by the client
      // certificate, only the leader accepts the promotion, because a follower cannot pass that
      // user on when it forwards the request.
      const leader = replica.lead === null ? null : replica.view().members.get(replica.lead);
      const urls = [...new Set([...this.#clientUrlsOf(leader), ...(await endpoints.others())])];
      const all = await endpoints.all(urls);
      const endpoint = all[failures % all.length];
      if (endpoint === undefined) throw new NotYet('no leader is known');
      try {
        await endpoints.promote(endpoint, memberId, stopping);
      } catch (error) {
        if (stopping.aborted) throw errors.stopped;
        if (!(error instanceof ClientError && error.is(errors.memberNotLearner))) {
          if (!(error instanceof ClientError && error.is(errors.learnerNotReady))) failures++;
          // Unusable or refused credentials are not fatal at this point, because the member already
          // has data and can keep running as a learner. Closing the connections makes the next
          // attempt read the credential files again, so the operator can correct them meanwhile.
          const needsFiles = !(error instanceof ClientError) || isDenied(error);
          if (needsFiles) endpoints.close();
          throw new NotYet(`the promotion failed: ${textOf(error)}`, {
            endpoint: endpoint.url,
            advice: needsFiles ? CREDENTIALS_ADVICE : undefined,
          });
        }
      }
      while (isLearner() && !stopping.aborted) await pause(clock, APPLY_POLL_MS, stopping);
      if (isLearner()) throw errors.stopped;
    };
    await inRounds({ ...this.#deps, signal: stopping }, round);
    log.info('joined the cluster as a voting member', { 'local-member-id': hexId(memberId) });
  }

  /**
   * Returns the client URLs of `member` to which this member may connect. URLs that this member
   * advertises itself are left out. A URL without TLS is included only if `--ext-join` also has an
   * `http` or `unix` URL, or lists that URL's address without a scheme. Otherwise the credentials
   * would be sent unencrypted although the operator has configured TLS.
   */
  #clientUrlsOf(member: Member | null): readonly string[] {
    const { extJoin, advertiseClientUrls } = this.#deps.config;
    const allowsPlain = extJoin.some((url) => /^(http|unix):/.test(url));
    return (member?.clientUrls ?? [])
      .filter((url) => !advertiseClientUrls.includes(url))
      .filter(
        (url) => allowsPlain || splitUrl(url).secure || extJoin.includes(splitUrl(url).address),
      );
  }

  /**
   * Asks all `--ext-join` endpoints at once for a linearizable member list, and returns the first
   * one that belongs to the `expected` cluster. If `expected` is `null`, any cluster is accepted,
   * but the endpoints that respond must all be in the same one. `otherwise` is an additional source
   * of a member list, which is asked at the same time and whose failure is ignored.
   */
  async #list<T extends PeerMembers = never>(
    expected: ClusterId | null,
    otherwise?: (urls: readonly string[], signal: AbortSignal) => Promise<T>,
  ): Promise<MemberList | T> {
    const { endpoints, signal } = this.#deps;
    const urls = await endpoints.others();
    if (urls.length === 0) {
      throw refusal(
        '--ext-join names only this member, so there is no cluster to join. Name the other ' +
          'members. If there are none, set --ext-join-may-found, and use the same host in ' +
          "--ext-join as in this member's peer URL",
      );
    }
    const ended = new AbortController();
    const either = AbortSignal.any([signal, ended.signal]);
    const checked = <L extends PeerMembers>(source: string, list: L) => {
      if (expected === null || list.clusterId === expected) return { source, list };
      throw refusal(otherCluster(source, list.clusterId, expected));
    };
    const ask = async (endpoint: Endpoint) =>
      checked(endpoint.url, await endpoints.list(endpoint, either));
    const requests = urls.map((url) => endpoints.any(url, ask));
    const more = otherwise?.(urls, either).then((list) => checked('another member', list));
    try {
      const first = await Promise.any([...requests, ...(more === undefined ? [] : [more])]);
      if (expected !== null) return first.list;
      const lists = await resultsWithin(this.#deps, OTHER_LISTS_MS, () => requests);
      const other = lists.find(({ list }) => list.clusterId !== first.list.clusterId);
      if (other === undefined) return (lists[0] ?? first).list;
      throw refusal(
        `${first.source} and ${other.source} are in different clusters. Correct --ext-join`,
      );
    } catch (error) {
      if (!(error instanceof AggregateError)) throw error;
      const failures: readonly AggregateError[] = error.errors.slice(0, urls.length);
      const final = failures
        .flatMap((one): unknown[] => one.errors)
        .find((one) => !(one instanceof ClientError) || isDenied(one));
      if (final !== undefined) throw final;
      this.#refusing = null;
      throw new NotYet('no endpoint responds with a quorum', {
        errors: failures.map((one, at) => `${urls[at]}: ${textOf(one)}`),
        advice: NO_QUORUM_ADVICE,
      });
    } finally {
      ended.abort();
    }
  }

  /**
   * Returns the member of the cluster that has this member's name or one of its peer URLs, and
   * whose place this member would therefore take. Throws if there are several.
   */
  #predecessor({ members }: PeerMembers): Member | undefined {
    const { config } = this.#deps;
    const found = members.filter(
      (member) => member.name === config.name || sharesUrl(config, member),
    );
    if (found.length <= 1) return found[0];
    throw refusal(
      `several members have this member's name or peer URL: ${found.map(describe).join(' and ')}. ` +
        'Choose another --name, or remove those that are gone',
    );
  }

  /**
   * Throws unless this member could join the cluster, in place of the member `old` if there is one.
   * It runs before any membership change, so that no member is removed or added for a join that
   * would then fail.
   */
  async #checkJoinable(list: PeerMembers, old: Member | undefined): Promise<void> {
    if (old !== undefined) await this.#checkGone(list, old);
    const others = list.members.filter((member) => member !== old);
    if (this.#peerUrls.every(isLoopback) && !others.some((one) => one.peerUrls.some(isLoopback))) {
      throw refusal(
        `the other members cannot reach ${this.#peerUrls.join()}. Set --initial-advertise-peer-urls`,
      );
    }
    await this.#checkOwnUrls();
    await this.#checkVersions(list.members, old?.id ?? NOBODY);
  }

  async #checkVersions(members: readonly Member[], self: MemberId): Promise<void> {
    const deps = { ...this.#deps, requestTimeoutMs: PEER_TIMEOUT_MS };
    const refuseOld = ({ server, cluster }: PeerVersions): void => {
      // A cluster version of 3.0 is not refused. Every new cluster has that version, whatever its
      // members run, until all of them have reported their server versions once.
      const old = /^3\.[0-3]\./.test(server) ? server : /^3\.[1-3]\./.test(cluster) && cluster;
      if (old) throw refusal(`etcd ${old} has no learners. Upgrade all members to 3.4 or later`);
    };
    if (await isCompatible(deps, members, self, refuseOld)) return;
    throw new NotYet('no member responds on its peer URL with a supported cluster version', {
      advice: 'check the peer certificates and the firewall; the preceding lines have the errors',
    });
  }

  /**
   * Checks that one of this member's advertised peer URLs leads to this process. A member that its
   * peers cannot dial cannot receive a snapshot, so it would never catch up and would remain a
   * learner.
   */
  async #checkOwnUrls(): Promise<void> {
    const found = await Promise.all(this.#peerUrls.map(this.#deps.probe));
    if (found.includes('self')) return;
    const fields = {
      'peer-urls': this.#peerUrls,
      advice: 'check --initial-advertise-peer-urls and --listen-peer-urls',
    };
    if (!found.includes('unknown')) {
      throw new NotYet('the advertised peer URL does not lead to this member', fields);
    }
    // The result is inconclusive, as after a timeout, so only warn. Behind NAT, a host may be
    // unable to connect to its own public address even though other hosts can.
    this.#deps.log.warn('this member cannot reach its own peer URL; joining anyway', fields);
  }

  /**
   * Whether `member` responds on one of its client URLs, which proves that it is running. Probing
   * its peer URLs is not enough: a member whose advertised peer URL is wrong can still be serving,
   * because it dials its peers itself.
   */
  async #servesClients(member: Member): Promise<boolean> {
    const { endpoints } = this.#deps;
    const all = await endpoints.all(this.#clientUrlsOf(member));
    const found = await resultsWithin(this.#deps, CLIENT_PROBE_MS, (signal) =>
      all.map((endpoint) => endpoints.identity(endpoint, signal)),
    );
    return found.some(({ memberId }) => memberId === member.id);
  }

  /**
   * Safety: throws unless there is evidence that `old`, the member that this one would remove in
   * order to take its place, is not running. Otherwise a cloned machine, which has the same name as
   * its original, could remove a healthy member.
   */
  async #checkGone(list: PeerMembers, old: Member): Promise<void> {
    const { config, clock, probe, callers } = this.#deps;
    const found = await Promise.all(old.peerUrls.map(probe));
    const before = this.#refusing;
    this.#refusing = null;
    if (found.includes('other') || (await this.#servesClients(old))) {
      throw refusal(
        `member ${describe(old)} is running. If this machine is a copy of it, start it with an ` +
          'empty data directory, and its own --name and --initial-advertise-peer-urls',
      );
    }
    // The old member's peer URL is this member's own, or leads to this process. That does not prove
    // that the old member is gone: on a cloned machine, the original's host name resolves to the
    // clone, while the peers still reach the original. So wait until most voters dial this process
    // to open a Raft stream to the old member's ID. A voter dials a member only while it has no
    // stream from it, so those requests show that the voters are not connected to the old member
    // anywhere else.
    if (found.includes('self') || sharesUrl(config, old)) return callers.expect(list, old);
    if (found.some((occupant) => occupant !== 'nobody')) {
      throw new NotYet(`member ${describe(old)} does not respond, and may only be cut off`, {
        advice: `if it is gone for good, run: etcdctl member remove ${hexId(old.id)}`,
      });
    }
    // All the old member's peer URLs refuse connections. A member that is being restarted does that
    // too, but only briefly, so require the refusals to last for a whole request timeout.
    const nowMs = clock.monotonic();
    this.#refusing = before?.id === old.id ? before : { id: old.id, sinceMs: nowMs };
    if (nowMs - this.#refusing.sinceMs >= effective(config).requestTimeoutMs) return;
    throw new NotYet(`member ${describe(old)} is down; checking that it stays down`);
  }

  /**
   * Safety: a further check before `old` is removed, for the case that the only evidence against it
   * is that its peer URLs refuse connections. Those refusals may come from a firewall while `old`
   * is running. They also do not show that the voters can reach this member at its own, different
   * URL.
   *
   * To test both, this adds this member's peer URLs to those of `old`, and throws unless the voters
   * then dial this process. They do so only if they can reach it and have no connection to `old`.
   * Adding this member as a learner could not serve as the test, because the strict reconfiguration
   * check may refuse to add a member while `old` is down.
   */
  async #checkReachedAs(list: MemberList, old: Member): Promise<void> {
    const { config, clock, signal, endpoints, callers } = this.#deps;
    if (this.#refusing?.id !== old.id || isOnOneMachine(list.members)) return;
    if (this.#unreached && clock.monotonic() < this.#unreached.untilMs) throw this.#unreached.error;
    const expectCalls = () => callers.expect(list, { ...old, peerUrls: this.#peerUrls });
    this.#lentTo = old.id;
    await endpoints.setPeerUrls(list.endpoint, old.id, [...old.peerUrls, ...this.#peerUrls]);
    try {
      await expectCalls();
      // The voters dial this process because they have no connection to `old`, but that is also the
      // case while `old` is merely being restarted. So wait for a request timeout, and check that
      // they are still dialing.
      await pause(clock, effective(config).requestTimeoutMs, signal);
      await expectCalls();
    } catch (error) {
      this.#unreached = { error, untilMs: clock.monotonic() + UNREACHED_PAUSE_MS };
      throw error;
    }
  }

  /**
   * An earlier attempt to join may have added this member's peer URLs to another member, to test
   * whether the voters can reach this process. If that member is still in the cluster, this takes
   * the URLs out again, and then throws to end the current attempt, whose member list is now
   * outdated. Otherwise it does nothing.
   */
  async #takeUrlsBack({ endpoint, members }: MemberList): Promise<void> {
    const old = members.find((one) => one.id === this.#lentTo && sharesUrl(this.#deps.config, one));
    const urls = old?.peerUrls.filter((url) => !this.#peerUrls.includes(url)) ?? [];
    if (old === undefined || urls.length === 0) return;
    await this.#deps.endpoints.setPeerUrls(endpoint, old.id, urls);
    throw this.#unreached?.error ?? new NotYet(`member ${describe(old)} could not be removed`);
  }

  async #remove({ endpoint, clusterId }: MemberList, old: Member): Promise<void> {
    await this.#deps.endpoints.remove(endpoint, old.id);
    this.#deps.log.warn("removed this member's old ID from the cluster", {
      'cluster-id': hexId(clusterId),
      'old-member-id': hexId(old.id),
    });
  }
}

function startAs({ id: memberId }: Member, { clusterId, members }: PeerMembers): Start {
  const remotes = members.map(({ id, peerUrls }) => ({ id, peerUrls }));
  return { kind: 'existing', clusterId, memberId, remotes };
}

function idFields(clusterId: ClusterId, { id }: Member) {
  return { 'cluster-id': hexId(clusterId), 'local-member-id': hexId(id) };
}
