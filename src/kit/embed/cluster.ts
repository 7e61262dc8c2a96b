/** `startCluster`: several ordinary members, connected over loopback. */

import { join } from 'node:path';
import { must } from '../../base/assert.ts';
import type { Fault } from '../../base/fault.ts';
import { ValueError } from '../../base/value-error.ts';
import type { EtcdClient } from '../../client/client.ts';
import type { Text } from '../../client/kv/pairs.ts';
import type { ConnectOptions } from '../../client/transport/connection.ts';
import type { WatchEvent } from '../../client/watch/watch.ts';
import { checkFields } from '../../config/check-fields.ts';
import { delayOf } from '../../config/durations.ts';
import type { CallControls, Outage } from './calls/types.ts';
import type { DiskFault } from './faults/disk.ts';
import type { PeerRule } from './faults/peer-faults.ts';
import type { Host } from './group/host.ts';
import { membersToStart, type StoredMembers, writeMembersFile } from './group/members-file.ts';
import { hasQuorum } from './group/quorum.ts';
import type { ServerLog } from './group/server-logs.ts';
import type { ExpiredLease, ExpireOptions } from './leases/expiry.ts';
import type { ClientLink, LinkOptions } from './link.ts';
import { type Etcd, MemberHandle } from './member.ts';
import { embedded, openGroup } from './open-group.ts';
import { type EtcdOptions, type Plan, planOf } from './options.ts';
import type { Rewindable } from './state/checkpoints.ts';
import type { Difference, SeedValue } from './state/contents.ts';
import { StoreHandle } from './store-handle.ts';

/**
 * Options for every member; the cluster chooses names and URLs. `heartbeatInterval` and
 * `electionTimeout` default to etcd's. With `behaveAs: 'etcd-node'`, in memory and in real time,
 * they default to 20 and 200, a fifth of that. If you give an `electionTimeout` below 500 ms,
 * `heartbeatInterval` defaults to a tenth of it.
 */
export type ClusterOptions = Omit<
  EtcdOptions,
  | 'name'
  | 'initialCluster'
  | 'initialClusterState'
  | 'listenPeerUrls'
  | 'listenClientUrls'
  | 'advertiseClientUrls'
  | 'initialAdvertisePeerUrls'
  | 'walDir'
>;

/**
 * A cluster, returned by `startCluster`. Every method that takes a member name
 * fails with a `ValueError` if the name is unknown.
 */
