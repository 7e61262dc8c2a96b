import { describe, expect, it } from 'vitest';
import { MemoryRows } from '../../test/support/memory-rows.ts';
import { must } from '../base/assert.ts';
import { bucketRange, buckets } from '../base/buckets.ts';
import { errors } from '../base/errors.ts';
import type { Row } from '../base/ports.ts';
import { finish } from '../base/steps.ts';
import { type Key, keyFromText, type LeaseId } from '../base/types.ts';
import { Lessor } from './lessor.ts';

const MIN_TTL = 2;
const ELECTION_MS = 1000;

class RowMap extends MemoryRows {
  all(): readonly Row[] {
    const { from, to } = bucketRange(buckets.lease);
    return this.keys()
      .filter((key) => key >= from && key < to)
      .map((key) => ({ key, value: must(this.get(key), 'a row') }));
  }
}

function newLessor(rows = new RowMap()): { lessor: Lessor; rows: RowMap } {
  const lessor = new Lessor({ rows, minTtlSeconds: MIN_TTL });
  lessor.load(rows.all());
  return { lessor, rows };
}

function newPrimary(): Lessor {
  const { lessor } = newLessor();
  lessor.promote(0, 0);
  return lessor;
}

/** Drains the leases that have newly expired. */
function expired(lessor: Lessor, nowMs: number): LeaseId[] {
  const all: LeaseId[] = [];
  for (;;) {
    const next = lessor.nextExpired(nowMs);
    if (next === null) return all;
    all.push(next);
  }
}

const id = (n: number | bigint): LeaseId => BigInt(n) as LeaseId;
const key = (text: string): Key => keyFromText(text);
const hex = (bytes: Uint8Array | undefined): string => Buffer.from(bytes ?? []).toString('hex');

describe('granting a lease', () => {
  it('raises a TTL below the minimum, and refuses a TTL above the maximum', () => {
    const { lessor } = newLessor();
    expect(lessor.grant(id(1), 1)).toEqual({ ttlSeconds: 2 });
    expect(lessor.grant(id(2), 0)).toEqual({ ttlSeconds: 2 });
    expect(lessor.grant(id(3), -5)).toEqual({ ttlSeconds: 2 });
    expect(lessor.grant(id(4), 9_000_000_000)).toEqual({ ttlSeconds: 9_000_000_000 });
    expect(lessor.grant(id(5), 9_000_000_001)).toBe(errors.leaseTtlTooLarge);
    expect(lessor.grant(id(6), Number.MAX_SAFE_INTEGER)).toBe(errors.leaseTtlTooLarge);
    expect(lessor.has(id(5))).toBe(false);
  });

  it("refuses ID 0, an excessive TTL and a duplicate ID, in etcd's order", () => {
    const { lessor } = newLessor();
    expect(lessor.grant(id(0), 9_000_000_001)).toBe(errors.leaseNotFound);
    lessor.grant(id(1), 10);
    expect(lessor.grant(id(1), 9_000_000_001)).toBe(errors.leaseTtlTooLarge);
    expect(lessor.grant(id(1), 20)).toBe(errors.leaseExist);
    expect(lessor.get(id(1))?.ttlSeconds).toBe(10);
  });

  it('stores the same backend record as etcd', () => {
    const { lessor, rows } = newLessor();
    lessor.grant(id(0x4b15a1f8c182a10dn), 600);
    lessor.grant(id(-1), 5);
    const stored = rows
      .all()
      .map((row) => [Buffer.from(row.key, 'latin1').toString('hex'), hex(row.value)]);
    expect(stored).toEqual([
      ['6c4b15a1f8c182a10d', '088dc28a8c8cbfe88a4b10d804'],
      ['6cffffffffffffffff', '08ffffffffffffffffff011005'],
    ]);
  });
});

