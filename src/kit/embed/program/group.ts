/** A group whose members are processes of another program, such as Go's etcd. */

import { join } from 'node:path';
import { must } from '../../../base/assert.ts';
import type { Fault } from '../../../base/fault.ts';
import type { MemberId } from '../../../base/types.ts';
import { connectWith, type EtcdClient } from '../../../client/client.ts';
import { op } from '../../../client/kv/txn.ts';
import type { Channel } from '../../../client/runtime.ts';
import { systemRuntime } from '../../../client/system-runtime.ts';
import type { GivenSettings } from '../../../config/options.ts';
import { PeerProxy } from '../../../platform/peer-proxy.ts';
import { Processes } from '../../../platform/processes.ts';
import { PeerFaults } from '../faults/peer-faults.ts';
import { Group, type ListedMember } from '../group/group.ts';
import { hasQuorum } from '../group/quorum.ts';
import type { ServerLog } from '../group/server-logs.ts';
import type { ExpiredLease, ExpireOptions } from '../leases/expiry.ts';
import type { Link } from '../link.ts';
import type { Plan } from '../options.ts';
import { rootLogin } from '../state/credentials.ts';
import { asSerializable } from '../state/local-client.ts';
import { ProgramHost } from './host.ts';
import { expireLeases } from './leases.ts';
import { planFor } from './plan.ts';
import { inspect, type Program } from './program.ts';

/** How often the members are asked for their member lists during a wait. */
const ASK_MS = 250;
const LOGIN_OPTIONS = ['username', 'password', 'token'];

export class ProgramGroup extends Group<ProgramHost> {
  readonly program: Program;
  readonly network: PeerFaults = new PeerFaults(() => this.applyNetwork());
  readonly peers: PeerProxy = new PeerProxy();
  readonly processes: Processes = new Processes(
    this.tempDir(),
    (lost) => this.hosts.find(({ name }) => name === lost)?.lost(),
    true,
  );
  isProvisioning = false;
  /** The faults of `network` that the proxy `peers` has been given. */
  readonly #applied = new WeakSet<Fault>();

  static async open(path: string, plan: Plan, isCluster: boolean): Promise<ProgramGroup> {
    const program = await inspect(path);
    return new ProgramGroup(program, planFor(program, plan, isCluster), isCluster);
  }

  private constructor(program: Program, plan: Plan, isCluster: boolean) {
    super(plan, isCluster);
    this.program = program;
  }

  protected newHost(settings: GivenSettings): ProgramHost {
    const dataDir = join(this.tempDir(), `${settings.name ?? 'default'}.etcd`);
    return new ProgramHost({ dataDir, ...settings }, this);
  }

  protected async withoutWrites(work: () => Promise<void>): Promise<void> {
    this.isProvisioning = true;
    await work().finally(() => {
      this.isProvisioning = false;
    });
    for (const host of this.hosts) await host.openToClients();
  }

  async withClient<T>(host: ProgramHost, use: (client: EtcdClient) => Promise<T>): Promise<T> {
    this.checkRunning(host);
    const { auth } = this.plan.kit;
    const { tls, ...given } = { ...this.connectOptions, ...(auth ? rootLogin(auth) : {}) };
    const login = Object.entries(given).filter(([name]) => LOGIN_OPTIONS.includes(name));
    if ('username' in given && this.isCluster && !hasQuorum(this, host)) {
      throw this.refusal(`with authentication, reading ${host.name} while it has no quorum`);
    }
    // The certificate need not be valid for the loopback address, where the member is known to be.
    const options = {
      ...Object.fromEntries(login),
      tls: tls && { ...tls, rejectUnauthorized: false },
    };
    await using client = connectWith(host.directUrl, options, {
      openChannel: async (url, given) =>
        readingLocally(await systemRuntime.openChannel(url, given)),
    });
    return await use(client);
  }

  /** A read inside a transaction is linearizable. A learner serves no such read. */
  protected async awaitApplied(host: ProgramHost, canAsk: boolean): Promise<void> {
    if (!canAsk || host.raft?.isLearner) return;
    const barrier = op.get('\0');
    await this.withClient(host, (client) => client.txn().do(barrier).commit({ repeatable: true }));
  }

