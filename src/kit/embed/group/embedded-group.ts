/** A group whose members run in this process, where the kit can reach into them. */

import { must } from '../../../base/assert.ts';
import { errors } from '../../../base/errors.ts';
import type { LeaseId, MemberId } from '../../../base/types.ts';
import type { EtcdClient } from '../../../client/client.ts';
import { MemberChanges } from '../../../cluster/member-changes.ts';
import type { Pair } from '../../../config/key-file.ts';
import type { GivenSettings } from '../../../config/options.ts';
import { silentLog } from '../../../log/log.ts';
import type { Member } from '../../../member/member.ts';
import type { MemoryDataDir } from '../../../member/memory-data-dir.ts';
import type { ReplicaStatus } from '../../../replica/roles.ts';
import { operationText } from '../calls/match.ts';
import { PeerNetwork } from '../faults/peers.ts';
import { warnOfIgnoredOptions } from '../ignored-options.ts';
import {
  type ExpiredLease,
  type ExpireOptions,
  expiryCallText,
  revokeLeases,
  selectLeases,
} from '../leases/expiry.ts';
import { LeaseHolders } from '../leases/holders.ts';
import { awaitExpiry } from '../leases/outage.ts';
import type { Link } from '../link.ts';
import { forkPlan } from '../options.ts';
import { Checkpoints } from '../state/checkpoints.ts';
import { copyStore } from '../state/copy-store.ts';
import { withLocalClient } from '../state/local-client.ts';
import { IdleLeases } from '../time/idle-leases.ts';
import type { HINTS } from '../warnings.ts';
import { EmbeddedHost } from './embedded-host.ts';
import { ELECTIONS_WAITED, Group, type ListedMember } from './group.ts';
import { HealthyLeases } from './healthy-leases.ts';
import { hasQuorum, leaderOf } from './quorum.ts';
import { SkippedOutages } from './skipped-outages.ts';
import { Stalls } from './stalls.ts';

export class EmbeddedGroup extends Group<EmbeddedHost> {
  readonly network: PeerNetwork = new PeerNetwork(this.hosts, this.time, () => this.applyNetwork());
  readonly leases: LeaseHolders = new LeaseHolders(
    this.time.clock,
    (id) => this.hosts.some(({ latest }) => latest?.replica.view().lessor.has(id)),
    (id) => this.idleLeases.renewed(id),
  );
  readonly stalls: Stalls = new Stalls(this);
  readonly healthyLeases: HealthyLeases = new HealthyLeases(this);
  readonly outages: SkippedOutages = new SkippedOutages(this);
  readonly checkpoints: Checkpoints = new Checkpoints(this, (work) => this.enqueue(work));
  readonly idleLeases: IdleLeases = new IdleLeases(
    () => this.leases.usedIn(leaderOf(this)?.running?.replica),
    () => this.leases.ids,
    (text) => this.warn('ETCD_NODE_UNRENEWED_LEASE', text),
  );
  #origin: EmbeddedGroup | null = null;
  readonly #hinted = new Set<string>();
  /** Whether the last advance left a client calling. The next one then waits only briefly for it. */
  #hasBusyClient = false;
  /** The data that `reset` restores for a single in-memory member. Other groups are reseeded. */
  #baseline: MemoryDataDir | null = null;

  protected newHost(settings: GivenSettings): EmbeddedHost {
    return new EmbeddedHost(settings, this);
  }

  override start(): Promise<void> {
    warnOfIgnoredOptions({ ...this.plan, isCluster: this.isCluster });
    return super.start();
  }

  protected override async readSeed(): Promise<readonly Pair[]> {
    return this.#baseline === null ? super.readSeed() : [];
  }

  protected async withoutWrites(work: () => Promise<void>): Promise<void> {
    const reopens = this.hosts.map(({ writes }) => writes.close());
    try {
      await work();
    } finally {
      for (const reopen of reopens) reopen();
    }
    this.outages.start();
  }

