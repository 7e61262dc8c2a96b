/** The host of a member that runs in this process. */

import { must } from '../../../base/assert.ts';
import { errors } from '../../../base/errors.ts';
import type { Fault } from '../../../base/fault.ts';
import type { ClusterId, MemberId } from '../../../base/types.ts';
import { configFromOptions, type GivenSettings } from '../../../config/options.ts';
import type { LeaseView } from '../../../lease/lessor.ts';
import {
  type Member,
  type OpenedMember,
  openMember,
  type StopMode,
} from '../../../member/member.ts';
import { MemoryDataDir } from '../../../member/memory-data-dir.ts';
import { orderPolicyOf } from '../../../member/order-policy.ts';
import type { Caller } from '../../../server/calls/access.ts';
import type { RpcGate } from '../../../server/calls/rpc-gate.ts';
import type { Interceptor } from '../calls/interceptor.ts';
import { advertisingLinks } from '../faults/discovery.ts';
import { DiskFaults } from '../faults/disk.ts';
import { lagging } from '../faults/lag.ts';
import { Pause } from '../faults/pause.ts';
import type { PeerNetwork } from '../faults/peers.ts';
import type { LeaseHolders } from '../leases/holders.ts';
import type { Link } from '../link.ts';
import type { Plan } from '../options.ts';
import { WriteBarrier } from '../state/write-barrier.ts';
import type { Time } from '../time/time.ts';
import { Host, type RaftStatus } from './host.ts';
import type { Topology } from './quorum.ts';
import type { ServerLogs } from './server-logs.ts';

export interface Surroundings extends Topology<EmbeddedHost> {
  readonly plan: Plan;
  readonly time: Time;
  readonly network: PeerNetwork;
  readonly isCluster: boolean;
  readonly calls: Interceptor;
  readonly logs: ServerLogs;
  readonly leases: LeaseHolders;
  readonly healthyLeases: { check(lease: LeaseView): void };
  readonly outages: {
    connected(): void;
    gate(inner: RpcGate, linkOf: (caller: Caller) => Link | null): RpcGate;
  };
  /** Returns the link, if any, behind the connection from `address` to one of `listenUrls`. */
  linkOf(address: string, listenUrls: readonly string[]): Link | undefined;
}

/** The state of one member run, from binding the ports to closing them. */
interface Run {
  readonly opened: OpenedMember;
  member: Member | null;
  onRunning: () => void;
  isReady: boolean;
}

export class EmbeddedHost extends Host {
  readonly pause: Pause;
  readonly disk: DiskFaults;
  readonly writes: WriteBarrier = new WriteBarrier();
  /** The in-memory data directory, or null for a member on disk. */
  directory: MemoryDataDir | null;
  /** The most recent member, running or not. */
  latest: Member | null = null;
  /** Whether the member still runs, but takes no new calls. */
  isRefusing = false;
  readonly #around: Surroundings;
  #run: Run | null = null;
  #stopped: Promise<void> = Promise.resolve();

  constructor(settings: GivenSettings, around: Surroundings) {
    super(settings, around.plan);
    this.directory = around.plan.isInMemory ? new MemoryDataDir() : null;
    // Without peers, only a client can notice a pause.
    this.pause = new Pause(!around.isCluster && settings.initialCluster === undefined);
    this.disk = new DiskFaults(around.time.delayClock);
    this.#around = around;
  }

  get running(): Member | null {
    return this.#run?.member ?? null;
  }

  get raft(): RaftStatus | null {
    return this.running?.replica ?? null;
  }

  get isPaused(): boolean {
    return this.pause.isPaused;
  }

  get isReady(): boolean {
    return this.#run?.isReady === true;
  }

  get memberId(): MemberId | null {
    return this.latest?.memberId ?? null;
  }

  get clusterId(): ClusterId | null {
    return this.latest?.clusterId ?? null;
  }

  get hadData(): boolean {
    return this.latest?.replica.restarted === true;
  }

  get hasClusterVersion(): boolean {
    return Boolean(this.running?.replica.view().clusterVersion);
  }

  get hasClients(): boolean {
    return this.pause.hasSockets;
  }

