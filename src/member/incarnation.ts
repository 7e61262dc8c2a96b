/**
 * Runs a member's components (`components.ts`), from the opening of its backend to the closing. A
 * member normally has one such incarnation. If the backend must be rebuilt, `supervisor.ts` stops
 * it and opens another.
 */

import { DataCheck } from '../background/data-check.ts';
import { EtcdError, errors, rethrowFirst } from '../base/errors.ts';
import { hexId } from '../base/types.ts';
import type { BackgroundTasks } from '../cluster/periodic.ts';
import { effective } from '../config/start.ts';
import { OnlineRepair } from '../repair/online-repair.ts';
import { walReach } from '../repair/wal-reach.ts';
import type { Replica } from '../replica/replica.ts';
import { withJitter } from '../server/calls/jitter.ts';
import { isRepairable } from '../storage/repairable.ts';
import { AvailabilityLog } from './availability-log.ts';
import { type Components, openComponents, type Setup } from './components.ts';
import { debugVars } from './observation/debug-vars.ts';
import type { MemberPorts } from './ports.ts';
import { checkPeerUrls, publish, whenPeersKnown } from './publish.ts';
import { checkForSplit } from './split-check.ts';
import type { Incarnation, StopMode } from './supervisor.ts';

/**
 * A member compares its configured peer URLs with those in the cluster's member list once it has
 * published its name and client URLs through Raft. If it cannot publish, for lack of a quorum, it
 * compares them after this many election timeouts. It waits because it may still have to receive an
 * update of its URLs that was made while it was down.
 */
const URL_CHECK_ELECTIONS = 3;

export class MemberIncarnation implements Incarnation {
  readonly components: Components;
  readonly replica: Replica;
  readonly #ports: MemberPorts;
  readonly #setup: Setup;
  /** Releases the components. */
  readonly #stack: AsyncDisposableStack;
  /** Compares the keys with those of the peers. It ends when the replica stops. */
  readonly #dataCheck: DataCheck | null;
  readonly #availability: AvailabilityLog;
  readonly #runTasks: (nowMs: number) => void;
  #stopped: Promise<void> | null = null;

  /** Opens the components and starts Raft. The member then serves its peers, but no clients yet. */
  static async open(ports: MemberPorts, setup: Setup): Promise<MemberIncarnation> {
    await using onFailure = new AsyncDisposableStack();
    const stack = onFailure.use(new AsyncDisposableStack());
    const components = await openComponents(ports, setup, stack);
    const incarnation = new MemberIncarnation(ports, setup, components, stack);
    incarnation.#servePeers();
    onFailure.move();
    return incarnation;
  }

  private constructor(
    ports: MemberPorts,
    setup: Setup,
    components: Components,
    stack: AsyncDisposableStack,
  ) {
    const { clock, log, boundary, observation, startup } = ports;
    const { config } = setup;
    const { store, peerClient: peers } = components;
    const { replica } = store;
    this.#ports = ports;
    this.#setup = setup;
    this.#stack = stack;
    this.components = components;
    this.replica = replica;
    this.#dataCheck = config.extSkipDataCheck
      ? null
      : new DataCheck({
          config,
          clock,
          log,
          boundary,
          replica,
          peers,
          metrics: observation.repair,
        });
    const { electionTimeoutMs } = effective(config);
    this.#availability = new AvailabilityLog(replica, log, electionTimeoutMs, startup);
    this.#runTasks = boundary.all(this.#backgroundTasks());
  }

  #servePeers(): void {
    const { log, network, probe } = this.#ports;
    const { config, joiner } = this.#setup;
    const { transport, api, v2 } = this.components;
    const { replica } = this;
    transport.serve({
      ...api.peerApi,
      v2Store: v2.status,
      requestComparison: () => this.#dataCheck?.request(),
      called: joiner?.called,
    });
    replica.start(() => this.#tick());
    probe?.started({ replica, api });
    log.info('now serving peer/client/metrics', {
      'local-member-id': hexId(replica.memberId),
      'initial-advertise-peer-urls': config.initialAdvertisePeerUrls,
      'listen-peer-urls': config.listenPeerUrls,
      'advertise-client-urls': network.advertisedUrls,
      'listen-client-urls': network.clientUrls,
      'listen-metrics-urls': config.listenMetricsUrls,
    });
  }

  /** Publishes the member through Raft, checks that it belongs to its cluster, and serves clients. */
  async serve(): Promise<void> {
    const { clock, log, boundary, network } = this.#ports;
    const { config, joiner } = this.#setup;
    const { clusterVersion, peerClient: peers } = this.components;
    const { replica } = this;
    await whenPeersKnown(replica, clock);
    await joiner?.whenReached(replica);
    await publish({ replica, clock }, clusterVersion, config, network.advertisedUrls);
    this.#throwIfStopped();
    this.#notePublished();
    await checkForSplit({ config, clock, boundary, log, replica, peers, joiner });
    this.#throwIfStopped();
    await this.#dataCheck?.caughtUp();
    this.#throwIfStopped();
    // A member that has joined as a learner would refuse most requests, so it is promoted first.
    await joiner?.finish(replica);
    this.#throwIfStopped();
    this.#serveClients();
    // Run the background tasks now instead of at the next heartbeat. In a new cluster, one of them
    // makes the leader set the cluster version, which other members may be waiting for.
    this.#tick();
  }

