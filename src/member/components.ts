/**
 * Opens the parts of a member that depend on its data. `openComponents` lists them in the order in
 * which they start, and `incarnation.ts` runs them.
 */

import { Backups } from '../background/backups.ts';
import { createMonitors, type Monitors } from '../background/monitors.ts';
import { createScrub } from '../background/scrub.ts';
import type { OrderPolicy } from '../base/order-policy.ts';
import type { MemberId } from '../base/types.ts';
import { ClusterVersion } from '../cluster/cluster-version.ts';
import { chooseStart } from '../cluster/first-start.ts';
import type { Periodic } from '../cluster/periodic.ts';
import { behaviorOf } from '../config/behavior.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { pageOfEngine } from '../repair/pages.ts';
import { type Donors, RowExchange } from '../repair/row-exchange.ts';
import type { Start } from '../replica/bootstrap/bootstrap.ts';
import { isRepairable } from '../storage/repairable.ts';
import { v2Backend } from '../v2/backend.ts';
import { Traffic } from '../v2/traffic.ts';
import type { AuthProviders } from './auth-providers.ts';
import { orderPolicyOf } from './order-policy.ts';
import type { MemberPorts, PeerRequester, PeerTransport, SelfJoin } from './ports.ts';
import { type OpenDataDir, openReplicatedStore, type ReplicatedStore } from './replicated-store.ts';
import { createApi, type MemberApi } from './services.ts';
import type { FaultHooks } from './supervisor.ts';
import { createV2, type V2Parts } from './v2.ts';

/** What an incarnation gets from the member, besides the ports. */
export interface Setup {
  readonly config: Settings;
  /** Whether an earlier incarnation has applied `--force-new-cluster`. */
  readonly wasForced: boolean;
  readonly bootstrapsTogether: boolean;
  readonly auth: AuthProviders;
  /** Carries out `--ext-join`, and is set only with that flag. */
  readonly joiner: SelfJoin | undefined;
  readonly hooks: FaultHooks;
  /** Aborted when the member stops. */
  readonly signal: AbortSignal;
  readonly onRemoved: () => void;
}

/**
 * Opens the components, and puts the release of each on `stack`. They stop in the reverse order,
 * except that a running backup or scrub is awaited only after the replica has stopped.
 */
export async function openComponents(
  ports: MemberPorts,
  setup: Setup,
  stack: AsyncDisposableStack,
): Promise<Components> {
  const peerClient = ports.network.openPeerClient();
  stack.defer(() => peerClient.close());

  // No callback may refer to `dataDir`. It can hold a key index and WAL entries that were loaded in
  // advance, which would then stay in memory.
  const dataDir = await ports.directory.open(setup.hooks.onDamage);
  stack.adopt(dataDir.engine, (engine) => engine.close());
  // A backup or scrub reads the backend, and may be waiting for the replica, so it ends between them.
  const awaitedLater = stack.use(new AsyncDisposableStack());

  const core = await openCore(ports, setup, peerClient, dataDir);
  const { replica } = core.store;
  stack.defer(() => replica.close());
  stack.defer(() => setup.auth.passwords.close());

  const api = openApi(ports, setup, core);
  const v2 = openV2(ports, setup, core, api);

  const monitors = openMonitors(ports, setup, core);
  stack.defer(() => monitors.close());

  const backups = openBackups(ports, setup, core);
  stack.defer(() => awaitOn(awaitedLater, backups.close()));

  const scrub = openScrub(ports, setup, core);
  stack.defer(() => awaitOn(awaitedLater, scrub?.close()));

  await setup.joiner?.opened(replica);
  await untilStopped(
    setup.signal,
    () => void monitors.close(),
    () => monitors.begin(replica.restarted),
  );
  return { ...core, api, v2, monitors, backups, scrub };
}

/** Makes `stack` wait for work that has begun. Until then, its failure does not count as unhandled. */
function awaitOn(stack: AsyncDisposableStack, work: Promise<void> | undefined): void {
  work?.catch(() => undefined);
  stack.defer(() => work);
}

