/**
 * The Lease service. Grants and revokes go through the log; only the primary lessor, the leader's,
 * keeps time, so keep-alives and remaining times are asked there, over the peer port if need be.
 */

import { type Identity, NOBODY } from '../../auth/identity.ts';
import type { Access as KeyAccess } from '../../auth/permissions.ts';
import { EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { type Key, type LeaseId, NO_LEASE, type Revision } from '../../base/types.ts';
import type { AskLeader } from '../../cluster/leader-calls.ts';
import type { LeaseTimes, PrimaryLeases } from '../../cluster/leases.ts';
import type {
  LeaseKeepAliveRequest,
  LeaseKeepAliveResponse,
  ResponseHeader,
} from '../../codec/gen/etcdserverpb.ts';
import type { Lease } from '../../codec/gen/methods.ts';
import { gateEnabled } from '../../config/kinds.ts';
import type { LeaseView } from '../../lease/lessor.ts';
import { inTurns } from '../../platform/clock.ts';
import { leaseGrantCost } from '../../replica/entry.ts';
import type { Access, Caller } from '../calls/access.ts';
import { drained, type Input, type Output, type Service } from '../calls/rpc.ts';
import { type Basis, headerAt } from './basis.ts';

/** How other members are asked. Both reject with `leaseNotFound` when the leader says so. */
export interface LeasePeers {
  /** The granted TTL. */
  leaseKeepAlive(url: string, id: LeaseId, signal: AbortSignal): Promise<number>;
  leaseTimeToLive(
    url: string,
    id: LeaseId,
    keys: boolean,
    signal: AbortSignal,
  ): Promise<LeaseTimes>;
}

export interface LeaseService extends Service<typeof Lease> {
  /** One keep-alive. */
  renew(request: LeaseKeepAliveRequest, caller?: Caller): Promise<LeaseKeepAliveResponse>;
  /** The same without a wait; `null` where there may be one. */
  renewNow(request: LeaseKeepAliveRequest): LeaseKeepAliveResponse | null;
  /** Called once per heartbeat interval. */
  tick(nowMs: number): void;
}

/** etcd: heartbeat intervals without a tick after which a leader doubts that it still is one. */
const SILENT_TICKS_MAX = 3;

export function createLease(
  basis: Pick<Basis, 'config' | 'clock' | 'breathe' | 'replica' | 'space' | 'access'>,
  primary: PrimaryLeases,
  askLeader: AskLeader,
  peers: LeasePeers,
): LeaseService {
  const { config, clock, breathe, replica, access, space } = basis;
  const leaseOf = (id: LeaseId): LeaseView | null => replica.view().lessor.get(id);
  const header = (revision?: Revision): ResponseHeader => headerAt(basis, revision);
  const renewsFast = gateEnabled(config.featureGates, 'FastLeaseKeepAlive');
  const silentMsMax = SILENT_TICKS_MAX * config.heartbeatInterval;
  let tickedMs = clock.monotonic();
  /** Silences so far, and the one after which this member was last known to lead. */
  let silences = 0;
  let clearedSilence = 0;

  /**
   * A process that was stopped for a while may still believe that it leads, and must not renew
   * leases that the new leader lets expire. etcd asks no more once it has ticked again, and a
   * process that goes on ticks before it looks at requests; here only a quorum ends the doubt.
   * If another member turns out to lead, the renewal is forwarded to it.
   */
  async function ensureLeadership(): Promise<void> {
    const silence = silences;
    if (!isDoubtful()) return;
    try {
      await replica.readBarrier();
    } catch (error) {
      if (error instanceof EtcdError) throw errors.notPrimaryLessor;
      throw error;
    }
    if (replica.lead === replica.memberId) clearedSilence = Math.max(clearedSilence, silence);
  }

  function isDoubtful(): boolean {
    return silences !== clearedSilence || clock.monotonic() - tickedMs >= silentMsMax;
  }

  async function renewHere(id: LeaseId, check: () => Promise<void>): Promise<number> {
    // One that is not there may have been granted and not be applied yet.
    if (!renewsFast || leaseOf(id) === null) await primary.caughtUp();
    await check();
    return primary.renew(id);
  }

  const service: LeaseService = {
    async leaseGrant(request, caller) {
      if (!space.fits(leaseGrantCost(request))) await space.refuse();
      // The id is drawn before proposing, so that every member grants the same one.
      const id = request.id === NO_LEASE ? replica.requestIds.nextLease() : request.id;
      const who = await access.known(caller);
      const ttl = Math.max(request.ttl, replica.view().lessor.minTtlSeconds);
      const granted = await replica.propose('leaseGrant', { id, ttl }, who);
      return {
        header: header(granted.revision),
        id: granted.id,
        ttl: granted.ttlSeconds,
        error: '',
      };
    },

    async leaseRevoke(request, caller) {
      const { revision } = await replica.propose(
        'leaseRevoke',
        request,
        await access.known(caller),
      );
      return { header: header(revision) };
    },

    leaseKeepAlive: (caller, output) => keepAlive(service, caller, output),

    renewNow({ id }) {
      if (!renewsFast || access.enabled || replica.stopping.aborted) return null;
      if (replica.lead !== replica.memberId || isDoubtful()) return null;
      const ttl = primary.renewNow(id);
      return ttl === null ? null : { header: header(), id, ttl };
    },

    async renew({ id }, caller) {
      const check = () => checkLeases(access, caller, 'write', () => [leaseOf(id)]);
      // etcd: the header is older than the renewal, so that its revision cannot be beyond that of a
      // concurrent revoke.
      const before = header();
      if (replica.lead === replica.memberId) await ensureLeadership();
      // The peer port does not know the caller, so a renewal is authorized before it is forwarded.
      if (replica.lead !== replica.memberId) await check();
      const ttl = await askLeader({
        here: () => renewHere(id, check),
        notHere: errors.notPrimaryLessor,
        there: (url, signal) => peers.leaseKeepAlive(url, id, signal),
        answers: [errors.leaseNotFound],
      }).catch(missingAs(0));
      return { header: before, id, ttl };
    },

    async leaseTimeToLive({ id, keys }, caller) {
      await access.known(caller);
      const { revision } = access.auth;
      if (keys) await checkLeases(access, caller, 'read', () => [leaseOf(id)]);
      const found = await askLeader({
        here: () => primary.timeToLive(id),
        notHere: errors.notPrimaryLessor,
        there: (url, signal) => peers.leaseTimeToLive(url, id, keys, signal),
        answers: [errors.leaseNotFound],
      }).catch(missingAs(null));
      if (found === null) return { header: header(), id, ttl: -1, grantedTtl: 0, keys: [] };
      if (keys && access.enabled && revision !== access.auth.revision) {
        throw errors.authOldRevision;
      }
      const { ttl, grantedTtl } = found;
      if (!keys) return { header: header(), id, ttl, grantedTtl, keys: [] };
      // Many may have waited for one answer of a quorum, and a lease may have 100 000 keys.
      await breathe();
      // What the leader names may be attached here only later. (etcd names it to anybody.)
      const named = { keys: found.keys };
      await checkLeases(access, caller, 'read', () => [named]);
      return { header: header(), id, ttl, grantedTtl, ...named };
    },

    async leaseLeases(_request, caller) {
      const ids = await inTurns(replica.view().lessor.leasesByExpiry(), breathe);
      await checkLeases(access, caller, 'read', () => ids.map((id) => leaseOf(id)));
      return { header: header(), leases: ids.map((id) => ({ id })) };
    },

    tick(nowMs) {
      if (nowMs - tickedMs >= silentMsMax) silences++;
      tickedMs = nowMs;
    },
  };
  return service;
}

/** etcd: a lease that is not there is an answer here, not an error. */
function missingAs<T>(value: T): (error: unknown) => T {
  return (error) => {
    if (error === errors.leaseNotFound) return value;
    throw error;
  };
}

/** One answer per request, in order; after the last request and its answer the stream ends. */
function keepAlive(
  lease: LeaseService,
  caller: Caller,
  output: Output<LeaseKeepAliveResponse>,
): Input<LeaseKeepAliveRequest> {
  const waiting: LeaseKeepAliveRequest[] = [];
  let working = false;
  let halfClosed = false;
  let over = false;
  const finish = (error: unknown): void => {
    if (over) return;
    over = true;
    output.end(error);
  };
  const work = async (): Promise<void> => {
    working = true;
    for (let next = waiting.shift(); next !== undefined && !over; next = waiting.shift()) {
      const renewed = await lease.renew(next, caller);
      if (over) return;
      output.send(renewed);
      if (output.bufferedBytes > limits.streamBufferedBytesMax) await drained(output, caller);
    }
    working = false;
    if (halfClosed) finish(null);
  };
  return {
    message(request) {
      if (over || caller.cancelled) return;
      const hasRoom = output.bufferedBytes <= limits.streamBufferedBytesMax;
      const renewed = working || !hasRoom ? null : lease.renewNow(request);
      if (renewed !== null) return output.send(renewed);
      if (waiting.length >= limits.keepAlivesQueuedMax) return finish(errors.tooManyRequests);
      waiting.push(request);
      if (!working) work().catch(finish);
    },
    halfClose() {
      halfClosed = true;
      if (!working) finish(null);
    },
    close() {
      over = true;
    },
  };
}

/**
 * Rejects who may not do this with every key of these leases: a lease belongs to nobody, and what
 * counts is the keys that are attached to it. Administrators may, whatever the revision at which
 * they were known.
 */
async function checkLeases(
  access: Access,
  caller: Caller | undefined,
  how: KeyAccess,
  leases: () => Iterable<{ readonly keys: Iterable<Key> } | null>,
): Promise<void> {
  if (!access.enabled) return;
  const { revision } = access.auth;
  const who: Identity = await access.identify(caller);
  if (who === NOBODY) throw errors.userEmpty;
  const { auth } = access;
  if (auth.checkAdmin(who) === null) return;
  for (const lease of leases()) {
    for (const key of lease?.keys ?? []) {
      const refused = auth.check(who, how, key);
      if (refused !== null) throw refused;
    }
  }
  if (revision !== auth.revision) throw errors.authOldRevision;
}
