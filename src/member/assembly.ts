/**
 * Builds a member. The server program, the test kit and the simulator all call `assembleMember`,
 * and differ only in the disk, network and clock that they pass (`ports.ts`).
 *
 * A member has two layers. This file has what lasts as long as the member: the lock on its data
 * directory, its listeners, its metrics and its supervisor. `components.ts` has what depends on the
 * data: the backend, Raft, the client API and the background tasks. `incarnation.ts` starts and
 * stops those together, and the supervisor begins a new incarnation if the backend is rebuilt.
 */

import { errorMessage, rethrowFirst } from '../base/errors.ts';
import type { Engine } from '../base/ports.ts';
import type { ClusterId, MemberId } from '../base/types.ts';
import type { Settings } from '../config/flags.ts';
import type { Registry } from '../metrics/prom-registry.ts';
import type { Replica } from '../replica/replica.ts';
import type { AuthProviders } from './auth-providers.ts';
import { MemberIncarnation } from './incarnation.ts';
import type { MemberPorts, SelfJoin } from './ports.ts';
import { rebuildFromPorts } from './rebuild/from-ports.ts';
import { MemberResources } from './resources.ts';
import type { MemberApi } from './services.ts';
import { type StopMode, Supervisor } from './supervisor.ts';

interface AssemblyOptions {
  readonly config: Settings;
  readonly ports: MemberPorts;
  /**
   * Set by the test kit and the simulator when they start all initial members of a new cluster at
   * once. The member then skips etcd's check with its peers that it has not "already been
   * bootstrapped".
   */
  readonly bootstrapsTogether: boolean;
  /** Aborting this controller cancels startup. The supervisor aborts it when it closes. */
  readonly stopping: AbortController;
  /** Called when the member serves its peers and begins to wait for a quorum. */
  readonly onRunning: (member: AssembledMember) => void;
  /** Called when a disk failure or a bug has stopped the replica. The caller then closes the member. */
  readonly onFatal: (error: unknown) => void;
  /** Called when this member was removed from the cluster. The caller then closes the member. */
  readonly onRemoved: () => void;
}

/**
 * Starts a member, and resolves when it serves clients.
 *
 * It stops in the reverse order, also after a failed start. The supervisor stops the incarnation,
 * which first drains the clients and hands leadership over. Then the joiner, the metrics and the
 * listeners close, and the lock goes last.
 */
export async function assembleMember(options: AssemblyOptions): Promise<AssembledMember> {
  const { config, ports } = options;
  const { log, directory, network, observation } = ports;
  const resources = new MemberResources(config, log);
  const { stack } = resources;
  // Safety: this place is reserved for the lock.
  const releasedLast = stack.use(new AsyncDisposableStack());
  // The caller has opened the listeners and the metrics, and the member owns them from here on.
  stack.defer(() => network.close());
  stack.defer(() => observation.close());
  let servesPeers = false;
  try {
    // An invalid `--auth-token` must fail the start before anything is created on disk. The
    // providers hold nothing until an incarnation uses them, which then closes them.
    const auth = ports.openAuth();

    const joiner = createJoiner(options);
    stack.defer(() => joiner?.close());

    const supervisor = createSupervisor(options, auth, joiner);
    stack.defer(() => supervisor.close(resources.stopMode));

    const unlock = await directory.lock();
    releasedLast.defer(() => unlock?.());

    // An earlier process may have been stopped while it replaced this member in its cluster.
    await joiner?.resume();
    const member = memberOf(supervisor, ports, resources);
    await supervisor.start(() => {
      servesPeers = true;
      options.onRunning(member);
    });
    return member;
  } catch (error) {
    if (!servesPeers) log.error('bootstrap failed', { error: errorMessage(error) });
    await resources.closeAfterFailure();
    throw error;
  }
}

export interface AssembledMember {
  /**
   * The ID can change: with `--ext-join`, a member whose data is beyond repair removes itself from
   * the cluster and joins again under a new ID.
   */
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  /**
   * `replica`, `engine` and `api` belong to the current incarnation. Read these properties at each
   * use instead of keeping their values.
   */
  readonly replica: Replica;
  readonly engine: Engine;
  readonly api: Pick<MemberApi, 'services' | 'methods'>;
  readonly changeMembers: MemberApi['changeMembers'];
  readonly metricsRegistry: () => Promise<Registry>;
  close(stopMode?: StopMode): Promise<void>;
}

function memberOf(
  supervisor: Supervisor<MemberIncarnation>,
  { observation }: MemberPorts,
  resources: MemberResources,
): AssembledMember {
  return {
    get memberId() {
      return supervisor.current.replica.memberId;
    },
    get clusterId() {
      return supervisor.current.replica.clusterId;
    },
    get replica() {
      return supervisor.current.replica;
    },
    get engine() {
      return supervisor.current.components.store.engine;
    },
    get api() {
      return supervisor.current.components.api;
    },
    changeMembers: (...args) => supervisor.current.components.api.changeMembers(...args),
    metricsRegistry: () => observation.metricsRegistry(),
    close: (stopMode) => resources.close(stopMode),
  };
}

/** Returns the object that carries out `--ext-join`, if that flag is set. */
function createJoiner({
  config,
  ports,
  stopping: { signal },
}: AssemblyOptions): SelfJoin | undefined {
  const { clock, random, log, boundary, directory, network, startup, openJoiner } = ports;
  return openJoiner?.({
    config,
    clock,
    random,
    log,
    boundary,
    directory,
    network,
    startup,
    signal,
  });
}

/** Tells the supervisor how to open an incarnation, rebuild the backend and replace the member. */
function createSupervisor(
  { config: given, ports, bootstrapsTogether, stopping, onFatal, onRemoved }: AssemblyOptions,
  firstAuth: AuthProviders,
  joiner: SelfJoin | undefined,
): Supervisor<MemberIncarnation> {
  const { clock, log, directory, observation } = ports;
  const { disk, backends } = directory;
  const { signal } = stopping;
  let config = given;
  let unusedAuth: AuthProviders | null = firstAuth;
  return new Supervisor({
    config,
    clock,
    disk,
    log,
    metrics: observation.repair,
    stopping,
    onFatal,
    async open(hooks) {
      const auth = unusedAuth ?? ports.openAuth();
      unusedAuth = null;
      const wasForced = given.forceNewCluster && !config.forceNewCluster;
      const setup = {
        config,
        wasForced,
        bootstrapsTogether,
        auth,
        joiner,
        hooks,
        signal,
        onRemoved,
      };
      const incarnation = await MemberIncarnation.open(ports, setup).catch(rethrowFirst);
      // Safety: `--force-new-cluster` applies only to the first time that the backend is opened. If
      // it applied again after a rebuild, it would remove the members that were added since.
      if (config.forceNewCluster) config = { ...config, forceNewCluster: false };
      return incarnation;
    },
    rebuild:
      backends &&
      ((damage, keyIndex) =>
        rebuildFromPorts(ports, { config, backends, keyIndex, signal }, damage)),
    replace: joiner && ((loss) => joiner.replace(loss)),
  });
}
