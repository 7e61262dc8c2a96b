/**
 * The membership changes of `--ext-join`: removing the member's old ID, adding it as a learner and
 * promoting it. Each round reads the member list again and takes the step that the list calls for,
 * so a lost response or a restart needs no special handling.
 *
 * Safety: an empty member never takes over an ID that has started. Whatever was acknowledged or voted
 * under that ID may be lost. Before it removes a member, takes the ID of an unstarted member or has
 * itself promoted, it must see the voters dial this process.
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
import type { Replica } from '../../replica/replica.ts';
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
 * Who listens at a peer URL. `nobody` means that its host refused the connection, and `nobody here`
 * that its host name led to this machine, which did. After a timeout it is `unknown`, since a dead
 * host cannot be told from one that is cut off.
 */
export type Occupant = 'self' | 'other' | 'nobody' | 'nobody here' | 'unknown';

/** What damaged data says about its member. A field is `null` if it cannot be read. */
export interface OldIdentity {
  readonly clusterId: ClusterId | null;
  readonly memberId: MemberId | null;
}

interface MembershipChangesDeps extends RoundDeps {
  readonly endpoints: JoinEndpoints;
  readonly callers: Callers;
  readonly peers: PeerRequests;
  readonly resolve: (host: string) => Promise<string>;
  readonly probe: (peerUrl: string) => Promise<Occupant>;
}

/** Makes the intention to remove an ID durable, and withdraws it if the cluster refuses. */
interface RemovalRecord {
  /** Whether an earlier attempt may have removed the ID. If not, an operator has. */
  readonly isBegun: boolean;
  begin(clusterId: ClusterId, memberId: MemberId): Promise<void>;
  withdraw(): Promise<void>;
}

const APPLY_POLL_MS = 5;
/** After the first endpoint, the others get this long to show that they are in another cluster. */
const OTHER_LISTS_MS = 1000;
const CLIENT_PROBE_MS = 2000;
/** Each attempt to be reached in place of another member costs two membership changes. */
const UNREACHED_PAUSE_MS = 20_000;

/** No member has this ID. */
const NOBODY = 0n as MemberId;

const NO_QUORUM_ADVICE =
  'this member changes nothing without a quorum of the others. Start the members that are down. ' +
  'To found a cluster, stop and empty all members, and start them with --ext-join-may-found. ' +
  'If half of the ' +
  'voters are lost, as one of two is, start a survivor with --force-new-cluster; if all are, ' +
  'restore a backup. An endpoint that sends no server preface is a peer URL, or is itself joining';

/** The methods reject with a `BootstrapError` if waiting cannot help. */
export class MembershipChanges {
  readonly #deps: MembershipChangesDeps;
  readonly #peerUrls: readonly string[];
  /** The member whose peer URLs have refused every connection since `sinceMs`. */
  #refusing: { readonly id: MemberId; readonly sinceMs: number } | null = null;
  /** The member to which this one has added its own peer URLs. */
  #lentTo: MemberId | null = null;
  #unreached: { readonly error: unknown; readonly untilMs: number } | null = null;

  constructor(deps: MembershipChangesDeps) {
    this.#deps = deps;
    this.#peerUrls = normalUrls(deps.config.initialAdvertisePeerUrls);
  }