/** The replicated store and its connections, on which the other components are built. */
interface Core {
  /** The backend, the WAL, Raft and the state machine. */
  readonly store: ReplicatedStore;
  /** Carries Raft's messages. */
  readonly transport: PeerTransport;
  /** Makes the other requests to peers, such as for a lease's TTL. */
  readonly peerClient: PeerRequester;
  /** The other members, as a source of the rows that this member has lost. */
  readonly donors: Donors;
  /** Counts Raft's messages for the statistics of the v2 API. */
  readonly traffic: Traffic;
  readonly clusterVersion: ClusterVersion;
  /** With `--ext-behave-as 3.7`, it varies the orders that etcd leaves open. */
  readonly orderPolicy: OrderPolicy | undefined;
}

export interface Components extends Core {
  /** The v3 services, for clients and for peers. */
  readonly api: MemberApi;
  readonly v2: V2Parts;
  /** The periodic checks of versions, corruption, certificates and files. */
  readonly monitors: Monitors;
  readonly backups: Backups;
  /** Looks for damage in the backend and the WAL. An in-memory member has none. */
  readonly scrub: Periodic | null;
}

async function openCore(
  ports: MemberPorts,
  setup: Setup,
  peerClient: PeerRequester,
  dataDir: OpenDataDir,
): Promise<Core> {
  const { clock, log, network, observation, probe } = ports;
  const { config, joiner, hooks } = setup;
  const { engine } = dataDir;
  const orderPolicy = orderPolicyOf(config, clock);
  const traffic = new Traffic(clock);
  // The transport needs the member's IDs, which the replica learns while it opens.
  const connected = Promise.withResolvers<Pick<Core, 'transport' | 'donors'>>();
  const store: ReplicatedStore = await openReplicatedStore({
    config,
    clock,
    random: ports.random,
    yieldToLoop: ports.yieldToLoop,
    orderPolicy,
    wasForced: setup.wasForced,
    dataDir,
    heapBytes: ports.heapBytes,
    log,
    observation: {
      replica: { ...observation.replica, ...probe?.observer },
      compactions: (size) => observation.compactions(size),
      defragmentation: observation.defragmentation,
    },
    checkpointSizes: probe?.checkpointSizes,
    socketClock: ports.socketClock,
    appliesPromptly: probe?.appliesPromptly,
    toleratesStalls: ports.toleratesStalls && behaviorOf(config).toleratesStalls,
    failsOverFast: ports.failsOverFast && allowsFastFailover(config),
    auth: setup.auth,
    v2: v2Backend,
    start: () => joiner?.start() ?? decideStart(ports, setup, peerClient),
    membersAt: (url, ms) => peerClient.members(url, ms),
    isInMemory: ports.directory.backends === null,
    connect(ids, onRemote) {
      const transport = network.connect(ids, onRemote);
      const exchange = new RowExchange(transport.peers, {
        self: ids.memberId,
        clock,
        log,
        members: () => membersThatMayAskForRows(store),
        read: (range) => pageOfEngine(engine, range),
      });
      connected.resolve({ transport, donors: exchange });
      return config.enableV2 ? traffic.observe(exchange.peers) : exchange.peers;
    },
    onFatal(error) {
      probe?.failed(error);
      hooks.onFatal(error);
    },
    onRemoved: () => reportRemoval(setup, store),
  });
  const { transport, donors } = await connected.promise;
  const clusterVersion = new ClusterVersion({
    replica: store.replica,
    peers: peerClient,
    remotes: store.replica.remotes,
    requestTimeoutMs: effective(config).requestTimeoutMs,
    monotonic: clock.monotonic,
    log,
  });
  return { store, transport, peerClient, donors, traffic, clusterVersion, orderPolicy };
}

/**
 * A member that has just joined has an empty member list, so it uses the peers that it was given
 * when it joined. It has no rows to offer but must respond, because a peer that gets no response
 * assumes that this member runs Go's etcd.
 */
function membersThatMayAskForRows({ replica }: ReplicatedStore): MemberId[] {
  const known = replica.view().members.list();
  return (known.length > 0 ? known : replica.remotes).map(({ id }) => id);
}