describe('keys', () => {
  it('can be attached to a lease and detached from it', () => {
    const { lessor } = newLessor();
    lessor.grant(id(1), 10);
    lessor.grant(id(-2), 10);
    expect(lessor.attach(id(1), key('a'))).toBe(true);
    expect(lessor.attach(id(1), key('a'))).toBe(true);
    lessor.detach(id(1), key('a'));
    expect(lessor.attach(id(-2), key('a'))).toBe(true);
    expect(lessor.get(id(1))?.keys.size).toBe(0);
    expect([...(lessor.get(id(-2))?.keys ?? [])]).toEqual(['a']);
    lessor.detach(id(-2), key('a'));
    lessor.detach(id(-2), key('a'));
    expect(lessor.get(id(-2))?.keys.size).toBe(0);
  });

  it('cannot be attached to an unknown lease', () => {
    const { lessor } = newLessor();
    expect(lessor.attach(id(9), key('a'))).toBe(false);
    lessor.detach(id(9), key('a'));
    expect(lessor.get(id(9))).toBeNull();
  });

  it('are dropped when their lease is revoked', () => {
    const { lessor, rows } = newLessor();
    lessor.grant(id(1), 10);
    lessor.attach(id(1), key('a'));
    expect(lessor.revoke(id(1))).toBeNull();
    expect(lessor.revoke(id(1))).toBe(errors.leaseNotFound);
    expect(rows.all()).toEqual([]);
    expect(lessor.grant(id(1), 10)).toEqual({ ttlSeconds: 10 });
    expect(lessor.get(id(1))?.keys.size).toBe(0);
  });
});

describe('lease expiry', () => {
  it('comes after the TTL, never before', () => {
    const lessor = newPrimary();
    lessor.tick(512.5);
    lessor.grant(id(1), 10);
    expect(expired(lessor, 10_512)).toEqual([]);
    expect(expired(lessor, 10_512.5)).toEqual([1n]);
  });

  it('happens only on the primary lessor', () => {
    const { lessor } = newLessor();
    lessor.grant(id(1), 2);
    expect(expired(lessor, 100_000)).toEqual([]);
    lessor.promote(100_000, 0);
    lessor.demote();
    expect(expired(lessor, 200_000)).toEqual([]);
  });

  it('is reported in order of deadline', () => {
    const lessor = newPrimary();
    lessor.grant(id(3), 30);
    lessor.grant(id(1), 10);
    lessor.grant(id(2), 20);
    expect(expired(lessor, 20_000)).toEqual([1n, 2n]);
    expect(expired(lessor, 100_000)).toEqual([3n]);
  });

  it('is reported again after a failed revoke, unless the lease no longer exists', () => {
    const lessor = newPrimary();
    lessor.grant(id(1), 2);
    expect(expired(lessor, 2000)).toEqual([1n]);
    expect(expired(lessor, 100_000)).toEqual([]);
    lessor.revokeFailed(id(1), 101_000);
    expect(expired(lessor, 100_999)).toEqual([]);
    expect(expired(lessor, 101_000)).toEqual([1n]);
    lessor.revoke(id(1));
    lessor.revokeFailed(id(1), 102_000);
    expect(expired(lessor, 200_000)).toEqual([]);
  });

  it('is postponed by renewal', () => {
    const lessor = newPrimary();
    lessor.grant(id(1), 10);
    for (let now = 5000; now <= 100_000; now += 5000) {
      expect(lessor.renew(id(1), now)).toEqual({
        case: 'renewed',
        ttlSeconds: 10,
      });
      expect(expired(lessor, now)).toEqual([]);
    }
    expect(expired(lessor, 109_999)).toEqual([]);
    expect(expired(lessor, 110_000)).toEqual([1n]);
  });

  it('ignores the deadline of a revoked lease whose ID has been reused', () => {
    const lessor = newPrimary();
    lessor.grant(id(1), 2);
    lessor.revoke(id(1));
    lessor.grant(id(1), 100);
    expect(expired(lessor, 50_000)).toEqual([]);
    expect(expired(lessor, 100_000)).toEqual([1n]);
  });

  it('works for the maximum TTL', () => {
    const lessor = newPrimary();
    lessor.grant(id(1), 9_000_000_000);
    expect(expired(lessor, 8_999_999_999_999)).toEqual([]);
    expect(expired(lessor, 9_000_000_000_000)).toEqual([1n]);
  });
});

