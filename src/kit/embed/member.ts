/** `startEtcd` and the `Etcd` that it returns: a member inside another program, usually a test. */

import { must } from '../../base/assert.ts';
import type { Fault } from '../../base/fault.ts';
import { hexId, type MemberId } from '../../base/types.ts';
import { ValueError } from '../../base/value-error.ts';
import type { EtcdClient } from '../../client/client.ts';
import type { Text } from '../../client/kv/pairs.ts';
import type { ConnectOptions } from '../../client/transport/connection.ts';
import type { WatchEvent } from '../../client/watch/watch.ts';
import type { MemberStep } from '../../cluster/member-changes.ts';
import type { Member } from '../../member/member.ts';
import type { Registry } from '../../metrics/prom-registry.ts';
import type { CallControls, Outage } from './calls/types.ts';
import { MemberOutage } from './calls/unhit.ts';
import type { DiskFault } from './faults/disk.ts';
import type { EmbeddedGroup } from './group/embedded-group.ts';
import type { EmbeddedHost } from './group/embedded-host.ts';
import type { Group } from './group/group.ts';
import type { Host } from './group/host.ts';
import type { ServerLog } from './group/server-logs.ts';
import type { ExpiredLease, ExpireOptions } from './leases/expiry.ts';
import type { ClientLink, LinkOptions } from './link.ts';
import { embedded, openGroup } from './open-group.ts';
import { type EtcdOptions, planOf, withDefaultDataDir } from './options.ts';
import type { Rewindable } from './state/checkpoints.ts';
import type { Difference, SeedValue } from './state/contents.ts';
import { StoreHandle } from './store-handle.ts';

/**
 * A member, returned by `startEtcd` or `EtcdCluster.member`. Methods that need a
 * running member, such as `dump`, `fork` and `pause`, fail with a `ValueError` if it is stopped.
 */