function reportRemoval({ joiner, hooks, onRemoved }: Setup, { replica }: ReplicatedStore): void {
  if (joiner === undefined) return onRemoved();
  joiner.removed(replica).then(onRemoved, (error: unknown) => {
    hooks.onFatal(error);
    // A removed member that is still starting waits for a quorum that will never accept it.
    // Stopping the replica makes that wait, and so the start, fail.
    replica.abandon();
  });
}

/**
 * Whether the member may campaign before the election timeout when the leader refuses connections.
 * That requires pre-vote: without it, one follower with a broken link to a healthy leader would
 * force an election on the whole cluster.
 */
function allowsFastFailover(config: Settings): boolean {
  return config.preVote && !config.extDisableFastFailover && behaviorOf(config).failsOverFast;
}

/** Decides whether a member without a WAL bootstraps or joins a cluster. */
function decideStart(
  { clock, log, network: { resolve } }: MemberPorts,
  { config, bootstrapsTogether, signal }: Setup,
  peers: PeerRequester,
): Promise<Start> {
  const { requestTimeoutMs } = effective(config);
  const deps = { config, clock, log, peers, resolve, signal, requestTimeoutMs, bootstrapsTogether };
  return untilStopped(
    signal,
    () => peers.close(),
    () => chooseStart(deps),
  );
}

function openApi(ports: MemberPorts, { config, auth, hooks }: Setup, core: Core): MemberApi {
  const { clock, random, yieldToLoop, log, observation, socketClock } = ports;
  const { store, peerClient, clusterVersion, orderPolicy } = core;
  const { replica, size } = store;
  const api = createApi({
    config,
    clock,
    random,
    yieldToLoop,
    log,
    observation,
    socketClock,
    store,
    auth,
    peers: peerClient,
    clusterVersion,
    orderPolicy,
    // In memory, only a fork of the test kit looks restored, and no client has seen more of it.
    isRestored: () => ports.directory.backends !== null && replica.isRestored,
    isDamaged: hooks.isDamaged,
    pacesWatches: ports.pacesWatches ?? false,
  });
  observation.observe({ replica, size, watch: api.services.watch, responses: api.responses });
  return api;
}

function openV2(
  { clock, yieldToLoop, log, boundary }: MemberPorts,
  { config, auth: { passwords } }: Setup,
  { store: { replica }, traffic, peerClient }: Core,
  { methods }: MemberApi,
): V2Parts {
  const deps = { config, clock, yieldToLoop, log, boundary, replica, passwords, methods, traffic };
  return createV2(deps, peerClient);
}

function openMonitors(
  { log, boundary, observation }: MemberPorts,
  { config }: Setup,
  { store, peerClient, clusterVersion }: Core,
): Monitors {
  return createMonitors({
    config,
    log,
    boundary,
    replica: store.replica,
    peers: peerClient,
    clusterVersion,
    metrics: observation.repair,
    checkCertificates: observation.checkCertificates,
    requestTimeoutMs: effective(config).requestTimeoutMs,
  });
}

function openBackups(
  { clock, log, directory, observation }: MemberPorts,
  { config, hooks }: Setup,
  { store: { engine, replica } }: Core,
): Backups {
  return new Backups({
    config,
    clock,
    log,
    disk: directory.disk,
    engine,
    replica,
    metrics: observation.backup,
    inMemory: directory.backends === null,
    isDamaged: hooks.isDamaged,
  });
}

function openScrub(
  { clock, log, directory: { disk }, observation }: MemberPorts,
  { config }: Setup,
  { store: { engine, replica } }: Core,
): Periodic | null {
  if (!isRepairable(engine)) return null;
  return createScrub({ config, clock, disk, engine, replica, log, metrics: observation.repair });
}

/** Runs `work`. If the member stops meanwhile, calls `cancel` and rejects once `work` settles. */
async function untilStopped<T>(
  signal: AbortSignal,
  cancel: () => void,
  work: () => Promise<T>,
): Promise<T> {
  signal.throwIfAborted();
  signal.addEventListener('abort', cancel);
  return work().finally(() => {
    signal.removeEventListener('abort', cancel);
    signal.throwIfAborted();
  });
}
