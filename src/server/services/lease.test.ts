import { beforeEach, describe, expect, it, vi } from 'vitest';
import { putRequest } from '../../../test/support/put-request.ts';
import { type OpenStream, type Services, startServices } from '../../../test/support/services.ts';
import { errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { EMPTY_KEY, keyFromText, type LeaseId, type MemberId, NO_LEASE } from '../../base/types.ts';
import { addition } from '../../cluster/member-changes.ts';
import {
  decodeLeaseKeepAliveResponse,
  encodeLeaseKeepAliveRequest,
  type LeaseKeepAliveRequest,
  type LeaseKeepAliveResponse,
} from '../../codec/gen/etcdserverpb.ts';

const k = keyFromText;
const id = (value: bigint): LeaseId => value as LeaseId;

/** With etcd's default settings. */
const REQUEST_TIMEOUT_MS = 7000;

let services: Services;
let stream: OpenStream<LeaseKeepAliveRequest, LeaseKeepAliveResponse>;

beforeEach(async () => {
  services = await startServices();
  stream = openStream();
});

function openStream(): OpenStream<LeaseKeepAliveRequest, LeaseKeepAliveResponse> {
  return services.open('LeaseKeepAlive', encodeLeaseKeepAliveRequest, decodeLeaseKeepAliveResponse);
}

const grant = (lease: LeaseId, ttl = 10) =>
  services.run(services.lease.leaseGrant({ id: lease, ttl }));
const put = (key: string, lease: LeaseId) =>
  services.run(services.kv.put(putRequest(key, 'v', lease)));
const ask = (lease: bigint): void => stream.input.message({ id: id(lease) });
const answers = () => stream.output.take().map((answer) => [answer.id, answer.ttl]);

describe('LeaseGrant', () => {
  it('picks a positive ID if the request has none', async () => {
    const granted = await grant(NO_LEASE);
    expect(granted.id > 0n).toBe(true);
    expect(granted.id < 1n << 63n).toBe(true);
    expect((await grant(NO_LEASE)).id).not.toBe(granted.id);
    expect(granted).toMatchObject({ ttl: 10, error: '', header: { revision: 1 } });
  });

  it('accepts a negative ID, raises a TTL below the minimum, and refuses a duplicate ID or an excessive TTL', async () => {
    expect(await grant(id(-5n), -1)).toMatchObject({ id: -5n, ttl: 2 });
    await expect(grant(id(-5n))).rejects.toBe(errors.leaseExist);
    await expect(grant(id(6n), limits.leaseTtlSecondsMax + 1)).rejects.toBe(
      errors.leaseTtlTooLarge,
    );
  });
});

it('LeaseGrant and LeaseRevoke report the revision at which they were applied', async () => {
  // Proposed a moment later, and applied in the same turn.
  const putNext = async () => {
    for (let i = 0; i < 5; i++) await null;
    return services.kv.put(putRequest('a', 'v'));
  };
  const granted = services.lease.leaseGrant({ id: id(7n), ttl: 10 });
  await services.run(Promise.all([granted, putNext()]));
  expect((await granted).header?.revision).toBe(1);
  await put('leased', id(7n));
  const revoked = services.lease.leaseRevoke({ id: id(7n) });
  const [, next] = await services.run(Promise.all([revoked, putNext()]));
  expect([(await revoked).header?.revision, next.header?.revision]).toEqual([4, 5]);
});

describe('the result of LeaseTimeToLive', () => {
  it('has the remaining TTL, and the attached keys on request', async () => {
    await grant(id(7n));
    await put('b', id(7n));
    await put('a', id(7n));
    await services.clock.advance(2500);
    const told = await services.run(services.lease.leaseTimeToLive({ id: id(7n), keys: true }));
    expect(told).toMatchObject({ id: 7n, ttl: 7, grantedTtl: 10 });
    expect([...told.keys].sort()).toEqual(['a', 'b']);
    const short = await services.run(services.lease.leaseTimeToLive({ id: id(7n), keys: false }));
    expect(short.keys).toEqual([]);
  });

  it('has a TTL of -1 for a missing lease', async () => {
    const told = await services.run(services.lease.leaseTimeToLive({ id: id(9n), keys: true }));
    expect(told).toMatchObject({ id: 9n, ttl: -1, grantedTtl: 0, keys: [] });
  });
});

describe('LeaseLeases', () => {
  it('sorts leases by expiry', async () => {
    for (const [lease, ttl] of [
      [1n, 30],
      [2n, 10],
      [3n, 20],
    ] as const) {
      await grant(id(lease), ttl);
    }
    const { leases } = await services.run(services.lease.leaseLeases({}));
    expect(leases).toEqual([{ id: 2n }, { id: 3n }, { id: 1n }]);
  });
});

describe('LeaseRevoke', () => {
  it('deletes the attached keys and returns the new revision', async () => {
    await grant(id(7n));
    await put('a', id(7n));
    const revoked = await services.run(services.lease.leaseRevoke({ id: id(7n) }));
    expect(revoked.header?.revision).toBe(3);
    await expect(services.run(services.lease.leaseRevoke({ id: id(7n) }))).rejects.toBe(
      errors.leaseNotFound,
    );
  });
});

describe('LeaseKeepAlive', () => {
  it('responds to each request in order, with the full TTL or 0', async () => {
    await grant(id(7n), 10);
    await grant(id(8n), 20);
    for (const lease of [8n, 9n, 7n, 8n]) ask(lease);
    await services.clock.settle();
    expect(answers()).toEqual([
      [8n, 20],
      [9n, 0],
      [7n, 10],
      [8n, 20],
    ]);
    expect(stream.output.ended).toBeUndefined();
  });

  it('keeps a lease from expiring', async () => {
    await grant(id(7n), 3);
    await put('a', id(7n));
    for (let i = 0; i < 5; i++) {
      await services.clock.advance(2000);
      ask(7n);
    }
    await services.clock.settle();
    expect(services.store.get(k('a'))).not.toBeNull();
    await services.clock.advance(4000);
    expect(services.store.get(k('a'))).toBeNull();
    ask(7n);
    await services.clock.settle();
    expect(answers().at(-1)).toEqual([7n, 0]);
  });

  it('for an expired lease responds only after the lease is revoked', async () => {
    await grant(id(7n), 3);
    const { lessor } = services.member.state;
    const { revision } = services.store;
    lessor.nextExpired = () => null;
    await services.clock.advance(4000);
    ask(7n);
    ask(8n);
    await services.clock.advance(1000);
    expect(answers()).toEqual([]);
    await services.run(services.lease.leaseRevoke({ id: id(7n) }));
    await services.clock.settle();
    const [first, second] = stream.output.take();
    expect(first).toMatchObject({ id: 7n, ttl: 0, header: { revision } });
    expect(second).toMatchObject({ id: 8n, ttl: 0 });
  });

  it('ends after a half-close, once all responses are sent', async () => {
    await grant(id(7n));
    stream.input.halfClose();
    expect(stream.output.ended).toBeNull();
    stream = openStream();
    ask(7n);
    // An unknown lease may have an unapplied grant, so this response is asynchronous.
    ask(8n);
    stream.input.halfClose();
    expect(stream.output.ended).toBeUndefined();
    await services.clock.settle();
    expect(answers()).toEqual([
      [7n, 10],
      [8n, 0],
    ]);
    expect(stream.output.ended).toBeNull();
  });

  it('fails on the first error, and sends nothing after it', async () => {
    await grant(id(7n));
    services.member.state.lessor.demote();
    ask(7n);
    ask(7n);
    // As in etcd, a leader whose lessor is not primary waits for promotion or a new leader.
    await services.clock.advance(REQUEST_TIMEOUT_MS - 100);
    expect(stream.output.ended).toBeUndefined();
    await services.clock.advance(200);
    expect(stream.output.ended).toBe(errors.timeout);
    expect(answers()).toEqual([]);
    ask(7n);
    await services.clock.settle();
    expect(answers()).toEqual([]);
  });

  it('applies backpressure for a slow client, and bounds its queue', async () => {
    stream.output.bufferedBytes = limits.streamBufferedBytesMax + 1;
    ask(1n);
    ask(2n);
    await services.clock.settle();
    expect(answers()).toEqual([[1n, 0]]);
    stream.output.drain();
    await services.clock.settle();
    expect(answers()).toEqual([[2n, 0]]);
    stream.output.bufferedBytes = limits.streamBufferedBytesMax + 1;
    for (let i = 0; i < limits.keepAlivesQueuedMax + 2; i++) ask(1n);
    expect(stream.output.ended).toBe(errors.tooManyRequests);
  });

  it('serves a full queue before it refuses further requests', async () => {
    for (let i = 0; i < limits.keepAlivesQueuedMax + 2; i++) ask(1n);
    await services.clock.settle();
    expect(answers()).toHaveLength(limits.keepAlivesQueuedMax);
    expect(stream.output.ended).toBe(errors.tooManyRequests);
  });

  it('sends nothing after the stream is closed', async () => {
    ask(1n);
    stream.input.close();
    await services.clock.settle();
    expect(answers()).toEqual([]);
  });

  it('fails on an unexpected exception', async () => {
    const bug = new Error('bug');
    services.member.state.lessor.renewed = () => Promise.reject(bug);
    ask(1n);
    await services.clock.settle();
    expect(stream.output.ended).toBe(bug);
  });
});

describe('a follower', () => {
  const leader = 'http://127.0.0.1:10002';
  let asked: unknown[];
  let fail: Error | null;

  beforeEach(async () => {
    asked = [];
    fail = null;
    const answer = <T>(value: T): Promise<T> =>
      fail === null ? Promise.resolve(value) : Promise.reject(fail);
    services = await startServices({
      peerCalls: {
        leaseKeepAlive(url, lease) {
          asked.push([url, lease]);
          return answer(77);
        },
        leaseTimeToLive(url, lease, keys) {
          asked.push([url, lease, keys]);
          return answer({ ttl: 5, grantedTtl: 9, keys: [k('a')] });
        },
      },
    });
    stream = openStream();
    await grant(id(7n), 10);
    const other = { name: 'two', clientUrls: [], peerUrls: [leader], isLearner: false };
    const { members } = services.member.state;
    members.apply({ ...addition({ ...other, id: 2n as MemberId }), id: 0n });
    Object.defineProperty(services.replica, 'lead', { get: () => 2n });
  });

  it('forwards keep-alives to the leader, and responds with its own header', async () => {
    ask(7n);
    ask(8n);
    await services.clock.settle();
    const [first] = stream.output.sent;
    expect(first?.header).toMatchObject({ memberId: services.replica.memberId, revision: 1 });
    expect(answers()).toEqual([
      [7n, 77],
      [8n, 77],
    ]);
    expect(asked).toEqual([
      [leader, 7n],
      [leader, 8n],
    ]);
  });

  it('forwards LeaseTimeToLive to the leader, with keys only on request', async () => {
    const whole = await services.run(services.lease.leaseTimeToLive({ id: id(7n), keys: true }));
    expect(whole).toMatchObject({ id: 7n, ttl: 5, grantedTtl: 9, keys: ['a'] });
    const short = await services.run(services.lease.leaseTimeToLive({ id: id(7n), keys: false }));
    expect(short.keys).toEqual([]);
    expect(asked).toEqual([
      [leader, 7n, true],
      [leader, 7n, false],
    ]);
  });

  it('reports a lease as missing if the leader does', async () => {
    fail = errors.leaseNotFound;
    ask(7n);
    await services.clock.settle();
    expect(answers()).toEqual([[7n, 0]]);
    expect(stream.output.ended).toBeUndefined();
    const told = await services.run(services.lease.leaseTimeToLive({ id: id(7n), keys: true }));
    expect(told).toMatchObject({ id: 7n, ttl: -1, grantedTtl: 0, keys: [] });
  });

  it('stops forwarding at the request timeout', async () => {
    fail = new Error('ECONNREFUSED');
    ask(7n);
    await services.clock.settle();
    await services.clock.advance(REQUEST_TIMEOUT_MS);
    expect(stream.output.ended).toBe(errors.timeout);
    expect(answers()).toEqual([]);
  });

  it('lists leases from its local state', async () => {
    const { leases } = await services.run(services.lease.leaseLeases({}));
    expect(leases).toEqual([{ id: 7n }]);
    expect(asked).toEqual([]);
  });
});

describe('a leader whose event loop has stalled', () => {
  it('confirms its leadership before it renews a lease', async () => {
    await grant(id(7n));
    let barriers = 0;
    let outcome = (): Promise<void> => Promise.resolve();
    services.replica.readBarrier = () => {
      barriers++;
      return outcome();
    };
    services.lease.tick(services.clock.monotonic() - 299);
    ask(7n);
    await services.clock.settle();
    expect(barriers).toBe(0);
    services.lease.tick(services.clock.monotonic() - 300);
    ask(7n);
    await services.clock.settle();
    expect(barriers).toBe(1);
    expect(answers()).toEqual([
      [7n, 10],
      [7n, 10],
    ]);
    outcome = () => Promise.reject(errors.leaderChanged);
    ask(7n);
    await services.clock.settle();
    expect(stream.output.ended).toBe(errors.notPrimaryLessor);
  });

  it('confirms its leadership once per stall before renewing a lease, even if its timer has ticked since', async () => {
    await grant(id(7n));
    let barriers = 0;
    services.replica.readBarrier = () => {
      barriers++;
      return Promise.resolve();
    };
    const now = services.clock.monotonic();
    services.lease.tick(now);
    services.lease.tick(now + 300);
    for (const expected of [1, 1]) {
      ask(7n);
      await services.clock.settle();
      expect(barriers).toBe(expected);
    }
    services.lease.tick(now + 600);
    ask(7n);
    await services.clock.settle();
    expect(barriers).toBe(2);
  });

  it('does not report TTLs while its lessor is not primary', async () => {
    await grant(id(7n));
    services.member.state.lessor.demote();
    // Nor that a lease is missing: a new leader may not have applied its grant yet.
    const told = [7n, 8n].map((one) =>
      services.lease.leaseTimeToLive({ id: id(one), keys: false }).catch((error) => error),
    );
    await services.clock.settle();
    await services.clock.advance(7000);
    expect(await Promise.all(told)).toEqual([errors.timeout, errors.timeout]);
  });
});

describe('deleting a key', () => {
  it('detaches the key from its lease without revoking the lease', async () => {
    await grant(id(7n));
    await put('a', id(7n));
    const remove = services.kv.deleteRange({ key: k('a'), rangeEnd: EMPTY_KEY, prevKv: false });
    await services.run(remove);
    const told = await services.run(services.lease.leaseTimeToLive({ id: id(7n), keys: true }));
    expect(told).toMatchObject({ ttl: 10, keys: [] });
  });
});

describe('a lease renewal', () => {
  it('waits for a grant that is committed but not yet applied', async () => {
    const commit = services.replica.commit + 1;
    Object.defineProperty(services.replica, 'commit', { value: commit });
    ask(7n);
    await services.clock.settle();
    expect(answers()).toEqual([]);
    await grant(id(7n));
    await services.clock.settle();
    expect(answers()).toEqual([[7n, 10]]);
  });

  it('repeats the leadership check after a stall if the previous check found another leader', async () => {
    await grant(id(7n));
    const { replica, clock, lease } = services;
    const lead = vi.spyOn(replica, 'lead', 'get');
    const barrier = vi.spyOn(replica, 'readBarrier').mockImplementationOnce(async () => {
      lead.mockReturnValue(2n as MemberId);
    });
    lease.tick(clock.monotonic() + 300);
    ask(7n);
    await clock.settle();
    lead.mockRestore();
    await services.run(lease.renew({ id: id(7n) }));
    expect(barrier).toHaveBeenCalledTimes(2);
  });
});