export interface EtcdCluster extends AsyncDisposable, CallControls, Rewindable {
  /** The names of all members, including stopped ones: `m1`, `m2` and so on. */
  readonly names: readonly string[];
  /** The client URLs of the running members. */
  readonly clientUrls: string[];
  /** A client of all members. It is closed with the cluster. */
  readonly client: EtcdClient;
  /** The TLS settings and credentials to pass to `connect`. */
  readonly connectOptions: ConnectOptions;
  /** The path of the CA certificate that `tls: true` generated, for `--cacert`; otherwise null. */
  readonly caFile: string | null;
  /**
   * The seed that varies the order of calls and events, or null with `behaveAs: 'etcd-node'`. Pass
   * it as the option `orderSeed` to repeat the same choices.
   */
  readonly orderSeed: number | null;
  /** The etcd program that the members run, or null if they run in this process. */
  readonly program: string | null;
  /**
   * Returns a running member.
   *
   * @throws `ValueError` if the member is stopped.
   */
  member(name: string): Etcd;
  /**
   * Advances manual time for all members, as `Etcd.advance` describes.
   *
   * @throws `ValueError` unless the cluster was started with `time: 'manual'`.
   */
  advance(duration: string | number): Promise<void>;
  /**
   * Expires the leases that `key` or `prefix` selects, as `Etcd.expireLeases` describes.
   *
   * @throws `ValueError` if no lease has such a key, or without a quorum.
   */
  expireLeases(options: ExpireOptions): Promise<readonly ExpiredLease[]>;
  /**
   * Waits for a leader that a majority follows, and returns it. By then, members that were cut off
   * by a fault that is now cleared have caught up. `client` and the clients of links have failed
   * over from any members that are still cut off or paused.
   *
   * @throws `Error` if there is no leader after ten election timeouts.
   */
  leader(): Promise<Etcd>;
  /**
   * Waits like `leader`, and returns a voting member that follows the leader.
   *
   * @throws `ValueError` if there is none, as in a cluster of one.
   */
  follower(): Promise<Etcd>;
  /**
   * Shuts a member down, and closes its own `client`. Like etcd, it first serves its open streams
   * for up to 7 s (see the option `downtime`), and a leader then transfers its leadership.
   */
  stop(name: string): Promise<Outage>;
  /**
   * Like `stop`, but kills the member without warning. In memory it also loses unsynced data, as in
   * a power loss.
   *
   * @throws `ValueError` if the member is already stopped.
   */
  crash(name: string): Promise<Outage>;
  /**
   * Starts a member again with its ports and data, stopping it first if it runs. Without a quorum
   * this resolves at once, and the member serves clients when there is one. The member first stays
   * away for as long as etcd would: see the option `downtime`. The result is the member, with an
   * `optional` for its latest restart.
   */
  restart(name: string): Promise<Etcd & Outage>;
  /**
   * Adds and starts a member, and waits until it has caught up. It is a voting member unless
   * `isLearner` is true.
   *
   * @throws `Error` if there is no leader.
   * @throws `ValueError` if a partition would keep the new member from reaching the leader.
   */
  addMember(options?: { readonly isLearner?: boolean }): Promise<Etcd>;
  /**
   * Removes a member from the cluster, stops it and deletes its data.
   *
   * @throws `Error` if there is no leader.
   * @throws `ValueError` if it is the last voting member.
   */
  removeMember(name: string): Promise<void>;
  /**
   * Makes a learner a voting member, once it has caught up.
   *
   * @throws `Error` if there is no leader.
   * @throws `ValueError` if the member is no learner, or is stopped, paused or cut off.
   */
  promoteMember(name: string): Promise<void>;
  /**
   * Transfers the leadership to a member, as `etcdctl move-leader` does, and waits until the others
   * follow it. It does nothing if that member leads already.
   *
   * @throws `Error` if there is no leader, or if the member has not become the leader.
   * @throws `ValueError` if the member is a learner, or is stopped, paused or cut off.
   */
  moveLeader(name: string): Promise<void>;
  /**
   * Splits the network, so that members reach only those in the same group. A member in no group
   * reaches no other member. The partition replaces the previous one, and survives restarts.
   */
  partition(...groups: readonly (readonly string[])[]): Fault;
  /**
   * Cuts a member off from all other members. Its clients still reach it unless `clients` is true.
   * Several members can be isolated at the same time.
   */
  isolate(name: string, options?: { readonly clients?: boolean }): Fault;
  /** Delays or drops what `from` sends to `to`. Replaces the previous fault of that direction. */
  disturb(from: string, to: string, how: LinkFault): Fault;
  /**
   * Freezes a member like SIGSTOP: connections stay open, and requests wait.
   *
   * @throws `ValueError` if the member is stopped.
   */
  pause(name: string): Fault;
  /**
   * Makes a member's disk slow, full or broken, as `Etcd.disturbDisk` does.
   *
   * @throws `ValueError` if the member is stopped.
   */
  disturbDisk(name: string, fault?: DiskFault): Fault;
  /**
   * Opens a link: proxy URLs for one client, whose traffic can then be cut, delayed or held without
   * affecting other clients.
   *
   * @throws `ValueError` if an open link has the same name.
   */
  link(options?: LinkOptions): Promise<ClientLink>;
  /** Clears all faults. It does not restart stopped members. */
  heal(): void;
  /** Restarts all current members as voters with the initial data, as `Etcd.reset` describes. */
  reset(): Promise<void>;
  /**
   * Returns all keys and values, as `Etcd.dump` does. The result reflects every acknowledged write.
   *
   * @throws `ValueError` without a quorum. `member(name).dump()` then reads a member's own copy.
   */
  dump<Value extends SeedValue = string>(): Promise<Record<string, Value>>;
  /**
   * Returns the changes to a key that have not been compacted, oldest first.
   *
   * @throws `ValueError` without a quorum.
   */
  history(key: Text): Promise<readonly WatchEvent[]>;
  /**
   * Returns the keys that changed between two revisions. `to` defaults to the current one.
   *
   * @throws `CompactedError` if either revision is compacted.
   * @throws `ValueError` without a quorum.
   */
  diff(from: number, to?: number): Promise<Record<string, Difference>>;
  /**
   * Returns the most recent log lines of all members.
   *
   * @throws `ValueError` without the option `keepLog`.
   */
  serverLog(): ServerLog;
  /**
   * Stops all members, and closes `client` and all links. Data is kept only in a `dataDir`.
   *
   * @throws `UnhitFaultError` afterwards, if a fault has tested nothing.
   */
  close(): Promise<void>;
}

