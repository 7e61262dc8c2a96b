// The harness for a cluster of member processes, of this build or of Go's etcd. It starts them,
// finds their leader and stops them. test/cluster/support/cluster.ts extends it with links that can
// be cut and with membership changes.
import { Api, headerOf } from '../cluster/support/api.ts';
import type { Address } from './member-flags.ts';
import { closeAll, type Server, type ServerOptions, serversOf } from './server.ts';
import { until } from './until.ts';

const PROBE_MS_MAX = 1_000;
const LEADER_MS_MAX = 20_000;

interface Status {
  readonly leads: boolean;
  readonly hasLeader: boolean;
  readonly term: number;
}

export class ProcessCluster<Member extends Server = Server> {
  /** The current members, running or not. */
  readonly members: Member[] = [];
  /** Every server that `close` stops, member or not, with the client that asks for its status. */
  readonly #probes = new Map<Member, Api>();

  /** A cluster of these members, which is not started yet. All of them get the `shared` options. */
  static of(members: readonly (Address & ServerOptions)[], shared: ServerOptions = {}) {
    const cluster = new ProcessCluster();
    for (const server of serversOf(members, shared)) cluster.members.push(cluster.own(server));
    return cluster;
  }

  /** Makes `close` stop this server, without making it a member. */
  own(server: Member): Member {
    this.#probes.set(server, new Api(server.endpoint, PROBE_MS_MAX));
    return server;
  }

  /** Starts the members together, and waits until they are healthy. If one fails, all are closed. */
  async start(): Promise<this> {
    try {
      await Promise.all(this.members.map((member) => member.start()));
      return this;
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  /** Starts the members together, and waits only for their logs, so it also works with TLS. */
  async launchAll(): Promise<void> {
    await Promise.all(this.members.map((member) => this.restart(member)));
  }

  /** Starts a member's process with its original flags and `more`, without waiting for it. */
  launch(member: Member, more: readonly string[] = []): void {
    member.spawn(more);
  }

  /** Starts a stopped member, and waits until it logs that it is ready. */
  async restart(member: Member): Promise<void> {
    this.launch(member);
    await member.ready();
  }

  /**
   * Waits for a member that reports itself as the leader in the highest known term. The members
   * must respond to `Status` without TLS and without a token.
   */
  leader(msMax = LEADER_MS_MAX): Promise<Member> {
    return until('a leader is elected', () => this.leaderNow(), msMax);
  }

  async leaderNow(): Promise<Member | null> {
    const known = await this.#statuses();
    const newest = Math.max(0, ...known.map((status) => status?.term ?? 0));
    const leads = known.findIndex((status) => status?.leads === true && status.term === newest);
    return this.members[leads] ?? null;
  }

  /** Waits until every member that responds knows that there is no leader. */
  async noLeader(): Promise<void> {
    const hasNone = async () => (await this.#statuses()).every((status) => !status?.hasLeader);
    await until('no member has a leader', hasNone, LEADER_MS_MAX);
  }

  followersOf(leader: Member): readonly Member[] {
    return this.members.filter((member) => member !== leader);
  }

  /** Kills every server, and then throws if one has logged an unexpected error. */
  async close(): Promise<void> {
    for (const probe of this.#probes.values()) probe.close();
    await closeAll([...this.#probes.keys()]);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** The status of each member, or null if it does not respond. */
  #statuses(): Promise<(Status | null)[]> {
    const statusOf = async (member: Member): Promise<Status | null> => {
      if (!member.running) return null;
      const reply = await this.#probes.get(member)?.call('Maintenance/Status', {});
      if (reply?.ok !== true) return null;
      const { memberId, raftTerm } = headerOf(reply.message);
      const leader = String(reply.message['leader'] ?? '0');
      return { leads: leader === memberId, hasLeader: leader !== '0', term: raftTerm };
    };
    return Promise.all(this.members.map(statusOf));
  }
}