  /** Removes the member to which damaged data belongs. Returns the ID of its cluster. */
  retire(old: OldIdentity, record: RemovalRecord): Promise<ClusterId> {
    let mayBeRemoved = record.isBegun;
    let { clusterId, memberId } = old;
    return inRounds(this.#deps, async () => {
      const list = await this.#list(clusterId);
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
      [clusterId, memberId] = [list.clusterId, member.id];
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
   * One round, in which this member takes the ID of the unstarted member that was added for it. If
   * there is none, it adds a learner, in place of any member that has its name or a peer URL of it.
   * `expected` is the only cluster that it may join, if any. `begin` records that it is to be
   * promoted, and precedes the first change.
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
      // An operator who follows etcd's procedure sets `existing`, and promotes the learner later.
      // With `--ext-join` alone, a member ends as a voter whatever its state.
      const staysLearner =
        config.extJoinMayFound &&
        old.isLearner &&
        expected === null &&
        config.initialClusterState === 'existing';
      if (!staysLearner) await begin(clusterId);
      log[staysLearner ? 'warn' : 'info'](
        'took the seat that was added for this member; catching up',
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
    // The leader may allow more learners, but this member would then refuse its own addition.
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
   * Resolves once most voters have dialed this learner. Safety: it publishes its name only then, and
   * neither `promote` nor a leader with `--ext-auto-promote-learners` promotes it before that.
   */
  async whenReached(replica: Replica): Promise<void> {
    const { clock, callers } = this.#deps;
    const { clusterId, memberId, stopping } = replica;
    const own = (): Member | null => replica.view().members.get(memberId);
    while (own() === null && !stopping.aborted) await pause(clock, APPLY_POLL_MS, stopping);
    await inRounds({ ...this.#deps, signal: stopping }, async () => {
      const [member, members] = [own(), replica.view().members.list()];
      if (member?.isLearner !== true) return;
      // A peer that has got its stream does not call again.
      await callers.expect({ clusterId, members }, member, Number.POSITIVE_INFINITY);
    });
  }

  /** Resolves once the member, which has caught up, has applied its own promotion. */
  async promote(replica: Replica): Promise<void> {
    const { clock, log, endpoints } = this.#deps;
    const { memberId, stopping } = replica;
    const isLearner = (): boolean => replica.view().members.get(memberId)?.isLearner !== false;
    let failures = 0;
    const round = async (): Promise<void> => {
      if (!isLearner()) return;
      // Only the leader accepts a certificate's user, which a follower cannot forward.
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
          // The member has data and keeps running, so the operator can correct the files meanwhile.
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

  /** Leaves out URLs that would carry the credentials without the TLS that the operator chose. */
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
   * Asks all endpoints at once, and returns the first list that is of the `expected` cluster.
   * `otherwise` is another source, whose failure is ignored.
   */
  async #list<T extends PeerMembers = never>(
    expected: ClusterId | null,
    otherwise?: (urls: readonly string[], signal: AbortSignal) => Promise<T>,
  ): Promise<MemberList | T> {
    const { endpoints, signal } = this.#deps;
    const urls = await endpoints.others();
    if (urls.length === 0) {
      throw refusal(
        '--ext-join names only this member, and never founds a cluster. Name the other members ' +
          'or, if there are none, set --ext-join-may-found and use the host of the peer URL',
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
    const more = otherwise?.(urls, either).then((list) => checked("this member's seat", list));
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

  /** The member that has this member's name or one of its peer URLs. */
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

  /** Throws unless this member can take the place of `old`, so that no change is made in vain. */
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
      // Any cluster has the version 3.0 until all its members have responded once.
      const old = /^3\.[0-3]\./.test(server) ? server : /^3\.[1-3]\./.test(cluster) && cluster;
      if (old) throw refusal(`etcd ${old} has no learners. Upgrade all members to 3.4 or later`);
    };
    if (await isCompatible(deps, members, self, refuseOld)) return;
    throw new NotYet('no member responds on its peer URL with a supported cluster version', {
      advice: 'check the peer certificates and the firewall; the preceding lines have the errors',
    });
  }

  /** A member that its peers cannot dial gets no snapshot, and would remain a learner. */
  async #checkOwnUrls(): Promise<void> {
    const found = await Promise.all(this.#peerUrls.map(this.#deps.probe));
    if (found.includes('self')) return;
    const fields = {
      'peer-urls': this.#peerUrls,
      advice: 'check --initial-advertise-peer-urls and --listen-peer-urls',
    };
    if (!found.includes('unknown')) throw new NotYet('its peer URL does not lead to it', fields);
    // Behind NAT, a host may be unable to reach an address of its own that others can reach.
    this.#deps.log.warn('this member cannot reach its own peer URL; joining anyway', fields);
  }

  /** A member with a wrong peer URL still works, since it dials its peers itself. */
  async #servesClients(member: Member): Promise<boolean> {
    const { endpoints } = this.#deps;
    const all = await endpoints.all(this.#clientUrlsOf(member));
    const found = await resultsWithin(this.#deps, CLIENT_PROBE_MS, (signal) =>
      all.map((endpoint) => endpoints.identity(endpoint, signal)),
    );
    return found.some(({ memberId }) => memberId === member.id);
  }

  /** Safety: throws unless there is evidence that `old` is not running. */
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
    // On a copy of a machine, the original's name leads to the copy. Only the peers can tell.
    if (found.includes('self') || sharesUrl(config, old)) return callers.expect(list, old);
    if (found.some((occupant) => occupant !== 'nobody')) {
      throw new NotYet(`member ${describe(old)} does not respond, and may only be cut off`, {
        advice: `if it is gone for good, run: etcdctl member remove ${hexId(old.id)}`,
      });
    }
    // A member that is being restarted refuses connections too, but only briefly.
    const nowMs = clock.monotonic();
    this.#refusing = before?.id === old.id ? before : { id: old.id, sinceMs: nowMs };
    if (nowMs - this.#refusing.sinceMs >= effective(config).requestTimeoutMs) return;
    throw new NotYet(`member ${describe(old)} is down; checking that it stays down`);
  }

  /**
   * Safety: a refusal may come from a firewall, and says nothing about this member's own URL. So
   * `old` gets that URL too, which the voters dial only if they have no connection to `old` either.
   * A learner could not show it, since the strict reconfiguration check adds none while `old` is down.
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
      // They also call while `old` is only being restarted.
      await pause(clock, effective(config).requestTimeoutMs, signal);
      await expectCalls();
    } catch (error) {
      this.#unreached = { error, untilMs: clock.monotonic() + UNREACHED_PAUSE_MS };
      throw error;
    }
  }

  /** Undoes the change of an earlier round, which has not removed that member. */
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