/** A network fault in one direction between two members, for `EtcdCluster.disturb`. */
export interface LinkFault {
  /** The delay of each message: text such as `'50ms'`, or milliseconds. Default: 0. */
  readonly delay?: string | number;
  /** The fraction of messages that are dropped, from 0 to 1. Default: 0. */
  readonly loss?: number;
}

const FAST = { heartbeatInterval: 20, electionTimeout: 200 } as const;

/**
 * Starts `size` members and resolves when each accepts writes. With `dataDir` each member gets a
 * subdirectory. Without it, data stays in memory until the cluster is closed, even while a member
 * is stopped.
 *
 * @throws `ValueError` unless `size` is a positive integer.
 * @throws The same errors as `startEtcd`.
 * @example
 * ```ts
 * import { startCluster } from 'etcd-node';
 *
 * await using cluster = await startCluster(3);
 * await cluster.client.put('mode', 'fast');
 * await cluster.crash((await cluster.leader()).name);
 * await cluster.leader();
 * console.log(await cluster.client.get('mode')); // fast
 * ```
 */
export async function startCluster(
  size: number,
  options: ClusterOptions = {},
): Promise<EtcdCluster> {
  if (!Number.isSafeInteger(size) || size < 1) {
    const given = typeof size === 'string' ? `the string "${size}"` : size;
    throw new ValueError(`startCluster needs the number of members, such as 3, not ${given}`);
  }
  const plan = planOf(options);
  // `behaveAs: '3.7'` keeps etcd's election timeout. With a shorter one, a test would miss the
  // client timeouts that a real election causes.
  const isFast = plan.kit.time !== 'manual' && plan.settings.extBehaveAs !== '3.7';
  const pace = plan.isInMemory && isFast ? FAST : {};
  return ClusterHandle.start(size, { ...plan, settings: { ...pace, ...plan.settings } });
}

const CUT = { loss: 1, delayMs: 0 } as const;

export class ClusterHandle extends StoreHandle implements EtcdCluster {
  readonly #handles = new Map<Host, MemberHandle>();
  /**
   * The latest partition, and the latest `disturb` fault of each direction (keyed by `from to`). A
   * new fault clears the previous one with the same key.
   */
  readonly #replaceable = new Map<string, Fault>();
  #client: EtcdClient | null = null;
  #lastNumber = 0;

  static async start(size: number, plan: Plan): Promise<ClusterHandle> {
    const members = membersToStart(plan.settings.dataDir, size);
    const cluster = new ClusterHandle(await openGroup(plan, true), {});
    for (const entry of members) cluster.#addHost(entry);
    try {
      await cluster.group.start();
      await cluster.#membersChanged();
    } catch (error) {
      await cluster.close();
      throw error;
    }
    return cluster;
  }

  protected read<T>(what: string, work: (client: EtcdClient) => Promise<T>): Promise<T> {
    return this.group.readCurrent(what, work);
  }

  protected checkCan(use: string): void {
    if (use !== 'read') this.group.checkOpen();
  }

  get names(): readonly string[] {
    return this.group.hosts.map(({ name }) => name);
  }

  get clientUrls(): string[] {
    return this.group.hosts.flatMap(({ isRunning, clientUrls }) => (isRunning ? clientUrls : []));
  }

  get client(): EtcdClient {
    return must(this.#client, 'the cluster has started');
  }

  member(name: string): Etcd {
    const host = this.#host(name);
    this.group.checkRunning(host);
    return this.#handle(host);
  }

  async leader(): Promise<Etcd> {
    return this.#handle(await this.#leader());
  }

  async follower(): Promise<Etcd> {
    const group = this.group;
    const leader = await this.#leader();
    const follows = (host: Host): boolean =>
      host !== leader &&
      host.raft?.lead === leader.memberId &&
      !host.raft.isLearner &&
      hasQuorum(group, host);
    const follower = group.hosts.find(follows);
    if (follower === undefined) throw new ValueError(`${leader.name} has no follower`);
    return this.#handle(follower);
  }

  async #leader(): Promise<Host> {
    const group = this.group;
    group.checkOpen();
    const leader = await group.time.during(group.followed());
    const cutOff = group.hosts.filter((host) => host.isRunning && !hasQuorum(group, host));
    group.clients.avoid(cutOff.flatMap(({ clientUrls }) => clientUrls));
    return leader;
  }

