/**
 * `--ext-join-may-found`: the members of `--initial-cluster` agree that all of them are empty, and
 * on a random token from which the new cluster's IDs derive. Log messages call these initial
 * members "founders", and their bootstrap "founding".
 *
 * 1. An initial member stores a token only while all others say that they are empty and reach it.
 *    It takes the lowest one that any of them has, or draws one.
 * 2. It creates its WAL once all have stored its token, or one runs the cluster of that token.
 * 3. It deletes the token before it takes part in Raft (`member/join/joiner.ts`).
 *
 * docs/decisions/0011-founding.md has the safety argument.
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

/** What an initial member says on its peer port while it is empty and waiting. */
interface Greeting {
  readonly name: string;
  /** `--initial-cluster-token` and `--initial-cluster`, in a normal form. */
  readonly settings: string;
  /** Random, so that it differs on a copy of the machine. */
  readonly process: string;
  /** The processes that it found at the other initial members' URLs. */
  readonly reaches: readonly unknown[];
  readonly token: string | null;
}

/** What was found at an initial member's peer URLs. `problem` is set unless there is a greeting. */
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
  /** Resolves when the token is durable. */
  readonly store: (token: string) => Promise<void>;
}

export const BOOTSTRAP_TOKEN: RegExp = /^[\da-f]{1,16}$/;
const ENDPOINTS_MS = 1000;
/**
 * How many election timeouts an initial member leaves the members of an existing cluster to dial
 * it.
 */
const LISTEN_ELECTIONS = 2;

export class BootstrapAgreement {
  readonly #deps: AgreementDeps;
  readonly #cluster: NewCluster;
  readonly #earliestMs: number;
  #own: Greeting;
  #logged = '';

  /** `token` is the one that an earlier start has stored. */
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

  /** Returns `null` if the member has to join instead. Throws `NotYet` while neither is possible. */
  async round(): Promise<Start | null> {
    const { config, callers, clock } = this.#deps;
    const others = this.#cluster.initialCluster.filter(({ name }) => name !== config.name);
    if (others.length === this.#cluster.initialCluster.length) {
      return this.#join('--initial-cluster does not list this member');
    }
    // Safety: `--initial-cluster` defaults to the member alone, so each would bootstrap its own
    // cluster.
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

  /** All members may advertise one client URL, of a service. Only a peer URL is this member's alone. */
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

  /** What the endpoints show of another cluster, whose members need not be initial members. */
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
    // Safety: the others must not see the token before it is durable.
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

  /** Whether the list is of the agreed cluster, in which this initial member has not run. */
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