describe('lease renewal', () => {
  it('fails on a non-primary lessor and for a missing lease', async () => {
    const { lessor } = newLessor();
    expect(lessor.renew(id(1), 0)).toEqual({ case: 'not-primary' });
    await expect(lessor.renewed(id(1), 0)).rejects.toBe(errors.notPrimaryLessor);
    lessor.promote(0, 0);
    expect(lessor.renew(id(1), 0)).toEqual({ case: 'missing' });
    expect(await lessor.renewed(id(1), 0)).toBe(0);
    lessor.grant(id(1), 10);
    expect(await lessor.renewed(id(1), 1000)).toBe(10);
  });

  it('waits for the revocation if the lease has expired', async () => {
    const lessor = newPrimary();
    lessor.grant(id(1), 10);
    expect(lessor.renew(id(1), 10_000)).toEqual({ case: 'expired' });
    const renewed = lessor.renewed(id(1), 10_000);
    expect(expired(lessor, 10_001)).toEqual([1n]);
    lessor.revoke(id(1));
    expect(await renewed).toBe(0);
  });

  it('that waits on an expired lease is rejected when the lessor is demoted', async () => {
    const lessor = newPrimary();
    lessor.grant(id(1), 10);
    const renewed = lessor.renewed(id(1), 10_000);
    lessor.demote();
    await expect(renewed).rejects.toBe(errors.notPrimaryLessor);
    expect(lessor.has(id(1))).toBe(true);
  });
});

describe('timeToLive', () => {
  it('returns the remaining time, negative while the revoke is overdue', () => {
    const lessor = newPrimary();
    lessor.grant(id(1), 10);
    expect(lessor.timeToLive(id(1), 1)?.remainingMs).toBe(9999);
    expect(lessor.timeToLive(id(1), 10_500)?.remainingMs).toBe(-500);
  });

  it('returns keys and granted TTL, or null for a missing lease', () => {
    const { lessor } = newLessor();
    lessor.grant(id(1), 10);
    lessor.attach(id(1), key('a'));
    const found = lessor.timeToLive(id(1), 0);
    expect(found?.grantedTtl).toBe(10);
    expect(found?.remainingMs).toBe(10_000);
    expect(found?.keys).toEqual(['a']);
    expect(lessor.timeToLive(id(2), 0)).toBeNull();
  });
});

