/**
 * The membership changes of `--ext-join`: removing the member's old ID, adding it as a learner and
 * promoting it. Each round reads the member list again and takes the step that the list calls for,
 * so a lost response or a restart needs no special handling.
 *
 * Safety: an empty member never takes over an existing ID, not even that of a learner. Whatever was
 * acknowledged or voted under that ID may be lost.
 */

import { errorMessage, errors } from '../base/errors.ts';
import { type Clock, pause } from '../base/ports.ts';
import { type ClusterId, hexId, type MemberId } from '../base/types.ts';
import { ClientError } from '../client/errors.ts';
import { isInconclusive } from '../client/retry.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { splitUrl } from '../config/url.ts';
import type { Log, LogFields } from '../log/log.ts';
import { BootstrapError, type Start } from '../replica/bootstrap.ts';
import type { Member } from '../replica/members.ts';
import type { Replica } from '../replica/replica.ts';
import { isDenied, type JoinEndpoints, type MemberList } from './join-endpoints.ts';
import { normalUrls } from './member-changes.ts';

/**
 * Who listens at a peer URL. `nobody` means that its host refused the connection. After a timeout
 * it is `unknown`, since a dead host cannot be told from one that is cut off.
 */
export type Occupant = 'self' | 'other' | 'nobody' | 'unknown';

/** What damaged data says about its member. A field is `null` if it cannot be read. */
export interface OldIdentity {
  readonly clusterId: ClusterId | null;
  readonly memberId: MemberId | null;
}

interface AdmissionDeps {
  readonly config: Settings;
  readonly clock: Pick<Clock, 'every' | 'monotonic'>;
  readonly log: Log;
  readonly signal: AbortSignal;
  readonly endpoints: JoinEndpoints;
  readonly probe: (peerUrl: string) => Promise<Occupant>;
  /** Whether one of `members` responds on its peer URL, with a version that this one supports. */
  readonly isCompatible: (members: readonly Member[]) => Promise<boolean>;
}

/** Makes the intention to remove an ID durable, and withdraws it if the cluster refuses. */
interface RemovalRecord {
  /** Whether an earlier attempt may have removed the ID. If not, an operator has. */
  readonly isBegun: boolean;
  begin(clusterId: ClusterId, memberId: MemberId): Promise<void>;
  withdraw(): Promise<void>;
}

type Learner = Pick<Replica, 'memberId' | 'lead' | 'stopping'> & {
  view(): { readonly members: { get(id: MemberId): Member | null } };
};

/** Ends a round that cannot take its step yet. */
class NotYet extends Error {
  readonly fields: LogFields;

  constructor(reason: string, fields: LogFields = {}) {
    super(reason);
    this.fields = fields;
  }
}

/** The pause between rounds doubles from the first of these to the second. */
const RETRY_MS_MIN = 25;
const RETRY_MS_MAX = 1000;
const REMINDER_MS = 30_000;
const APPLY_POLL_MS = 5;
/** After the first endpoint, the others get this long to show that they are in another cluster. */
const OTHER_LISTS_MS = 1000;
const CLIENT_PROBE_MS = 2000;

const NO_QUORUM_ADVICE =
  'this member changes nothing without a quorum of the others, and never founds a cluster. ' +
  'Start the members that are down. To found a cluster, start without --ext-join. If half of the ' +
  'voters are lost, as one of two is, start a survivor with --force-new-cluster; if all are, ' +
  'restore a backup. An endpoint that sends no server preface is a peer URL, or is itself joining';
const CREDENTIALS_ADVICE =
  'changing the membership needs the root role: set --ext-join-user-file, or --ext-join-cert and ' +
  '--ext-join-key';

/** The methods wait until they succeed, and reject with a `BootstrapError` if waiting cannot help. */
export class Admission {
  readonly #deps: AdmissionDeps;
  readonly #peerUrls: readonly string[];
  /** The member whose peer URLs have refused every connection since `sinceMs`. */
  #refusing: { readonly id: MemberId; readonly sinceMs: number } | null = null;

  constructor(deps: AdmissionDeps) {
    this.#deps = deps;
    this.#peerUrls = normalUrls(deps.config.initialAdvertisePeerUrls);
  }