  async stop(name: string): Promise<Fault> {
    const host = this.#host(name);
    const shutDown = (): Promise<Fault> => this.group.shutDown(host, 'stop');
    return this.group.promptly(() => this.#handle(host).closeClientAnd(shutDown));
  }

  crash(name: string): Promise<Fault> {
    return this.group.promptly(async () => {
      const host = this.#host(name);
      const crashed = this.group.crash(host);
      return this.#handle(host).closeClientAnd(() => crashed);
    });
  }

  restart(name: string): Promise<MemberHandle> {
    return this.group.exclusively(async () => {
      const host = this.#host(name);
      const member = this.#handle(host);
      member.outage = await member.closeClientAnd(() => this.group.restart(host));
      return member;
    });
  }

  async addMember(options: { readonly isLearner?: boolean } = {}): Promise<Etcd> {
    checkFields('addMember()', options, { isLearner: 'a boolean' });
    return this.group.exclusively(async () => {
      const leader = await this.group.elected();
      const host = this.#addHost({ name: `m${this.#lastNumber + 1}` });
      try {
        await this.#join(host, leader, options.isLearner ?? false);
      } catch (error) {
        await this.#dropHost(host);
        throw error;
      }
      await this.#membersChanged();
      return this.#handle(host);
    });
  }

  async #join(host: Host, leader: Host, isLearner: boolean): Promise<void> {
    const group = this.group;
    if (!group.network.connects(host, leader)) {
      throw new ValueError('a new member could not reach the leader: clear the partition first');
    }
    await host.listen();
    await group.catchUp(leader);
    const urls = (await group.enlist(leader, host, isLearner)).flatMap(({ id, name, peerUrls }) =>
      peerUrls.map((url) => `${host.peerUrls.includes(url) ? host.name : name || id}=${url}`),
    );
    host.configure({ initialCluster: urls.join(','), initialClusterState: 'existing' });
    await group.startHost(host);
    await group.catchUp(host);
  }

  removeMember(name: string): Promise<void> {
    const group = this.group;
    return group.exclusively(async () => {
      const host = this.#host(name);
      if ((await group.elected()) === host) await this.#stepDown(host);
      const leader = await group.elected();
      await group.catchUp(leader);
      await group.delist(leader, host);
      await this.#dropHost(host);
      await host.wipe();
      await this.#membersChanged();
    });
  }

  promoteMember(name: string): Promise<void> {
    const group = this.group;
    return group.exclusively(async () => {
      const host = this.#host(name);
      const leader = await this.#leaderReaching(host);
      if (!host.raft?.isLearner) {
        throw new ValueError(`cannot promote ${name}: it is not a learner`);
      }
      const id = must(host.memberId, 'the member has started');
      await group.changeMembers(leader, ({ rpc }) => rpc.memberPromote({ id }));
      if (await group.poll(() => host.raft?.isLearner === false)) return;
      throw new Error(`${name} has not learned of its promotion`);
    });
  }

  moveLeader(name: string): Promise<void> {
    const group = this.group;
    return group.exclusively(async () => {
      const host = this.#host(name);
      const leader = await this.#leaderReaching(host);
      if (host.raft?.isLearner) throw new ValueError(`${name} is a learner: promote it first`);
      if (host !== leader) await group.transferLeadership(leader, host);
      if ((await group.followed()) !== host) throw new Error(`${name} has not become the leader`);
    });
  }