describe('promoting a lessor to primary', () => {
  it('resets each lease to its full TTL plus the election timeout', () => {
    const { lessor } = newLessor();
    lessor.grant(id(1), 10);
    lessor.promote(100_000, ELECTION_MS);
    expect(expired(lessor, 110_999)).toEqual([]);
    expect(expired(lessor, 111_000)).toEqual([1n]);
    // In the next term, a lease that had expired gets its full TTL again.
    lessor.demote();
    lessor.promote(112_000, ELECTION_MS);
    expect(expired(lessor, 122_999)).toEqual([]);
    expect(expired(lessor, 123_000)).toEqual([1n]);
  });

  it('uses the checkpointed TTL of a lease, unless a renewal has cleared it', () => {
    const { lessor, rows } = newLessor();
    lessor.grant(id(1), 600);
    lessor.checkpoint(id(1), 30);
    lessor.checkpoint(id(7), 30);
    expect(rows.all().map((row) => hex(row.value))).toEqual(['080110d804181e']);
    const next = newLessor(rows).lessor;
    expect(next.get(id(1))?.remainingTtl).toBe(30);
    next.promote(0, 0);
    expect(next.timeToLive(id(1), 0)?.remainingMs).toBe(30_000);
    expect(next.renew(id(1), 5)).toEqual({ case: 'renewed', ttlSeconds: 600 });
    expect(next.get(id(1))?.remainingTtl).toBe(0);
    expect(next.renew(id(1), 5)).toEqual({ case: 'renewed', ttlSeconds: 600 });
    expect(expired(next, 599_999)).toEqual([]);
  });

  it('sorts leases by expiry', () => {
    const { lessor } = newLessor();
    for (const [n, ttl] of [
      [1, 30],
      [2, 10],
      [3, 20],
    ] as const)
      lessor.grant(id(n), ttl);
    lessor.promote(0, 0);
    expect(finish(lessor.leasesByExpiry())).toEqual([2n, 3n, 1n]);
    lessor.renew(id(2), 9900);
    lessor.grant(id(4), 2);
    expect(finish(lessor.leasesByExpiry())).toEqual([4n, 2n, 3n, 1n]);
    lessor.demote();
    expect([...finish(lessor.leasesByExpiry())].sort()).toEqual([1n, 2n, 3n, 4n]);
  });

  it('spreads many leases so that at most 750 expire per second, and none earlier', () => {
    const { lessor } = newLessor();
    for (let n = 1; n <= 3000; n++) lessor.grant(id(n), 60);
    for (let n = 3001; n <= 3100; n++) lessor.grant(id(n), 600);
    lessor.promote(0, ELECTION_MS);
    expect(expired(lessor, 60_999)).toEqual([]);
    let sum = 0;
    for (let now = 62_000; now <= 66_000; now += 1000) {
      const count = expired(lessor, now).length;
      expect(count).toBeLessThanOrEqual(751);
      sum += count;
    }
    expect(sum).toBe(3000);
    // The crowd does not delay leases that expire much later.
    expect(expired(lessor, 600_999)).toEqual([]);
    expect(expired(lessor, 601_000)).toEqual([3001n]);
  });

  it('does not stagger expiry times if there are fewer than 1000 leases', () => {
    const { lessor } = newLessor();
    for (let n = 1; n <= 999; n++) lessor.grant(id(n), 60);
    lessor.promote(0, 0);
    expect(expired(lessor, 60_000)).toHaveLength(999);
  });
});

describe('a restarted lessor', () => {
  it('reloads the leases, and lets keys be reattached', () => {
    const { lessor, rows } = newLessor();
    lessor.grant(id(1), 10);
    lessor.grant(id(-9_223_372_036_854_775_808n), 9_000_000_000);
    lessor.grant(id(3), 30);
    lessor.revoke(id(3));
    const next = newLessor(rows).lessor;
    expect(next.size).toBe(2);
    expect(next.get(id(1))?.ttlSeconds).toBe(10);
    expect(next.get(id(-9_223_372_036_854_775_808n))?.ttlSeconds).toBe(9_000_000_000);
    expect(next.grant(id(1), 10)).toBe(errors.leaseExist);
    expect(next.attach(id(1), key('a'))).toBe(true);
    expect([...(next.get(id(1))?.keys ?? [])]).toEqual(['a']);
  });
});

describe('many leases', () => {
  it('do not leak heap entries when granted and revoked', () => {
    const lessor = newPrimary();
    for (let n = 1; n <= 100_000; n++) {
      lessor.grant(id(n), 9_000_000_000);
      lessor.revoke(id(n));
    }
    expect(lessor.size).toBe(0);
    expect(lessor.heapSize).toBeLessThan(2000);
  });

  it('each expire once, even if the heap is rebuilt in between', () => {
    const lessor = newPrimary();
    for (let n = 1; n <= 5000; n++) lessor.grant(id(n), 10);
    const seen = new Set<LeaseId>();
    for (let lease = lessor.nextExpired(10_000); lease !== null;) {
      expect(seen.has(lease)).toBe(false);
      seen.add(lease);
      lessor.revoke(lease);
      lease = lessor.nextExpired(10_000);
    }
    expect(seen.size).toBe(5000);
  });

  it('all expire with their keys after 100 000 grants and renewals', () => {
    const lessor = newPrimary();
    for (let n = 1; n <= 100_000; n++) {
      lessor.grant(id(n), 10 + (n % 50));
      lessor.attach(id(n), key(`k${n}`));
    }
    for (let n = 1; n <= 100_000; n++) lessor.renew(id(n), 5000);
    let leases = 0;
    let keys = 0;
    for (let now = 5100; now <= 70_000; now += 100) {
      for (const lease of expired(lessor, now)) {
        leases++;
        keys += lessor.get(lease)?.keys.size ?? 0;
        lessor.revoke(lease);
      }
    }
    expect(leases).toBe(100_000);
    expect(keys).toBe(100_000);
    expect(lessor.size).toBe(0);
  });
});

