/**
 * Builds a member from its configuration and its ports (`ports.ts`). The server program, the test
 * kit and the simulator all call `assembleMember`, and differ only in the ports that they pass.
 */

import { must } from '../base/assert.ts';
import type { Engine } from '../base/ports.ts';
import type { ClusterId, MemberId } from '../base/types.ts';
import type { ChangeMembers } from '../cluster/member-changes.ts';
import type { Settings } from '../config/flags.ts';
import { closingFields } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { Registry } from '../metrics/prom-registry.ts';
import type { KeyIndexLookup } from '../repair/lost-rows.ts';
import type { Replica } from '../replica/replica.ts';
import type { Unlock } from '../storage/lock.ts';
import type { Backends, MemberPorts } from './ports.ts';
import { type RebuildOptions, rebuildBackend } from './rebuild/rebuild.ts';
import { openRun, type Parts } from './run.ts';
import type { MemberServices } from './services.ts';
import type { AuthParts } from './storage.ts';
import { type StopMode, Supervisor } from './supervisor.ts';

interface AssemblyOptions extends MemberPorts {
  readonly config: Settings;
  /**
   * Set by the test kit and the simulator when they start all initial members of a new cluster at
   * once. The member then skips etcd's check with its peers that it has not "already been
   * bootstrapped".
   */
  readonly bootstrapsTogether: boolean;
  /** Aborting this controller cancels startup. Closing the member also aborts it. */
  readonly stopping: AbortController;
  /** Called when the member serves its peers and begins to wait for a quorum. */
  readonly onRunning: (member: AssembledMember) => void;
  /**
   * Called when a disk failure or a bug has stopped the replica. The caller of `assembleMember`
   * should then close the member.
   */
  readonly onFatal: (error: unknown) => void;
  /**
   * Called when this member was removed from the cluster. The caller of `assembleMember` should
   * then close the member.
   */
  readonly onRemoved: () => void;
}

export interface AssembledMember {
  /**
   * The ID can change: with `--ext-join`, a member whose data is beyond repair removes itself from
   * the cluster and joins again under a new ID.
   */
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  /**
   * When a damaged backend is rebuilt, `replica`, `engine` and `served` are replaced by new
   * objects. Read these properties at each use instead of keeping their values.
   */
  readonly replica: Replica;
  readonly engine: Engine;
  readonly served: Pick<MemberServices, 'services' | 'methods'>;
  readonly changeMembers: ChangeMembers;
  readonly metricsRegistry: () => Promise<Registry>;
  close(stopMode?: StopMode): Promise<void>;
}

/**
 * Starts a member, and resolves when it serves clients. The member owns its listeners, the lock on
 * the data directory and the metrics. It keeps them while a damaged backend is rebuilt, and
 * releases them when it is closed or if startup fails.
 */
export async function assembleMember(options: AssemblyOptions): Promise<AssembledMember> {
  const { log, directory, network, observation, openAuth, stopping } = options;
  const { disk, backends } = directory;
  let firstAuth: AuthParts | null = null;
  let unlock: Unlock | null = null;
  let member: AssembledMember | null = null;
  let closed: Promise<void> | null = null;
  let { config } = options;
  const { signal } = stopping;
  const joiner = options.openJoiner?.({ ...options, signal });
  const supervisor = new Supervisor({
    ...options,
    disk,
    metrics: observation.repair,
    async open(hooks) {
      const auth = firstAuth ?? openAuth();
      firstAuth = null;
      const wasForced = options.config.forceNewCluster && !config.forceNewCluster;
      const parts = { config, wasForced, auth, joiner, signal };
      const run = await openRun({ ...options, ...hooks, ...parts });
      // Safety: `--force-new-cluster` applies only to the first time that the backend is opened. If
      // it applied again after a rebuild, it would remove the members that were added since.
      if (config.forceNewCluster) config = { ...config, forceNewCluster: false };
      return run;
    },
    rebuild:
      backends &&
      ((damage, keyIndex) => rebuild({ ...options, config }, backends, damage, keyIndex)),
    replace: joiner && ((loss) => joiner.replace(loss)),
  });
  const close = (stopMode: StopMode = 'alone'): Promise<void> => {
    closed ??= closeWithLog(options, async () => {
      try {
        await supervisor.close(stopMode);
      } finally {
        joiner?.close();
        await observation.close();
        await network.close();
        await unlock?.();
      }
    });
    return closed;
  };
  try {
    // `openAuth` validates `--auth-token`. Call it first, so that an invalid value fails the start
    // before anything is created on disk.
    firstAuth = openAuth();
    unlock = await directory.lock();
    if (joiner !== undefined) await joiner.resume();
    await supervisor.start(() => {
      member = memberOf(() => supervisor.run.parts, observation, close);
      options.onRunning(member);
    });
    return must<AssembledMember>(member, 'the member is running');
  } catch (error) {
    const reason = error instanceof Error ? error.message : `${error}`;
    if (member === null) log.error('bootstrap failed', { error: reason });
    await close();
    throw error;
  }
}

function memberOf(
  parts: () => Parts,
  observation: MemberPorts['observation'],
  close: AssembledMember['close'],
): AssembledMember {
  return {
    get memberId() {
      return parts().storage.replica.memberId;
    },
    clusterId: parts().storage.replica.clusterId,
    get replica() {
      return parts().storage.replica;
    },
    get engine() {
      return parts().storage.engine;
    },
    get served() {
      return parts().served;
    },
    changeMembers: (...args) => parts().served.changeMembers(...args),
    metricsRegistry: () => observation.metricsRegistry(),
    close,
  };
}

async function rebuild(
  options: AssemblyOptions,
  backends: Backends,
  damage: Error,
  keyIndex: KeyIndexLookup,
) {
  const { config, clock, random, yieldToLoop, log, openAuth, directory, network, stopping } =
    options;
  network.suspendClients();
  const peerClient = network.openPeerClient();
  const connect: RebuildOptions['connect'] = (ids, onRemote) => {
    network.suspendPeers();
    const transport = network.connect(ids, onRemote);
    transport.serve(null);
    return transport.peers;
  };
  const ports = { clock, random, yieldToLoop, log, openAuth, disk: directory.disk, backends };
  const { signal } = stopping;
  try {
    return await rebuildBackend(
      { ...ports, config, peerClient, connect, keyIndex, signal },
      damage,
    );
  } finally {
    network.suspendPeers();
    peerClient.close();
  }
}

/**
 * Runs `close` between etcd's two log lines for a shutdown. As in etcd, a failed startup logs these
 * lines too.
 */
export async function closeWithLog(
  { config, log }: { readonly config: Settings; readonly log: Log },
  close: () => Promise<void>,
): Promise<void> {
  const fields = closingFields(config);
  log.info('closing etcd server', fields);
  await close();
  log.info('closed etcd server', fields);
}
