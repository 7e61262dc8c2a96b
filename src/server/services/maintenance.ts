/**
 * The Maintenance service: status, alarms, hashes, defragmentation, snapshots, leadership transfer
 * and downgrade.
 */

import { createHash } from 'node:crypto';
import { compactionsFinished, type Defragmentation } from '../../background/defragmentation.ts';
import type { DatabaseSize } from '../../background/space.ts';
import { Code, EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { Engine } from '../../base/ports.ts';
import type { MemberId, Revision } from '../../base/types.ts';
import {
  clusterVersionText,
  isBefore,
  oneMinorBelow,
  parseVersion,
  SERVER_VERSION,
} from '../../base/version.ts';
import type { LeaderTransfer } from '../../cluster/leader.ts';
import {
  AlarmAction,
  type AlarmMember,
  AlarmType,
  DowngradeAction,
  type DowngradeRequest,
  type DowngradeResponse,
  type ResponseHeader,
  type SnapshotResponse,
} from '../../codec/gen/etcdserverpb.ts';
import type { Maintenance as Rows } from '../../codec/gen/methods.ts';
import { behaviorOf } from '../../config/behavior.ts';
import { gateEnabled } from '../../config/kinds.ts';
import { shownQuota } from '../../config/start.ts';
import { hashDatabase } from '../../replica/apply/state-hash.ts';
import { openImage } from '../../replica/snapshot/snapshot-file.ts';
import { type Caller, LOCAL_CALLER } from '../calls/access.ts';
import { drained, type Output, type Service } from '../calls/rpc.ts';
import { headerAt, type ServiceContext } from './context.ts';
import { logServingStatus, type Serving } from './grpc-health.ts';
import { Slots } from './slots.ts';

interface Database {
  readonly engine: Engine;
  readonly size: DatabaseSize;
  readonly defragmentation: Defragmentation;
  readonly isDamaged?: (() => boolean) | undefined;
}

const ALARM_NAMES: Readonly<Record<number, string>> = {
  [AlarmType.NOSPACE]: 'NOSPACE',
  [AlarmType.CORRUPT]: 'CORRUPT',
};

export type Maintenance = Service<typeof Rows, 'Status'>;

export function createMaintenance(
  context: ServiceContext,
  { engine, size, defragmentation, isDamaged = () => false }: Database,
  serving: Serving,
  leaderTransfer: LeaderTransfer,
): Maintenance {
  const { config, clock, yieldToLoop, log, replica, access, orderPolicy } = context;
  const observer = context.observation.maintenance;
  const header = (revision?: Revision): ResponseHeader => headerAt(context, revision);
  const hashes = new Slots(limits.hashesMax, context.responses);
  const hashing = <T>(
    caller: Caller,
    work: () => Promise<T>,
    ended: (seconds: number) => void,
  ): Promise<T> => {
    // A hash computation keeps its slot after its client has cancelled. `hashes.wanted` counts only
    // uncancelled calls, so a new request waits for such a slot instead of being refused.
    if (hashes.wanted >= limits.hashesMax) return Promise.reject(errors.tooManyRequests);
    return hashes.run(caller, async () => {
      await authorizeAfterWait(context, caller);
      const started = clock.monotonic();
      const result = await work();
      ended((clock.monotonic() - started) / 1000);
      return result;
    });
  };
  /** Lists local damage as a CORRUPT alarm. Raising a real alarm would stop the whole cluster. */
  const withDamage = (alarms: readonly AlarmMember[]): readonly AlarmMember[] => {
    const own = { memberId: replica.memberId, alarm: AlarmType.CORRUPT };
    const isOwn = ({ memberId, alarm }: AlarmMember) =>
      memberId === own.memberId && alarm === own.alarm;
    return !isDamaged() || alarms.some(isOwn) ? alarms : [...alarms, own];
  };
  return {
    async alarm(request, caller) {
      if (request.action === AlarmAction.GET) await access.requireUser(caller);
      else await access.requireAdmin(caller);
      const { GET, ACTIVATE, DEACTIVATE } = AlarmAction;
      if (![GET, ACTIVATE, DEACTIVATE].some((action) => action === request.action)) {
        throw new EtcdError(Code.INVALID_ARGUMENT, 'etcdserver: unknown alarm action');
      }
      const outcome = await replica.propose('alarm', request, undefined, { caller });
      const { action, alarm } = request;
      const isListing = action === GET && (alarm === AlarmType.NONE || alarm === AlarmType.CORRUPT);
      const alarms = isListing ? withDamage(outcome.alarms) : outcome.alarms;
      return { header: header(), alarms: orderPolicy?.shuffled('map', alarms) ?? alarms };
    },

    status() {
      const messages: string[] = [];
      const { alarms, members, clusterVersion, downgradeInfo } = replica.view();
      if (replica.lead === null) messages.push(errors.noLeader.message);
      if (isDamaged()) messages.push(errors.storageDamaged.message);
      if (replica.isInDoubt) messages.push(errors.keysInDoubt.message);
      for (const { memberId, alarm } of orderPolicy?.shuffled('map', alarms.list()) ??
        alarms.list()) {
        messages.push(`memberID:${memberId} alarm:${ALARM_NAMES[alarm] ?? alarm}`);
      }
      return {
        header: header(),
        version: SERVER_VERSION,
        dbSize: size.total,
        leader: replica.lead ?? (0n as MemberId),
        raftIndex: replica.commit,
        raftTerm: replica.term,
        raftAppliedIndex: replica.applied,
        errors: messages,
        dbSizeInUse: size.inUse,
        isLearner: members.get(replica.memberId)?.isLearner ?? false,
        // The cluster version is also reported as the storage version.
        storageVersion: clusterVersion,
        dbSizeQuota: shownQuota(config),
        downgradeInfo,
      };
    },

    hash(_request, caller = LOCAL_CALLER) {
      const work = async () => {
        await replica.flush();
        const { revision } = replica.view().store;
        const hash = await hashDatabase(engine, yieldToLoop);
        return { header: header(revision), hash };
      };
      return hashing(caller, work, observer.hashed);
    },

    async hashKV({ revision }, caller = LOCAL_CALLER) {
      // The peer port passes no caller.
      const work = () => replica.hashKv(revision, replica.stopping, caller !== LOCAL_CALLER);
      const result = await hashing(caller, work, observer.revisionHashed);
      if (result instanceof EtcdError) throw result;
      const { hash, compactRevision, hashRevision, currentRevision } = result;
      return { header: header(currentRevision), hash, compactRevision, hashRevision };
    },

    async defragment() {
      if (behaviorOf(config).defragmentsOnline) await compactionsFinished(replica);
      log.info('starting defragment');
      if (gateEnabled(config.featureGates, 'StopGRPCServiceOnDefrag')) {
        logServingStatus(log, 'NOT_SERVING', 'defrag is active');
        serving.set(false);
      }
      try {
        await defragmentation.run(() => replica.flush());
        log.info('finished defragment');
      } catch (error) {
        log.warn('failed to defragment', { error: String(error) });
        throw error;
      } finally {
        logServingStatus(log, 'SERVING');
        serving.set(true);
      }
      return { header: null };
    },

    /** As in etcd, the response has no header. */
    async moveLeader({ targetId }) {
      await leaderTransfer.moveLeader(targetId);
      return { header: null };
    },

    downgrade: createDowngrade(context),

    snapshot: createSnapshot(context, engine),
  };
}

export function createSnapshot(
  context: ServiceContext,
  engine: Engine,
): Service<typeof Rows, 'Status'>['snapshot'] {
  // Limit concurrent snapshots: each one pins the disk space of rows deleted while it runs.
  const snapshots = new Slots(limits.snapshotsMax, context.responses);
  return (_request, caller, output) =>
    snapshots.run(caller, async () => {
      await authorizeAfterWait(context, caller);
      await streamSnapshot(context, engine, caller, output);
    });
}

/**
 * Authorizes a call again if it had to wait for a slot. In the meantime, authentication may have
 * been enabled or the caller's token revoked.
 */
async function authorizeAfterWait({ access }: ServiceContext, caller: Caller): Promise<void> {
  if (caller.account?.hasWaited === true) await access.requireAdmin(caller);
}

/**
 * Streams this member's state in etcd's snapshot format: a bbolt file followed by its SHA-256. It
 * respects backpressure and yields to the event loop, but has no rate limit, so that a backup
 * finishes as soon as possible.
 */
async function streamSnapshot(
  { clock, yieldToLoop, replica, observation, responses }: ServiceContext,
  engine: Engine,
  caller: Caller,
  output: Output<SnapshotResponse>,
): Promise<void> {
  const isFull = (): boolean =>
    output.bufferedBytes > Math.min(limits.snapshotBufferedBytesMax, responses.streamBytesMax);
  const pace = async (): Promise<void> => {
    if (isFull()) await drained(output, caller);
    else await yieldToLoop();
    if (caller.cancelled) throw errors.contextCanceled;
    if (replica.stopping.aborted) throw errors.stopped;
  };
  await replica.flush();
  await pace();
  if (replica.isInDoubt) throw errors.keysInDoubt;
  const version = replica.view().clusterVersion;
  const started = clock.monotonic();
  const image = await openImage(engine, pace);
  try {
    const hash = createHash('sha256');
    let remainingBytes = image.bytes;
    const send = (blob: Uint8Array): void =>
      output.send({ header: null, remainingBytes, blob, version });
    for await (const blob of image.read()) {
      hash.update(blob);
      remainingBytes -= blob.length;
      send(blob);
      if (isFull()) await pace();
    }
    send(hash.digest());
    observation.maintenance.snapshotSent((clock.monotonic() - started) / 1000);
  } finally {
    await image.close();
  }
}

const INT64_MAX = 2n ** 63n - 1n;

/**
 * Normalizes a downgrade target to `major.minor.0`, or returns `null` if it is invalid. Like etcd,
 * it accepts `3.6` and any semantic version, but no leading "v".
 */
export function targetVersionOf(text: string): string | null {
  return minorOf(text) ?? minorOf(`${text}.0`);
}

function minorOf(text: string): string | null {
  const numbers = /^(\d+)\.(\d+)\.(\d+)(?:-[0-9A-Za-z.-]*)?(?:\+[0-9A-Za-z.-]*)?$/.exec(text);
  const [major = '', minor = '', patch = ''] = numbers?.slice(1) ?? [];
  if (numbers === null || [major, minor, patch].some((part) => BigInt(part) > INT64_MAX)) {
    return null;
  }
  return `${BigInt(major)}.${BigInt(minor)}.0`;
}

/**
 * Creates the Downgrade handler, which validates, enables or cancels a downgrade to the previous
 * minor version so that members of that version can join. The leader performs the downgrade
 * (`cluster/cluster-version.ts`).
 */
export function createDowngrade(context: Pick<ServiceContext, 'replica' | 'log'>) {
  const { replica, log } = context;
  /** Every response carries the current cluster version as `major.minor`. */
  function response(): DowngradeResponse {
    const [major, minor] = replica.view().clusterVersion.split('.');
    return { header: headerAt(context), version: `${major}.${minor}` };
  }

  async function validate(target: string): Promise<void> {
    await replica.readBarrier();
    const cluster = parseVersion(replica.view().clusterVersion);
    if (cluster === null) throw errors.clusterVersionUnavailable;
    // etcd 3.4 has no downgrades, and crashes on an entry that enables one.
    if (target !== clusterVersionText(oneMinorBelow(cluster)) || isBefore(target, 4)) {
      throw errors.invalidDowngradeTargetVersion;
    }
    if (replica.view().downgradeInfo.enabled) throw errors.downgradeInProcess;
  }

  function parse(version: string): string {
    const target = targetVersionOf(version);
    if (target === null) throw errors.wrongDowngradeVersionFormat;
    return target;
  }

  async function enable(version: string, caller?: Caller): Promise<DowngradeResponse> {
    try {
      const ver = parse(version);
      await validate(ver);
      await replica.propose('downgradeInfoSet', { enabled: true, ver }, undefined, { caller });
    } catch (error) {
      log.warn('reject downgrade request', { error: etcdErrorMessage(error) });
      throw error;
    }
    return response();
  }

  /** As in etcd, a failure is only logged, and the client still gets a successful response. */
  async function cancel(caller?: Caller): Promise<DowngradeResponse> {
    try {
      await replica.readBarrier();
      if (!replica.view().downgradeInfo.enabled) throw errors.noInflightDowngrade;
      await replica.propose('downgradeInfoSet', { enabled: false, ver: '' }, undefined, { caller });
    } catch (error) {
      log.warn('failed to cancel downgrade', { error: etcdErrorMessage(error) });
    }
    return response();
  }

  return async (
    { action, version }: DowngradeRequest,
    caller?: Caller,
  ): Promise<DowngradeResponse> => {
    switch (action) {
      case DowngradeAction.VALIDATE: {
        const target = parse(version);
        if (replica.view().clusterVersion === '') throw errors.clusterVersionUnavailable;
        await validate(target);
        return response();
      }
      case DowngradeAction.ENABLE:
        return enable(version, caller);
      case DowngradeAction.CANCEL:
        return cancel(caller);
      default:
        throw errors.unknownMethod;
    }
  };
}

/** Returns the message of an `EtcdError`. Any other error is a bug and is rethrown. */
function etcdErrorMessage(error: unknown): string {
  if (error instanceof EtcdError) return error.message;
  throw error;
}