describe('a lessor that replaces another', () => {
  it('inherits the renewal count, and starts as non-primary', () => {
    const lessor = new Lessor({ rows: new RowMap(), minTtlSeconds: MIN_TTL, renewals: 5 });
    expect(lessor).toMatchObject({ isPrimary: false, minTtlSeconds: MIN_TTL, renewals: 5 });
    lessor.promote(0, 0);
    lessor.grant(id(1), 10);
    lessor.renew(id(1), 0);
    expect(lessor).toMatchObject({ isPrimary: true, renewals: 6 });
    lessor.demote();
    expect(lessor.renew(id(1), 0)).toEqual({ case: 'not-primary' });
  });
});

describe('a proposed lease checkpoint', () => {
  it('stays pending until a checkpoint with the same TTL is applied', () => {
    const lessor = newPrimary();
    lessor.grant(id(1), 100);
    lessor.checkpointProposed(id(1), 40);
    lessor.checkpointProposed(id(2), 40);
    lessor.checkpoint(id(1), 70);
    expect(lessor.get(id(1))?.proposedTtl).toBe(40);
    lessor.checkpoint(id(1), 40);
    expect(lessor.get(id(1))?.proposedTtl).toBeNull();
  });
});

describe('an unconfirmed renewal of a 10-second lease', () => {
  it.each([
    [9999, 19_999],
    [10_000, 10_000],
  ])('at %d ms results in expiry at %d ms', (nowMs, expiryMs) => {
    const lessor = newPrimary();
    lessor.grant(id(1), 10);
    lessor.extend(id(1), nowMs);
    lessor.extend(id(2), nowMs);
    expect(lessor.timeToLive(id(1), 0)?.remainingMs).toBe(expiryMs);
  });
});

describe('the expiry heap', () => {
  function churn(lessor: Lessor, count: number): void {
    for (let i = 0; i < count; i++) {
      lessor.grant(id(2), 10);
      lessor.revoke(id(2));
    }
  }

  it('is rebuilt from the live leases once it has too many stale entries', () => {
    const lessor = newPrimary();
    lessor.grant(id(1), 10);
    churn(lessor, 1025);
    expect(lessor.heapSize).toBe(1026);
    churn(lessor, 1);
    expect(lessor.heapSize).toBe(1);
    expect(expired(lessor, 10_000)).toEqual([id(1)]);
  });

  it('stays empty if a revocation fails after the lessor is demoted', () => {
    const lessor = newPrimary();
    lessor.grant(id(1), 10);
    lessor.demote();
    lessor.revokeFailed(id(1), 0);
    expect(lessor.heapSize).toBe(0);
  });

  it('spreads the expiries of exactly 1000 leases after a promotion', () => {
    const { lessor } = newLessor();
    for (let i = 1; i <= 1000; i++) lessor.grant(id(i), 10);
    lessor.promote(0, 0);
    expect(expired(lessor, 10_000)).toEqual([id(1)]);
  });
});

describe('the list of leases by expiry', () => {
  it('is in grant order on a lessor that is not primary', () => {
    const { lessor } = newLessor();
    lessor.grant(id(2), 50);
    lessor.grant(id(1), 10);
    expect(finish(lessor.leasesByExpiry())).toEqual([id(2), id(1)]);
  });
});