  async listen(): Promise<void> {
    await this.#stopped;
    const { plan, time, network, isCluster, logs, outages, calls } = this.#around;
    this.disk.hasFailed = false;
    await this.takePorts();
    const { config } = configFromOptions(this.settings);
    const clock = this.pause.clock(time.clock);
    const opened = await openMember({
      config,
      log: await logs.open(config, isCluster ? `${this.name} ` : ''),
      clock,
      memory: this.directory,
      bootstrapsTogether: isCluster && plan.isInMemory,
      wrapPeers: (peers) => lagging(network.peers(this, peers), orderPolicyOf(config, clock)),
      aroundRequest: network.requests(this),
      wrapDisk: this.disk.over,
      before: (gate) => calls.unhit.gate(this.#intercept(this.writes.gate(gate))),
      onClient: (socket) => {
        this.pause.silence(socket);
        outages.connected();
        // A gRPC client may wait for the server's first bytes before it calls.
        if (this.isPaused) calls.unhit.noteClient();
      },
      onHttpClient: () => calls.unhit.noteClient(),
      onRunning: (member) => {
        run.member = member;
        this.latest = member;
        this.starts++;
        if (plan.kit.keepAlive !== true) member.unref();
        this.severClients(network.seversClientsOf(this.name));
        this.#logStart(member);
        run.onRunning();
      },
      onFatal: (error) => this.fail(error),
      onRemoved: () => {
        if (this.#run === run) this.leave();
      },
    });
    const run: Run = { opened, member: null, onRunning: () => undefined, isReady: false };
    this.#run = run;
    this.configure({ listenClientUrls: opened.clientUrls, listenPeerUrls: opened.peerUrls });
    if (plan.kit.advertiseHost !== undefined && plan.settings.advertiseClientUrls === undefined) {
      this.configure({ advertiseClientUrls: this.clientUrls });
    }
  }

  #intercept(gate: RpcGate): RpcGate {
    const { name, pause } = this;
    const linkOf = (address: string): Link | undefined =>
      this.#around.linkOf(address, this.listenUrls);
    // Clients of a Unix socket share one address without a port, so their link is unknown.
    const callersLink = ({ address }: Caller): Link | null =>
      address?.includes(':') ? (linkOf(address) ?? null) : null;
    // Remember each paused call's link, which cannot be looked up once its connection has closed.
    const linksAtPause = new WeakMap<Caller, Link | null>();
    const holderOf = (caller: Caller): Link | null =>
      linksAtPause.get(caller) ?? callersLink(caller);
    const noted = this.#around.leases.gate(gate, name, holderOf);
    const clientUrlsOf = (id: MemberId): readonly string[] | undefined =>
      this.#around.hosts.find(({ memberId }) => memberId === id)?.clientUrls;
    const intercepted = this.#around.calls.gate({
      name,
      pause,
      gate: advertisingLinks(noted, holderOf, clientUrlsOf),
      linkOf: (caller) => holderOf(caller)?.name ?? null,
    });
    const onHeld = (caller: Caller): void => void linksAtPause.set(caller, callersLink(caller));
    const paused = pause.gate(intercepted, onHeld);
    const { outages, time } = this.#around;
    if (time.throttle === null) return paused;
    return outages.gate(time.throttle.gate(paused, onHeld), callersLink);
  }

  /** Records the start in the call log, and from then on each election won and lease expired. */
  #logStart({ replica }: Member): void {
    const { log } = this.#around.calls;
    log.note('member', `${this.name} started`);
    replica.onLeaseExpiry = (id, revoked) => {
      const lease = replica.view().lessor.get(id);
      log.noteExpiry(this.name, lease, revoked);
      if (lease !== null) this.#around.healthyLeases.check(lease);
    };
    let loggedTerm = 0;
    const look = (): void => {
      if (!replica.isLeader || replica.term === loggedTerm) return;
      loggedTerm = replica.term;
      log.note('leader', `${this.name} became the leader in term ${loggedTerm}`);
    };
    replica.onLeaderChange(look);
    look();
  }

  start(once: GivenSettings = {}): Promise<void> {
    const run = must(this.#run, 'the host listens');
    return new Promise((resolve, reject) => {
      run.onRunning = resolve;
      this.ready = run.opened.start(configFromOptions({ ...this.settings, ...once }).config).then(
        () => {
          run.isReady = true;
        },
        (error: unknown) => {
          // Being stopped while waiting for a quorum is not a failure.
          if (this.#run !== run) return;
          this.#run = null;
          throw error;
        },
      );
      this.ready.then(resolve, reject);
    });
  }

  override fail(error: unknown): void {
    super.fail(error, this.disk.hasFailed);
  }

  stop(ending: StopMode): Promise<void> {
    const run = this.#run;
    if (run === null) return this.#stopped;
    this.#run = null;
    this.isRefusing = false;
    const { calls } = this.#around;
    calls.log.noteFault('member', `${this.name} ${ending === 'killed' ? 'crashed' : 'stopped'}`);
    const stopped = run.member?.close(ending) ?? run.opened.close();
    // The next start awaits `#stopped`, so it must not reject. The caller still gets the error.
    this.#stopped = stopped.catch(() => undefined);
    calls.stopped(this.name, errors.stopped);
    this.pause.clear();
    return stopped;
  }

  override crash(): Promise<void> {
    // The next start uses a copy of the synced data, which the dying member cannot write to.
    this.directory = this.directory?.afterPowerLoss() ?? null;
    return this.stop('killed');
  }

  override async wipe(): Promise<void> {
    if (this.directory === null) await super.wipe();
    else this.directory = new MemoryDataDir();
  }

  freeze(): Fault {
    return this.pause.begin();
  }

  severClients(isSevered: boolean): void {
    this.running?.severClients(isSevered);
  }

  refuseClients(): void {
    this.isRefusing = true;
    this.pause.clear();
    this.running?.refuseClients();
  }

  heal(): void {
    this.disk.clear();
    this.pause.clear();
  }

  /** Describes whatever now keeps this member from serving as usual. */
  *outages(): Iterable<string> {
    if (this.running === null || this.isRefusing) yield `${this.name} was down`;
    if (this.pause.isPaused) yield `${this.name} was paused`;
    if (this.disk.hasFault) yield `the disk of ${this.name} had a fault`;
  }
}
