/**
 * Implements `--ext-join-may-found`. Before they bootstrap a cluster, the members listed in
 * `--initial-cluster` (the initial members) confirm to each other that all of them are empty, which
 * means that they have no data. They also agree on a random bootstrap token, from which the new
 * cluster ID and member IDs are derived. Log messages call the initial members "founders", and
 * their bootstrap "founding".
 *
 * 1. An initial member stores a token on disk only while all other initial members report that they
 *    are empty and that they can reach this process. It stores the lowest token that any of them
 *    has, or a new random one if none has a token.
 * 2. The member creates its WAL once all initial members have stored the same token as it has, or
 *    once one of them is already running the cluster that is derived from that token.
 * 3. The member deletes its token before it takes part in Raft (`member/join/joiner.ts`).
 *
 * docs/decisions/0011-founding.md explains why this is safe.
 */

import type { Random } from '../../base/ports.ts';
import { type ClusterId, hexId } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import { bootstrapOf, initialClusterProblem, PeerUrls } from '../../cluster/first-start.ts';
import { effective } from '../../config/start.ts';
import { splitUrl } from '../../config/url.ts';
import type { PeerMembers, PeerRequests } from '../../peer/client.ts';
import type { BootstrapMember, NewCluster, Start } from '../../replica/bootstrap/bootstrap.ts';
import { bootstrapLog } from '../../replica/bootstrap/new-cluster.ts';
import { type Callers, isLoopback } from './callers.ts';
import { isDenied, type JoinEndpoints } from './endpoints.ts';
import { NotYet, type RoundDeps, refusal, resultsWithin, textOf } from './rounds.ts';
import { listAt } from './unstarted-member.ts';

/**
 * The status that an initial member serves as JSON on its peer port (`GET /ext/founding`) while it
 * has no data and is waiting to bootstrap the cluster. The other initial members poll it.
 */
interface Greeting {
  readonly name: string;
  /**
   * The member's `--initial-cluster-token` and `--initial-cluster` as one string, with the entries
   * sorted so that members can compare their settings as text.
   */
  readonly settings: string;
  /**
   * A random ID of the member's process. It distinguishes the member from a clone of its machine,
   * which has the same name and settings.
   */
  readonly process: string;
  /**
   * Each initial member has a random process ID, and reports it when it is polled. These are the
   * IDs that the sender of this status received when it last polled the other initial members. A
   * member that finds its own ID here knows that the sender's requests reach it, and not a clone of
   * its machine.
   */
  readonly reaches: readonly unknown[];
  readonly token: string | null;
}

/**
 * The result of polling another initial member's peer URLs. `greeting` is set if that member has no
 * data and is waiting to bootstrap a cluster with the same settings. Otherwise `problem` says what
 * was wrong, and `list` is that member's member list if it returned one.
 */
interface Finding {
  readonly name: string;
  readonly greeting?: Greeting;
  readonly list?: PeerMembers | undefined;
  readonly problem?: string;
}

interface AgreementDeps extends RoundDeps {
  readonly random: Random;
  readonly endpoints: JoinEndpoints;
  readonly callers: Callers;
  readonly peers: PeerRequests;
  readonly resolve: (host: string) => Promise<string>;
  readonly greetingAt: (peerUrl: string) => Promise<string>;
  /**
   * Writes the bootstrap token (the random value from which the new cluster's IDs are derived) to
   * the data directory, and resolves once it is synced to disk.
   */
  readonly store: (token: string) => Promise<void>;
}

export const BOOTSTRAP_TOKEN: RegExp = /^[\da-f]{1,16}$/;
const ENDPOINTS_MS = 1000;
/**
 * How many election timeouts a member of `--initial-cluster` that has no data waits before it
 * agrees to bootstrap a new cluster. If a cluster already exists, this gives its members time to
 * dial this member, which then joins that cluster instead.
 */
const LISTEN_ELECTIONS = 2;

export class BootstrapAgreement {
  readonly #deps: AgreementDeps;
  readonly #cluster: NewCluster;
  readonly #earliestMs: number;
  #own: Greeting;
  #logged = '';