  /** Removes the member to which damaged data belongs. Returns the ID of its cluster. */
  retire(old: OldIdentity, record: RemovalRecord): Promise<ClusterId> {
    let mayBeRemoved = record.isBegun;
    let { clusterId, memberId } = old;
    return this.#inRounds(async () => {
      const list = await this.#list(clusterId);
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
   * Adds this member as a learner, in place of any member that has its name or a peer URL of it.
   * `expected` is the only cluster that it may join, if any. `onFound` precedes the first change.
   */
  admit(expected: ClusterId | null, onFound: (id: ClusterId) => Promise<void>): Promise<Start> {
    const { config, log, endpoints } = this.#deps;
    let pinned = expected;
    return this.#inRounds(async () => {
      const list = await this.#list(pinned);
      const { clusterId, endpoint } = list;
      const old = this.#predecessor(list);
      await this.#checkJoinable(list, old);
      pinned = clusterId;
      await onFound(clusterId);
      if (old !== undefined) await this.#remove(list, old);
      // The leader may allow more learners, but this member would then refuse its own addition.
      const learners = list.members.filter((member) => member.isLearner && member !== old);
      if (learners.length >= config.maxLearners) {
        throw new NotYet('the cluster has as many learners as --max-learners allows', {
          learners: learners.map(describe),
          advice: 'this member continues once one of them is promoted or removed',
        });
      }
      const { memberId, members } = await endpoints.addLearner(endpoint, this.#peerUrls);
      log.info('added this member as a learner; catching up', {
        'cluster-id': hexId(clusterId),
        'local-member-id': hexId(memberId),
      });
      const remotes = members.map(({ id, peerUrls }) => ({ id, peerUrls }));
      return { kind: 'existing', clusterId, memberId, remotes };
    });
  }