  protected override boot(): Promise<void> {
    this.stalls.start();
    if (this.plan.kit.time === 'manual') this.idleLeases.start();
    if (this.#baseline !== null) must(this.hosts[0], 'a host').directory = this.#baseline.copy();
    return super.boot();
  }

  protected override async provision(): Promise<void> {
    const host = must(this.hosts[0], 'a host');
    if (this.#baseline !== null) return adoptPeerUrls(this.memberOf(host), host.settings);
    await super.provision();
    const isProvisioned = this.seed.length > 0 || Boolean(this.plan.kit.auth);
    if (this.isCluster || host.directory === null || !isProvisioned) return;
    this.#baseline = await copyStore(this.memberOf(host), host.directory, host.settings);
    this.seed = [];
  }

  withClient<T>(host: EmbeddedHost, use: (client: EtcdClient) => Promise<T>): Promise<T> {
    return withLocalClient(this.memberOf(host), use);
  }

  memberOf(host: EmbeddedHost): Member {
    this.checkRunning(host);
    return must(host.running, 'the member runs');
  }

  protected async awaitApplied(host: EmbeddedHost, canAsk: boolean): Promise<void> {
    const member = this.memberOf(host);
    const { replica } = member;
    if (canAsk) await readBarrier(member);
    // With `behaveAs: '3.7'`, a member applies some entries a few milliseconds after their commit.
    else if (this.orderSeed !== null) await this.poll(() => replica.applied >= replica.commit, 0.1);
  }

  /** Like `current`, but returns the member. */
  async currentMember(what: string): Promise<Member> {
    return this.memberOf(await this.current(what));
  }

  /**
   * Emits a hint, once between two resets. It stays out of the call log, because a test may compare
   * that log's entries.
   */
  hint(code: (typeof HINTS)[number], text: string): void {
    if (!this.#hinted.has(code)) this.emit(code, text);
    this.#hinted.add(code);
  }

  override beginTest(): void {
    this.idleLeases.beginTest();
  }

  override endTest(): void {
    this.idleLeases.endTest();
  }

  /** Returns the voters' IDs, or those of all hosts if none has replayed its log yet. */
  voters(): readonly MemberId[] {
    const voters = this.#newestReplica()?.confState.voters ?? [];
    return voters.length > 0 ? voters : this.hosts.flatMap(({ memberId }) => memberId ?? []);
  }

  protected override isListed({ memberId }: EmbeddedHost): boolean {
    return memberId === null || !this.#newestReplica()?.view().members.isRemoved(memberId);
  }

  /** Unstarted members, which have no name, do not count. */
  protected hasOutsiders(): boolean {
    const members = this.#newestReplica()?.view().members.list() ?? [];
    return members.some(
      ({ id, name }) => name !== '' && !this.hosts.some(({ memberId }) => memberId === id),
    );
  }

  /** Returns the replica with the highest applied index, whether or not it is running. */
  #newestReplica(): ReplicaStatus | undefined {
    const replicas = this.hosts.flatMap(({ latest }) => latest?.replica ?? []);
    return replicas.sort((a, b) => b.applied - a.applied)[0];
  }

  async enlist(
    leader: EmbeddedHost,
    host: EmbeddedHost,
    isLearner: boolean,
  ): Promise<readonly ListedMember[]> {
    const member = this.memberOf(leader);
    await this.#changes(member).add(host.peerUrls, isLearner);
    await this.spread(member);
    this.outages.added(host);
    return member.replica.view().members.list();
  }

  async delist(leader: EmbeddedHost, host: EmbeddedHost): Promise<void> {
    const member = this.memberOf(leader);
    const id = must(host.memberId, 'the member has started');
    if (!member.replica.view().members.isRemoved(id)) await this.#changes(member).remove(id);
  }

  /** It skips etcd's strict reconfiguration check, which needs peers to be connected for 5 s. */
  #changes({ replica }: Member): MemberChanges {
    return new MemberChanges({ replica, strict: false, clock: this.time.clock, log: silentLog() });
  }

  async transferLeadership(leader: EmbeddedHost, successor: EmbeddedHost): Promise<void> {
    await this.memberOf(leader).replica.transferLeadership(this.memberOf(successor).memberId);
  }

  /**
   * Waits until reachable members have applied a membership change, because a joining member may
   * fetch the member list from any of them.
   */
  async spread({ replica }: Member): Promise<void> {
    const { appliedIndex, members } = replica.view();
    const lags = (host: EmbeddedHost): boolean => {
      const other = host.running?.replica;
      if (other === undefined || members.isRemoved(other.memberId)) return false;
      return other.applied < appliedIndex && hasQuorum(this, host);
    };
    await this.poll(() => !this.hosts.some(lags));
  }

  async fork(host: EmbeddedHost): Promise<EmbeddedGroup> {
    const plan = forkPlan(this.plan, { ...this.plan.settings, name: host.name });
    const { copy, others } = await this.exclusively(async () => {
      await this.catchUp(host);
      const member = this.memberOf(host);
      const ids = member.replica
        .view()
        .members.list()
        .map(({ id }) => id);
      return {
        copy: await copyStore(member, host.directory, plan.settings),
        others: ids.filter((id) => id !== member.memberId),
      };
    });
    const fork = new EmbeddedGroup(plan, false);
    fork.#baseline = copy;
    fork.addHost({ forceNewCluster: others.length > 0 });
    for (const id of others) fork.network.strangers.add(id);
    await fork.start();
    fork.#origin = this;
    this.forks.add(fork);
    return fork;
  }

  protected override forget(): void {
    this.leases.clear();
    this.#hinted.clear();
    this.#hasBusyClient = false;
    super.forget();
  }

  protected override onTimeStep(waitedMs: number | null): void {
    this.outages.check(waitedMs);
  }

  async advance(duration: string | number): Promise<void> {
    this.checkOpen();
    this.calls.log.note('state', operationText({}, 'advance', String(duration)));
    this.healthyLeases.rearm();
    const ending = await this.idleLeases.during(this.time.advance(duration, !this.#hasBusyClient));
    this.#hasBusyClient = ending === 'busy';
    if (this.#hasBusyClient) {
      this.hint(
        'ETCD_NODE_BUSY_CLIENT',
        'advance() stopped waiting for a client that is still calling. It waits for etcd, and not ' +
          "for your service: wait for the service's own result before you check what it has done",
      );
    }
    this.clients.expire(this.expiredLeases(this.clients.leaseIds));
  }

  expiredLeases(ids: readonly bigint[]): readonly bigint[] {
    const replica = leaderOf(this)?.running?.replica;
    // A missing lease has either expired, or its grant is not applied yet. Only a leader that has
    // applied an entry of its own term is sure to have applied every acknowledged grant.
    if (replica === undefined || replica.view().appliedTerm !== replica.term) return [];
    return ids.filter((id) => replica.view().lessor.get(id as LeaseId) === null);
  }

  expireLeases(options: ExpireOptions = {}, link: Link | null = null): Promise<ExpiredLease[]> {
    return this.enqueue(async () => {
      const host = await this.current('expireLeases()');
      const { replica } = this.memberOf(host);
      const { log } = this.calls;
      const leases = await selectLeases(this.leases, replica, link, options);
      log.noteFault('state', expiryCallText(link, options));
      const advance =
        this.plan.kit.time === 'manual' ? (ms: number) => this.advance(ms) : undefined;
      const expired = link?.isCutOff
        ? await this.withClient(host, (client) => awaitExpiry(this, client, leases, link, advance))
        : await this.time.during(
            revokeLeases(replica, leases, (lease, done) => log.noteExpiry(host.name, lease, done)),
          );
      if (options.notifyHolder === true) {
        const ids = expired.map(({ id }) => BigInt(id) as LeaseId);
        this.clients.expire(ids);
        for (const id of ids) this.leases.notify(id, replica.view().store.revision);
      }
      return expired;
    });
  }

  linkOf(address: string, listenUrls: readonly string[]): Link | undefined {
    for (const link of this.links) if (link.carries(address, listenUrls)) return link;
    return undefined;
  }

  override close(): Promise<void> {
    if (this.#origin !== null) this.#origin.forks.delete(this);
    return super.close();
  }

  protected override stopAll(): Promise<void> {
    this.outages.stop();
    return super.stopAll();
  }

  protected release(): void {
    this.stalls.stop();
    this.idleLeases.stop();
  }
}

/** Retries the read barrier after a leader change, which must not fail an operation of the kit. */
async function readBarrier({ replica }: Member): Promise<void> {
  for (let elections = 1; ; elections++) {
    try {
      return await replica.readBarrier();
    } catch (error) {
      if (error !== errors.leaderChanged || elections === ELECTIONS_WAITED) throw error;
    }
  }
}

/** Updates the member list of a fork, which still has the peer URLs of its origin. */
async function adoptPeerUrls(member: Member, settings: GivenSettings): Promise<void> {
  const { memberId: id, replica, api } = member;
  const peerUrls = settings.initialAdvertisePeerUrls ?? member.peerUrls;
  if (replica.view().members.get(id)?.peerUrls.join() === peerUrls.join()) return;
  await api.services.cluster.memberUpdate({ id, peerUrls });
}