  #throwIfStopped(): void {
    if (this.#stopped !== null || this.replica.stopping.aborted) throw errors.stopped;
  }

  #notePublished(): void {
    const { log, network } = this.#ports;
    const { config } = this.#setup;
    const clientUrls = network.advertisedUrls.join(' ');
    this.#availability.isPublished = true;
    log.info('published local member to cluster through raft', {
      'local-member-id': hexId(this.replica.memberId),
      'local-member-attributes': `{Name:${config.name} ClientURLs:[${clientUrls}]}`,
      'cluster-id': hexId(this.replica.clusterId),
      'publish-timeout': `${effective(config).requestTimeoutMs / 1000}s`,
    });
  }

  #serveClients(): void {
    const { network, observation, probe } = this.#ports;
    const { api, v2, orderPolicy } = this.components;
    const { replica } = this;
    const lags = (): boolean => !probe?.appliesPromptly && replica.view().members.list().length > 1;
    network.serve({
      methods: orderPolicy ? withJitter(api.methods, orderPolicy, lags) : api.methods,
      nameOf: api.nameOf,
      responses: api.responses,
      kv: api.services.kv,
      replica,
      observation,
      v2: v2.api,
      debugVars: () => debugVars(replica),
      isDamaged: this.#setup.hooks.isDamaged,
    });
  }

  #tick(): void {
    if (!this.#stack.disposed) this.#runTasks(this.#ports.clock.monotonic());
  }

  /** Returns the work that is done once per heartbeat, in this order. */
  #backgroundTasks(): BackgroundTasks {
    const { clock, log, directory, network, observation, startup } = this.#ports;
    const { config, hooks } = this.#setup;
    const { api, v2, monitors, backups, scrub } = this.components;
    const { replica } = this;
    const { tracer } = observation;
    const availability = this.#availability;
    const urlCheckMs =
      clock.monotonic() + URL_CHECK_ELECTIONS * effective(config).electionTimeoutMs;
    let checksUrls = directory.backends !== null;
    let { applied } = replica;
    return {
      'startup progress'() {
        // A member has caught up once it has applied its own publication. Later entries only show
        // that the cluster is busy.
        const isCatchingUp = !availability.isPublished && replica.applied > applied;
        applied = replica.applied;
        if (isCatchingUp || observation.isReceivingSnapshot) startup?.progressed();
      },
      availability: (nowMs) => availability.tick(nowMs),
      'peer URLs'(nowMs) {
        if (!checksUrls || (nowMs < urlCheckMs && !availability.isPublished)) return;
        checksUrls = false;
        return checkPeerUrls({ replica, clock }, config, network.resolve, log);
      },
      ...api.backgroundTasks,
      connections: () => network.tick(),
      traces: tracer && ((nowMs) => tracer.tick(nowMs)),
      'v2 expiry': v2.expire,
      ...monitors.backgroundTasks,
      'data comparison': () => (hooks.isDamaged() ? undefined : this.#dataCheck?.tick()),
      backups: config.extBackupDir === '' ? null : (nowMs) => backups.tick(nowMs),
      scrub: (nowMs) => (hooks.isDamaged() ? undefined : scrub?.tick(nowMs)),
    };
  }

  onlineRepair(damage: Error): OnlineRepair | null {
    const { directory, yieldToLoop } = this.#ports;
    const { store, donors } = this.components;
    const { engine, replica } = store;
    if (!isRepairable(engine)) return null;
    const walReaches = walReach(directory.disk, effective(this.#setup.config).walDir, replica.wal);
    const index = replica.view().store;
    return new OnlineRepair({ engine, donors, index, walReaches, yieldToLoop }, damage);
  }

  stop(how: StopMode | 'repair'): Promise<void> {
    this.#stopped ??= this.#stop(how).catch(rethrowFirst);
    return this.#stopped;
  }

  /** Takes leave of clients and peers, and then releases the components. */
  async #stop(how: StopMode | 'repair'): Promise<void> {
    const { network, observation, yieldToLoop } = this.#ports;
    const { orderPolicy } = this.components;
    const { replica } = this;
    await using stack = this.#stack;
    // However the member stops, no timer of `orderPolicy` may outlast it.
    stack.defer(() => orderPolicy?.end());
    if (how === 'repair') {
      network.suspendClients();
      // Yield to the event loop before the replica is stopped. Damage is reported synchronously
      // from inside a read of the backend, so the replica's loop may still be on the call stack.
      await yieldToLoop();
      if (!replica.stopping.aborted) await this.#tryTransferLeadership();
      replica.abandon();
      network.suspendPeers();
      const role = { state: 'follower', lead: null, term: replica.term } as const;
      observation.replica.roleChanged(role, replica.memberId);
    } else if (how === 'killed') {
      replica.abandon();
      await network.close();
    } else {
      // Release the watch events that `orderPolicy` delays, before the watches are cancelled.
      // Synced watchers then still receive the events of all acknowledged writes.
      orderPolicy?.end();
      await network.drain();
      // If all members stop `together`, none could take over.
      if (how === 'alone') await this.#tryTransferLeadership();
    }
  }

  /** Transfers leadership, so that the other members need not wait for an election timeout. */
  async #tryTransferLeadership(): Promise<void> {
    try {
      await this.components.api.leaderTransfer.transferBeforeStop();
    } catch (error) {
      if (!(error instanceof EtcdError)) throw error;
      this.#ports.log.warn('leadership transfer failed', { error: error.message });
    }
  }
}