export interface Etcd extends AsyncDisposable, CallControls, Rewindable {
  /** The member's name: the option `name`, or `m1`, `m2` and so on in a cluster. */
  readonly name: string;
  /** The member ID in hexadecimal, as etcd prints it. */
  readonly memberId: string;
  /** The cluster ID in hexadecimal. */
  readonly clusterId: string;
  /** Where clients connect, for example `http://127.0.0.1:41234`. */
  readonly clientUrls: string[];
  /** Where other members connect. */
  readonly peerUrls: readonly string[];
  /** Whether this member believes that it is the leader. */
  readonly isLeader: boolean;
  /** A client of this member, with `connectOptions`. It is closed with the member. */
  readonly client: EtcdClient;
  /** The TLS settings and credentials to pass to `connect`. */
  readonly connectOptions: ConnectOptions;
  /** The path of the CA certificate that `tls: true` generated, for `--cacert`; otherwise null. */
  readonly caFile: string | null;
  /**
   * The seed that decides orderings that etcd does not guarantee, such as that of concurrent calls.
   * Pass it as the option `orderSeed` to repeat them. Null with `behaveAs: 'etcd-node'`.
   */
  readonly orderSeed: number | null;
  /** The etcd program that the member runs, or null if it runs in this process. */
  readonly program: string | null;
  /**
   * Advances manual time by a duration such as '30s', or by milliseconds. Resolves when everything
   * that became due has happened. A lease of `client` that expired has its signal aborted by then.
   * The timers of clients in real time do not follow, so healthy clients lose their leases too.
   * To expire only those of one client, use `expireLeases`. Such clients may also miss an outage,
   * which fails the test, so test faults in real time. It waits for etcd, and not for your service's reaction.
   *
   * @throws `ValueError` unless the member was started with `time: 'manual'`.
   * @example
   * ```ts
   * import { startEtcd } from 'etcd-node';
   *
   * await using etcd = await startEtcd({ time: 'manual' });
   * const lease = await etcd.client.lease(60, { keepAlive: false });
   * await etcd.client.put('session', 'open', { lease });
   * await etcd.advance('2m');
   * console.log(await etcd.client.get('session')); // null
   * ```
   */
  advance(duration: string | number): Promise<void>;
  /**
   * Expires the leases that `key` or `prefix` selects, and returns them. All other leases stay. It
   * works in real time too. The holder learns of the loss at its next renewal,
   * unless `notifyHolder` is set.
   *
   * @throws `ValueError` if no lease has such a key, or without a quorum.
   * @example
   * ```ts
   * await etcd.client.put('leader', 'a', { lease: await etcd.client.lease(60) });
   * await etcd.expireLeases({ key: 'leader', notifyHolder: true });
   * console.log(await etcd.client.get('leader')); // null
   * ```
   */
  expireLeases(options: ExpireOptions): Promise<readonly ExpiredLease[]>;
  /** Makes the disk slow, full or broken. Replaces the previous fault; no argument clears it. */
  disturbDisk(fault?: DiskFault): Fault;
  /** Freezes the member like SIGSTOP: connections stay open, and requests wait. */
  pause(): Fault;
  /**
   * Shuts the member down until `restart`. It keeps its data and ports; `client` stays open. Like
   * etcd, it first serves its open streams for up to 7 s: see the option `downtime`.
   */
  stop(): Promise<Outage>;
  /**
   * Like `stop`, but kills the member without warning. In memory it also loses unsynced data, as in
   * a power loss.
   *
   * @throws `ValueError` if the member is already stopped.
   */
  crash(): Promise<Outage>;
  /**
   * Starts the member again with its ports and data, stopping it first if it runs. `client` and
   * the links reconnect, and their watches and leases continue. Without a quorum this resolves at
   * once, and the member serves clients when there is one. The member first stays away for as long
   * as etcd would: see the option `downtime`.
   *
   * @throws `ValueError` if the member was removed from its cluster, or is a closed single member.
   * @example
   * ```ts
   * await etcd.client.put('mode', 'fast');
   * await etcd.crash();
   * await etcd.restart();
   * console.log(await etcd.client.get('mode')); // fast
   * ```
   */
  restart(): Promise<Outage>;
  /**
   * Opens a proxy with its own URLs, on which a client's traffic can be cut, delayed or held.
   *
   * @throws `ValueError` if an open link has the same name.
   */
  link(options?: LinkOptions): Promise<ClientLink>;
  /** Clears all faults, in a cluster those of all members. */
  heal(): void;
  /** Starts an independent in-memory copy on new ports, with the history, leases and users. */
  fork(): Promise<Etcd>;
  /**
   * Returns to the initial state (empty, seeded or as forked) on the same URLs, and clears all
   * faults and the call log. Watches, leases and locks of `client` are aborted. In a cluster it
   * resets every member.
   *
   * @throws `ValueError` if `dataDir` held data before the start, or a member that was started
   * separately has joined.
   * @throws `UnhitFaultError` after the reset, if a fault has tested nothing.
   */
  reset(): Promise<void>;
  /**
   * Returns all keys and values, in a form that `seed` accepts. An entry that is not UTF-8 is an
   * object, as in `etcdctl export`; write `dump<SeedValue>()` for such a store.
   */
  dump<Value extends SeedValue = string>(): Promise<Record<string, Value>>;
  /** Returns the changes to a key that have not been compacted, oldest first. */
  history(key: Text): Promise<readonly WatchEvent[]>;
  /**
   * Returns the keys that changed between two revisions. A `from` of 0 or 1 is the empty store,
   * and `to` defaults to the current revision.
   *
   * @throws `CompactedError` if either revision is compacted.
   */
  diff(from: number, to?: number): Promise<Record<string, Difference>>;
  /**
   * Changes several members in one step (joint consensus), which requires that all members run
   * etcd-node. Resolves with the IDs of all members once the change is complete, so that removed
   * members may be switched off. If it needs members that have not started, it resolves once it
   * has begun.
   *
   * @throws `ValueError` if a member ID is not hexadecimal.
   * @throws `EtcdError` if the cluster refuses the change.
   */
  changeMembers(steps: readonly MembershipStep[]): Promise<readonly string[]>;
  /**
   * Returns a prom-client registry with the member's live metrics, except `process_*`. It is valid
   * until the member restarts.
   */
  metricsRegistry(): Promise<Registry>;
  /**
   * Returns the most recent log lines, in a cluster those of all members.
   *
   * @throws `ValueError` without the option `keepLog`.
   */
  serverLog(): ServerLog;
  /**
   * Stops the member and closes `client`. A single member also closes its links, and loses its data
   * if that is in memory. A member of a cluster keeps its data for `restart`.
   *
   * @throws `UnhitFaultError` after closing a single member, if a fault has tested nothing.
   */
  close(): Promise<void>;
}

/**
 * One step of `Etcd.changeMembers`. `add` takes peer URLs, and adds a voting member unless
 * `isLearner` is true. `remove` and `promote` take a member ID in hexadecimal. Only the leader can
 * promote.
 */
export type MembershipStep =
  | { readonly add: readonly string[]; readonly isLearner?: boolean }
  | { readonly remove: string }
  | { readonly promote: string };

/**
 * Starts a member and resolves when it accepts writes. Data is kept in memory unless `dataDir` is
 * set. etcd's flags are options too, in camelCase.
 *
 * @throws `ValueError` if an option is unknown or invalid.
 * @throws `ListenError` if an address is in use.
 * @throws `EngineError` if the data directory is in use.
 * @throws `TlsError` if a certificate or key is unusable.
 * @throws `BootstrapError` if the member cannot create or join its cluster.
 * @throws `EmbeddedOnlyError` if an option does not work with `program`.
 * @example
 * ```ts
 * import { startEtcd } from 'etcd-node';
 *
 * await using etcd = await startEtcd({ seed: { mode: 'fast' } });
 * console.log(etcd.clientUrls); // Any etcd client can connect to these URLs.
 * console.log(await etcd.client.get('mode')); // fast
 * ```
 */
export async function startEtcd(options: EtcdOptions = {}): Promise<Etcd> {
  const group = await openGroup(withDefaultDataDir(planOf(options)), false);
  const host = group.addHost();
  await group.start();
  return new MemberHandle(group, host);
}