  /** Returns the leader, once `host` has caught up with it. */
  async #leaderReaching(host: Host): Promise<Host> {
    const group = this.group;
    const leader = await group.followed();
    await group.catchUp(host);
    if (hasQuorum(group, host)) return leader;
    throw new ValueError(`${host.name} cannot reach the leader: heal the cluster first`);
  }

  async #stepDown(leader: Host): Promise<void> {
    const group = this.group;
    const successor = group.hosts.find(
      (host) => host !== leader && hasQuorum(group, host) && !host.raft?.isLearner,
    );
    if (successor === undefined) {
      throw new ValueError(`cannot remove ${leader.name}: it is the last voting member`);
    }
    await group.catchUp(successor);
    await group.transferLeadership(leader, successor);
  }

  partition(...groups: readonly (readonly string[])[]): Fault {
    if (!groups.every(Array.isArray)) {
      throw new ValueError("partition() takes arrays of names: partition(['m1'], ['m2', 'm3'])");
    }
    const sides = groups.map((names) => new Set(names.map((name) => this.#host(name).name)));
    const fault = this.#replace('partition', {
      ...CUT,
      covers: (from, to) =>
        from !== null && to !== null && !sides.some((side) => side.has(from) && side.has(to)),
    });
    return this.logged(fault, 'partition', ...groups);
  }

  isolate(name: string, options: { readonly clients?: boolean } = {}): Fault {
    const { hasClients } = this.#host(name);
    checkFields('isolate()', options, { clients: 'a boolean' });
    const fault = this.group.network.faults.add({
      ...CUT,
      covers: (from, to) => from === name || to === name,
      clientsOf: options.clients === true ? name : undefined,
    });
    if (options.clients === true && hasClients) fault.hits++;
    if (options.clients === true) fault.onClear(() => this.group.clients.expectDisconnects());
    return this.logged(fault, 'isolate', name, options);
  }

  disturb(from: string, to: string, how: LinkFault): Fault {
    embedded(this.group, 'disturb()');
    checkFields('disturb()', how, { delay: null, loss: 'a number' });
    const { delay = 0, loss = 0 } = how;
    if (!(loss >= 0 && loss <= 1)) throw new ValueError(`loss must be from 0 to 1, not ${loss}`);
    for (const name of [from, to]) this.#host(name);
    if (from === to) {
      throw new ValueError(`disturb() needs two different members, not ${to} twice`);
    }
    const fault = this.#replace(`${from} ${to}`, {
      loss,
      delayMs: delayOf(delay),
      covers: (sender, receiver) => sender === from && receiver === to,
    });
    return this.logged(fault, 'disturb', from, to, how);
  }

  pause(name: string): Fault {
    return this.member(name).pause();
  }

  disturbDisk(name: string, fault?: DiskFault): Fault {
    return this.member(name).disturbDisk(fault);
  }

  link(options: LinkOptions = {}): Promise<ClientLink> {
    return this.group.link(() => this.#allClientUrls(), options);
  }

  close(): Promise<void> {
    return this.group.withVerdict(async () => {
      const clients = [...this.#handles.values()].map((handle) => handle.closeClient());
      await Promise.all([...clients, this.#client?.close(), this.group.close()]);
    });
  }

  #addHost({ name, peerUrls }: StoredMembers[number]): Host {
    const group = this.group;
    const { isInMemory, settings } = group.plan;
    this.#lastNumber = Math.max(this.#lastNumber, Number(name.slice(1)));
    return group.addHost({
      name,
      ...(isInMemory ? {} : { dataDir: join(settings.dataDir ?? group.tempDir(), name) }),
      ...(peerUrls === undefined ? {} : { listenPeerUrls: peerUrls }),
    });
  }

  async #dropHost(host: Host): Promise<void> {
    const { hosts } = this.group;
    await Promise.all([this.#handles.get(host)?.closeClient(), host.stop('together')]);
    hosts.splice(hosts.indexOf(host), 1);
    host.ports.release();
    this.#handles.delete(host);
  }

  async #membersChanged(): Promise<void> {
    const group = this.group;
    const { dataDir } = group.plan.settings;
    if (dataDir !== undefined) await writeMembersFile(dataDir, group.hosts);
    if (this.#client === null) this.#client = group.connect(this.#allClientUrls());
    else this.#client.setEndpoints(this.#allClientUrls());
    await group.rerouteLinks();
  }

  #allClientUrls(): readonly string[] {
    return this.group.hosts.flatMap(({ clientUrls }) => clientUrls);
  }

  #replace(key: string, rule: PeerRule): Fault {
    this.#replaceable.get(key)?.clear();
    const fault = this.group.network.faults.add(rule);
    this.#replaceable.set(key, fault);
    return fault;
  }

  #host(name: string): Host {
    const found = this.group.hosts.find((host) => host.name === name);
    if (found !== undefined) return found;
    const given = typeof name === 'object' ? '(pass its name, not an object)' : name;
    throw new ValueError(`unknown member ${given}: the cluster has ${this.names.join(', ')}`);
  }

  #handle(host: Host): MemberHandle {
    return this.#handles.getOrInsertComputed(host, () => new MemberHandle(this.group, host));
  }
}