  /**
   * `token` is the bootstrap token (the random value from which the new cluster's IDs are derived)
   * that an earlier start of this member stored on disk, or `null` if there is none.
   */
  constructor(deps: AgreementDeps, token: string | null) {
    const { config, clock, random } = deps;
    this.#deps = deps;
    this.#cluster = bootstrapOf(config);
    this.#earliestMs = clock.monotonic() + LISTEN_ELECTIONS * effective(config).electionTimeoutMs;
    const entries = this.#cluster.initialCluster.map((one) => `${one.name}=${one.peerUrls}`);
    const settings = `${config.initialClusterToken} ${entries.sort()}`;
    this.#own = { name: config.name, settings, process: hexId(random.u64()), reaches: [], token };
  }

  get greeting(): string {
    return JSON.stringify(this.#own);
  }

  /**
   * Makes one attempt to agree with the other members of `--initial-cluster` on bootstrapping a new
   * cluster. Once they all agree, returns the settings of the new cluster. Returns `null` if this
   * member must join an existing cluster instead. Throws `NotYet` if neither is certain yet, and
   * the caller then tries again.
   */
  async round(): Promise<Start | null> {
    const { config, callers, clock } = this.#deps;
    const others = this.#cluster.initialCluster.filter(({ name }) => name !== config.name);
    if (others.length === this.#cluster.initialCluster.length) {
      return this.#join('--initial-cluster does not list this member');
    }
    // Safety: by default, `--initial-cluster` lists only the member itself. If the operator has
    // left that default on several members, each would bootstrap a cluster of its own. So a sole
    // initial member bootstraps only if `--ext-join` names no other member either.
    if (others.length === 0 && !(await this.#namesOnlyItself())) {
      return this.#join('--initial-cluster lists only this member, but --ext-join names others');
    }
    const found = await Promise.all(others.map((one) => this.#ask(one)));
    const greetings = found.flatMap(({ greeting }) => greeting ?? []);
    this.#own = { ...this.#own, reaches: greetings.map(({ process }) => process) };
    if (found.some(({ list }) => list !== undefined && this.#awaitsThis(list)))
      return this.#bootstrap();
    const running = found.find(({ list }) => list !== undefined && list.members.length > 0);
    if (running !== undefined) return this.#join(`${running.name} has data`);
    const call = callers.recent().find(({ clusterId }) => this.#isOther(clusterId));
    if (call !== undefined) return this.#join(`a member of cluster ${hexId(call.clusterId)} calls`);

    const isComplete = greetings.length === others.length;
    const [serving] = isComplete && this.#own.token !== null ? [] : await this.#serving();
    if (serving !== undefined) return this.#join(serving);
    if (!isComplete) {
      throw new NotYet('no cluster responds, and not every founder is empty and waiting', {
        errors: found.flatMap(({ name, problem }) => (problem ? `${name}: ${problem}` : [])),
        advice:
          'if the cluster exists, add a running member to --ext-join. For a new, empty one, ' +
          'start all members of --initial-cluster, each with --ext-join-may-found',
      });
    }
    const blind = greetings.filter(({ reaches }) => !reaches.includes(this.#own.process));
    if (blind.length === 0 && clock.monotonic() >= this.#earliestMs) {
      const token = await this.#agree(greetings);
      if (greetings.every((one) => one.token === token)) return this.#bootstrap();
    }
    throw new NotYet('all founders are empty, and have yet to agree', {
      'not-calling': blind.map(({ name }) => name),
      advice: "if this lasts, read the other founders' logs",
    });
  }

  /**
   * Whether every URL in `--ext-join` refers to this member alone. Being one of its advertised
   * client URLs is not enough, because all members may advertise the same URL of a load balancer or
   * a Kubernetes service. Only a peer URL is unique to a member, so each URL must also have the
   * host of one of this member's peer URLs, or be a loopback address.
   */
  async #namesOnlyItself(): Promise<boolean> {
    const { config, endpoints } = this.#deps;
    const hosts = config.initialAdvertisePeerUrls.map((url) => splitUrl(url).host);
    const isOwn = (url: string): boolean => isLoopback(url) || hosts.includes(splitUrl(url).host);
    const urls = config.extJoin.map((url) => (url.includes('://') ? url : `http://${url}`));
    return (await endpoints.others()).length === 0 && urls.every(isOwn);
  }

  async #ask({ name, peerUrls }: BootstrapMember): Promise<Finding> {
    const { greetingAt, peers } = this.#deps;
    const listing = listAt(peers, peerUrls).catch(() => undefined);
    try {
      const greeting = parseGreeting(await Promise.any(peerUrls.map((url) => greetingAt(url))));
      if (greeting.name !== name) return { name, problem: `its URL leads to ${greeting.name}` };
      if (greeting.settings === this.#own.settings) return { name, greeting };
      return { name, problem: `it has another token or other founders: ${greeting.settings}` };
    } catch (error) {
      return { name, problem: textOf(error), list: await listing };
    }
  }

  /**
   * Asks the `--ext-join` endpoints whether a cluster already exists, and returns the reasons not
   * to bootstrap a new one. An endpoint gives such a reason if it is in a cluster other than the
   * one that this member is about to bootstrap, or if it cannot be asked with this member's
   * credentials. This finds a cluster even if none of its running members is listed in
   * `--initial-cluster`.
   */
  async #serving(): Promise<readonly string[]> {
    const { endpoints } = this.#deps;
    const urls = await endpoints.others();
    const look = (url: string, signal: AbortSignal) =>
      endpoints.any(url, async (endpoint) => {
        try {
          const { clusterId } = await endpoints.identity(endpoint, signal);
          return this.#isOther(clusterId) ? [`${url} is in cluster ${hexId(clusterId)}`] : [];
        } catch (error) {
          if (error instanceof ClientError && !isDenied(error)) throw error;
          return [`${url} cannot be asked: ${textOf(error)}`];
        }
      });
    const send = (signal: AbortSignal) => urls.map((url) => look(url, signal));
    return (await resultsWithin(this.#deps, ENDPOINTS_MS, send)).flat();
  }

  async #agree(greetings: readonly Greeting[]): Promise<string> {
    const { config, clock, random, resolve, store } = this.#deps;
    const tokens = [this.#own, ...greetings].flatMap(({ token }) => token ?? []);
    const token = tokens.sort()[0] ?? hexId(random.u64());
    if (token === this.#own.token) return token;
    const problem = await initialClusterProblem(config, new PeerUrls(resolve, clock));
    if (problem !== null) throw refusal(problem);
    // Safety: write the bootstrap token, from which the new cluster's IDs are derived, to disk
    // before putting it into `#own`, the status that the other initial members poll. They may
    // bootstrap the cluster as soon as they see the token there. If this member then crashed and
    // forgot the token, it could not start as an initial member of their cluster.
    await store(token);
    this.#own = { ...this.#own, token };
    return token;
  }

  get #agreed(): NewCluster {
    return { ...this.#cluster, clusterToken: `${this.#cluster.clusterToken}/${this.#own.token}` };
  }

  #isOther(clusterId: ClusterId): boolean {
    return this.#own.token === null || clusterId !== bootstrapLog(this.#agreed).metadata.clusterId;
  }

  /**
   * Whether a peer's member list shows that the peer has already bootstrapped the cluster whose ID
   * is derived from this member's bootstrap token, and that this member has not run in that cluster
   * yet. A member that has run has published its client URLs.
   */
  #awaitsThis({ clusterId, members }: PeerMembers): boolean {
    if (this.#isOther(clusterId)) return false;
    const { memberId } = bootstrapLog(this.#agreed).metadata;
    return members.some(({ id, clientUrls }) => id === memberId && clientUrls.length === 0);
  }

  #bootstrap(): Start {
    this.#deps.log.warn('every founder was empty; founding a new cluster', {
      'cluster-id': hexId(bootstrapLog(this.#agreed).metadata.clusterId),
    });
    return { kind: 'new', ...this.#agreed };
  }

  #join(reason: string): null {
    if (reason !== this.#logged) this.#deps.log.info('not founding a cluster', { reason });
    this.#logged = reason;
    return null;
  }
}

function parseGreeting(text: string): Greeting {
  const { name, settings, process, reaches, token } = JSON.parse(text) ?? {};
  const isValid =
    [name, settings, process].every((field) => typeof field === 'string') &&
    Array.isArray(reaches) &&
    (token === null || (typeof token === 'string' && BOOTSTRAP_TOKEN.test(token)));
  if (isValid) return { name, settings, process, reaches, token };
  throw new Error('its response is malformed');
}