  /** The members' logs do not show whether they have caught up, so each is asked. */
  override async followed(): Promise<ProgramHost> {
    await super.followed();
    const rejoined = this.hosts.filter((host) => host.isReady && hasQuorum(this, host));
    // A member may refuse the read, for example if the test itself has enabled authentication.
    await Promise.allSettled(rejoined.map((host) => this.awaitApplied(host, true)));
    return this.elected();
  }

  /** Clients may change the membership, so the list is that of the member that knows best. */
  voters(): readonly MemberId[] {
    const rank = ({ raft }: ProgramHost): number =>
      raft ? 2 * raft.term + Number(raft.isLeader) : -1;
    const [best] = this.hosts
      .filter(({ members }) => members.length > 0)
      .sort((a, b) => rank(b) - rank(a));
    if (best === undefined) return this.hosts.flatMap(({ memberId }) => memberId ?? []);
    return best.members.flatMap(({ id, isLearner }) => (isLearner ? [] : id));
  }

  async #askMembers(): Promise<void> {
    await Promise.all(this.hosts.map((host) => host.askMembers()));
  }

  override async poll<T>(look: () => T, elections?: number): Promise<T> {
    await this.#askMembers();
    const stop = this.time.clock.every(ASK_MS, () => void this.#askMembers());
    return super.poll(look, elections).finally(stop);
  }

  override current(what: string): Promise<ProgramHost> {
    return this.#askMembers().then(() => super.current(what));
  }

  override catchUp(host: ProgramHost): Promise<void> {
    return this.#askMembers().then(() => super.catchUp(host));
  }

  protected hasOutsiders(): boolean {
    return !this.isCluster && this.plan.settings.initialCluster?.includes(',') === true;
  }

  expireLeases(options: ExpireOptions = {}, link: Link | null = null): Promise<ExpiredLease[]> {
    return this.readCurrent('expireLeases()', (client) =>
      expireLeases(this, client, options, link),
    );
  }

  async enlist(
    leader: ProgramHost,
    host: ProgramHost,
    isLearner: boolean,
  ): Promise<readonly ListedMember[]> {
    const { member, members } = await this.changeMembers(leader, ({ rpc }) =>
      rpc.memberAdd({ peerUrls: host.peerUrls, isLearner }),
    );
    host.listedId = must(member, 'the response has the new member').id;
    // The new member may fetch the member list from any of the others.
    const others = this.hosts.filter((each) => hasQuorum(this, each));
    await Promise.all(others.map((each) => this.awaitApplied(each, true)));
    return members;
  }

  async delist(leader: ProgramHost, host: ProgramHost): Promise<void> {
    const id = must(host.memberId, 'the member has started');
    await this.changeMembers(leader, async ({ rpc }) => {
      const { members } = await rpc.memberList();
      if (members.some((member) => member.id === id)) await rpc.memberRemove({ id });
    });
  }

  async transferLeadership(leader: ProgramHost, successor: ProgramHost): Promise<void> {
    const targetId = must(successor.memberId, 'the member has started');
    await this.withClient(leader, ({ rpc }) => rpc.moveLeader({ targetId }));
  }

  override serverLog(): ServerLog {
    for (const host of this.hosts) host.readLog();
    return super.serverLog();
  }

  /** A rule of `network` that cuts members apart holds their connections in the proxy. */
  protected override applyNetwork(): void {
    super.applyNetwork();
    for (const fault of this.network.faults.active) {
      if (this.#applied.has(fault)) continue;
      this.#applied.add(fault);
      const held = this.peers.add({
        matches: ({ from = null, to }) => from !== to && fault.rule.covers(from, to),
        isHeld: true,
        onHit: () => void fault.hits++,
      });
      fault.onClear(() => held.clear());
    }
  }

  protected override stopAll(): Promise<void> {
    return super.stopAll('together');
  }

  protected release(): void {
    this.peers.close();
    this.processes.close();
  }
}

/** Wraps a channel so that its ranges are serializable, and so work without a quorum. */
function readingLocally(inner: Channel): Channel {
  return {
    get isConnected() {
      return inner.isConnected;
    },
    connect: () => inner.connect(),
    unary: (path, request, ...rest) => inner.unary(path, asSerializable(path, request), ...rest),
    stream: (...args) => inner.stream(...args),
    close: () => inner.close(),
  };
}