/** Implements `Etcd` for one member. The object stays valid across restarts and resets. */
export class MemberHandle extends StoreHandle implements Etcd, Outage {
  readonly name: string;
  /** The outage of its cluster's latest `restart`, which returns this member as the handle. */
  outage: Fault = new MemberOutage();
  readonly #host: Host;
  /** The client is created on first use, so that it does not slow down the start. */
  #client: EtcdClient | null = null;
  /**
   * The member's number of starts when `client` was closed, or null while the client is open. After
   * a restart, the `client` getter creates a new client.
   */
  #closedAt: number | null = null;

  constructor(group: Group, host: Host) {
    super(group, { member: host.name });
    this.name = host.name;
    this.#host = host;
  }

  get member(): Member {
    return must(this.#inside('member').host.latest, 'the member has started');
  }

  /** Returns the group and the host for `what`, which needs a member in this process. */
  #inside(what: string): { group: EmbeddedGroup; host: EmbeddedHost } {
    return { group: embedded(this.group, what), host: this.#host as EmbeddedHost };
  }

  get memberId(): string {
    return hexId(must(this.#host.memberId, 'the member has started'));
  }

  get clusterId(): string {
    return hexId(must(this.#host.clusterId, 'the member has started'));
  }

  get clientUrls(): string[] {
    return this.#host.clientUrls;
  }

  get peerUrls(): readonly string[] {
    return this.#host.peerUrls;
  }

  get isLeader(): boolean {
    return this.#host.raft?.isLeader === true;
  }

  get client(): EtcdClient {
    const { isRunning, starts } = this.#host;
    if (this.#closedAt !== null && isRunning && starts !== this.#closedAt) {
      this.#client = null;
      this.#closedAt = null;
    }
    this.#client ??= this.group.connect(this.clientUrls);
    if (this.#closedAt !== null) void this.#client.close();
    return this.#client;
  }

  protected checkCan(use: string): void {
    if (use === 'inject') this.checkRunning();
    else if (use === 'wait') this.group.checkOpen();
  }

  disturbDisk(fault: DiskFault = {}): Fault {
    const { disk } = this.#inside('disturbDisk()').host;
    return this.loggedDelay(disk.set(fault), 'disturbDisk', fault, fault.delay ?? 0);
  }

  pause(): Fault {
    this.checkRunning();
    return this.logged(this.#host.freeze(), 'pause');
  }

  link(options: LinkOptions = {}): Promise<ClientLink> {
    return this.group.link(() => this.clientUrls, options);
  }

  async fork(): Promise<Etcd> {
    const { group, host } = this.#inside('fork()');
    const fork = await group.fork(host);
    return new MemberHandle(fork, must(fork.hosts[0], 'a host'));
  }

  async changeMembers(steps: readonly MembershipStep[]): Promise<readonly string[]> {
    const group = embedded(this.group, 'changeMembers()');
    const members = await group.time.during(this.member.changeMembers(steps.map(stepOf)));
    await group.time.during(group.spread(this.member));
    return members.map(({ id }) => hexId(id));
  }

  async metricsRegistry(): Promise<Registry> {
    embedded(this.group, 'metricsRegistry()');
    return this.member.metricsRegistry();
  }

  async close(): Promise<void> {
    const group = this.group;
    if (!group.isCluster) return group.withVerdict(() => this.closeClientAnd(() => group.close()));
    const stop = (): Promise<Fault> => this.#host.stop('alone').then(() => new MemberOutage());
    await group.promptly(() => this.closeClientAnd(stop));
  }

  stop(): Promise<Fault> {
    return this.group.promptly(() => this.group.shutDown(this.#host, 'stop'));
  }

  async crash(): Promise<Fault> {
    this.group.checkOpen();
    return this.group.promptly(() => this.group.crash(this.#host));
  }

  restart(): Promise<Fault> {
    return this.group.exclusively(() => this.group.restart(this.#host));
  }

  optional(): this {
    this.outage.optional();
    return this;
  }

  expiredLeases(ids: readonly bigint[]): readonly bigint[] {
    return embedded(this.group, 'advance()').expiredLeases(ids);
  }

  checkRunning(): void {
    this.group.checkRunning(this.#host);
  }

  checkResettable(): void {
    this.group.checkResettable();
  }

  async closeClient(): Promise<void> {
    this.#closedAt = this.#host.starts;
    await this.#client?.close();
  }

  async closeClientAnd<T>(stop: () => Promise<T>): Promise<T> {
    return (await Promise.all([this.closeClient(), stop()]))[1];
  }

  protected read<T>(_what: string, work: (client: EtcdClient) => Promise<T>): Promise<T> {
    return this.group.read(this.#host, work);
  }
}

function stepOf(step: MembershipStep): MemberStep {
  const idOf = (hex: string): MemberId => {
    if (/^[0-9a-f]+$/i.test(hex)) return BigInt(`0x${hex}`) as MemberId;
    throw new ValueError(`invalid member ID ${hex}: expected hex, as in memberId`);
  };
  if ('remove' in step) return { remove: idOf(step.remove) };
  return 'promote' in step ? { promote: idOf(step.promote) } : step;
}