  /** Resolves once the member, which has caught up, has applied its own promotion. */
  async promote(replica: Learner): Promise<void> {
    const { clock, log, endpoints } = this.#deps;
    const { memberId, stopping } = replica;
    const isLearner = (): boolean => replica.view().members.get(memberId)?.isLearner !== false;
    let failures = 0;
    const round = async (): Promise<void> => {
      if (!isLearner()) return;
      // Only the leader accepts a certificate's user, which a follower cannot forward.
      const leader = replica.lead === null ? null : replica.view().members.get(replica.lead);
      const urls = [...new Set([...this.#clientUrlsOf(leader), ...this.#others])];
      const endpoint = urls[failures % urls.length];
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
            endpoint,
            advice: needsFiles ? CREDENTIALS_ADVICE : undefined,
          });
        }
      }
      while (isLearner() && !stopping.aborted) await pause(clock, APPLY_POLL_MS, stopping);
      if (isLearner()) throw errors.stopped;
    };
    await this.#inRounds(round, stopping);
    log.info('joined the cluster as a voting member', { 'local-member-id': hexId(memberId) });
  }

  /** The endpoints, without this member's own. */
  get #others(): readonly string[] {
    const { extJoin, advertiseClientUrls } = this.#deps.config;
    const own = advertiseClientUrls.flatMap((url) => [url, splitUrl(url).address]);
    return extJoin.filter((url) => !own.includes(url.replace(/\/$/, '')));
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

  /** The results of those `requests` that succeed within `ms`. */
  async #resultsWithin<T>(ms: number, requests: readonly Promise<T>[]): Promise<readonly T[]> {
    const results: T[] = [];
    const settled = new AbortController();
    const collecting = requests.map(async (request) => results.push(await request));
    void Promise.allSettled(collecting).then(() => settled.abort());
    await pause(this.#deps.clock, ms, settled.signal);
    return [...results];
  }

  async #inRounds<T>(round: () => Promise<T>, signal = this.#deps.signal): Promise<T> {
    const { clock, log } = this.#deps;
    let logged = { reason: '', atMs: 0 };
    for (let waitMs = RETRY_MS_MIN; ; waitMs = Math.min(2 * waitMs, RETRY_MS_MAX)) {
      if (signal.aborted) throw errors.stopped;
      try {
        return await round();
      } catch (error) {
        if (signal.aborted) throw errors.stopped;
        const { message: reason, fields } = obstacleOf(error);
        const nowMs = clock.monotonic();
        if (reason !== logged.reason || nowMs - logged.atMs >= REMINDER_MS) {
          logged = { reason, atMs: nowMs };
          log.warn('waiting to join the cluster', { reason, ...fields });
        }
      }
      await pause(clock, waitMs, signal);
    }
  }

  /** Asks all endpoints at once, and returns the first list that is of the `expected` cluster. */
  async #list(expected: ClusterId | null): Promise<MemberList> {
    const { endpoints, signal } = this.#deps;
    const urls = this.#others;
    if (urls.length === 0) {
      throw refusal(
        '--ext-join names only this member, and never founds a cluster. Name the other members, ' +
          'or start without it to found a cluster',
      );
    }
    const ended = new AbortController();
    const either = AbortSignal.any([signal, ended.signal]);
    const ask = async (url: string): Promise<MemberList> => {
      const list = await endpoints.list(url, either);
      if (expected === null || list.clusterId === expected) return list;
      throw refusal(
        `${url} is in cluster ${hexId(list.clusterId)}, but this data directory belongs to ` +
          `cluster ${hexId(expected)}. Correct --ext-join, or move the data directory away`,
      );
    };
    const requests = urls.map(ask);
    try {
      const first = await Promise.any(requests);
      if (expected !== null) return first;
      const lists = await this.#resultsWithin(OTHER_LISTS_MS, requests);
      const other = lists.find(({ clusterId }) => clusterId !== first.clusterId);
      if (other === undefined) return first;
      throw refusal(
        `${first.endpoint} and ${other.endpoint} are in different clusters. Correct --ext-join`,
      );
    } catch (error) {
      if (!(error instanceof AggregateError)) throw error;
      const failures: readonly unknown[] = error.errors;
      const final = failures.find((one) => !(one instanceof ClientError) || isDenied(one));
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
  #predecessor({ members }: MemberList): Member | undefined {
    const { name } = this.#deps.config;
    const found = members.filter((member) => member.name === name || this.#sharesUrl(member));
    if (found.length <= 1) return found[0];
    throw refusal(
      `several members have this member's name or peer URL: ${found.map(describe).join(' and ')}. ` +
        'Choose another --name, or remove those that are gone',
    );
  }

  #sharesUrl({ peerUrls }: Member): boolean {
    return peerUrls.some((url) => this.#peerUrls.includes(url));
  }

  /** Throws unless this member can take the place of `old`, so that no change is made in vain. */
  async #checkJoinable({ members }: MemberList, old: Member | undefined): Promise<void> {
    if (old !== undefined) await this.#checkGone(old);
    const others = members.filter((member) => member !== old);
    if (this.#peerUrls.every(isLoopback) && !others.some((one) => one.peerUrls.some(isLoopback))) {
      throw refusal(
        `the other members cannot reach ${this.#peerUrls.join()}. Set --initial-advertise-peer-urls`,
      );
    }
    await this.#checkOwnUrls();
    if (await this.#deps.isCompatible(others)) return;
    throw new NotYet('no member responds on its peer URL with a supported cluster version', {
      advice: 'check the peer certificates and the firewall; the preceding lines have the errors',
    });
  }

  /** A member that its peers cannot dial gets no snapshot, and would hold a learner's seat. */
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
    const { endpoints, signal } = this.#deps;
    const ended = new AbortController();
    const either = AbortSignal.any([signal, ended.signal]);
    const requests = this.#clientUrlsOf(member).map((url) => endpoints.memberAt(url, either));
    const ids = await this.#resultsWithin(CLIENT_PROBE_MS, requests);
    ended.abort();
    signal.throwIfAborted();
    return ids.includes(member.id);
  }

  /** Safety: throws unless there is evidence that `old` is not running. */
  async #checkGone(old: Member): Promise<void> {
    const { config, clock, probe } = this.#deps;
    const found = await Promise.all(old.peerUrls.map(probe));
    const before = this.#refusing;
    this.#refusing = null;
    if (found.includes('other') || (await this.#servesClients(old))) {
      throw refusal(
        `member ${describe(old)} is running. If this machine is a copy of it, start it with an ` +
          'empty data directory, and its own --name and --initial-advertise-peer-urls',
      );
    }
    // A learner without a name has never caught up. It is what an interrupted join leaves behind.
    if (found.includes('self') || (old.isLearner && old.name === '')) return;
    // If this member's own URL does not lead to it, it may be the copy of a machine that restarts.
    if (found.includes('unknown') || this.#sharesUrl(old)) {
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

  async #remove({ endpoint, clusterId }: MemberList, old: Member): Promise<void> {
    await this.#deps.endpoints.remove(endpoint, old.id);
    this.#deps.log.warn("removed this member's old ID from the cluster", {
      'cluster-id': hexId(clusterId),
      'old-member-id': hexId(old.id),
    });
  }
}

/** Returns why a round must be repeated. Throws if repeating it cannot help. */
function obstacleOf(error: unknown): NotYet {
  if (error instanceof NotYet) return error;
  if (!(error instanceof ClientError)) throw error;
  if (isDenied(error)) throw refusal(`${error.text}; ${CREDENTIALS_ADVICE}`);
  const advice = error.is(errors.unhealthy)
    ? 'the strict reconfiguration check needs the voters to have been connected for 5s; if this ' +
      'lasts, start or remove the members that are down'
    : undefined;
  return new NotYet(`${error.method} failed: ${error.text}`, { advice });
}

export function refusal(reason: string): BootstrapError {
  return new BootstrapError(`cannot join the cluster: ${reason}`);
}

function textOf(error: unknown): string {
  return error instanceof ClientError ? error.text : errorMessage(error);
}

function describe({ id, name, peerUrls }: Member): string {
  return `${hexId(id)} (${name || 'not started'}, ${peerUrls.join()})`;
}

function isLoopback(url: string): boolean {
  return /^https?:\/\/(localhost|127(\.\d+){3}|\[::1\]):/.test(url);
}
