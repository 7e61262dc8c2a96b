// A leader that may have been replaced neither renews a lease nor reports it as missing.
import { expect, it, vi } from 'vitest';
import { errors } from '../base/errors.ts';
import type { LeaseId } from '../base/types.ts';
import { createPrimaryLeases } from './leases.ts';

const ID = 1n as LeaseId;

function setUp(remainingTtl = 0) {
  const lessor = {
    isPrimary: true,
    has: vi.fn(() => true),
    get: () => ({ remainingTtl, proposedTtl: null }),
    extend: vi.fn(),
    renew: () => ({ case: 'renewed', ttlSeconds: 10 }),
    timeToLive: () => ({ remainingMs: 4900, grantedTtl: 10 }),
    checkpointProposed() {},
  };
  const noQuorum = () => Promise.reject(errors.timeout);
  const replica = {
    commit: 7,
    isQuorumOverdue: false,
    renewalWindow: { isEnforced: true, covers: vi.fn(() => true), whenCovers: noQuorum },
    readBarrier: noQuorum,
    propose: noQuorum,
    whenApplied: vi.fn(),
    view: () => ({ lessor }),
  };
  const clock = { monotonic: () => 500 };
  const leases = createPrimaryLeases({ replica: replica as never, clock, checkpoints: true });
  return { lessor, replica, leases };
}

it('a leader that is sure of its quorum serves leases without asking it', async () => {
  const { leases } = setUp();
  expect([leases.renewNow(ID), await leases.renew(ID)]).toEqual([10, 10]);
  expect(await leases.timeToLive(ID)).toMatchObject({ ttl: 4, grantedTtl: 10 });
});

it('a leader whose quorum check is overdue renews no lease', async () => {
  const { replica, leases } = setUp();
  replica.isQuorumOverdue = true;
  expect(leases.renewNow(ID)).toBeNull();
  await expect(leases.renew(ID)).rejects.toBe(errors.notPrimaryLessor);
});

it('a renewal outside the window keeps the lease alive, but needs a quorum', async () => {
  const { lessor, replica, leases } = setUp();
  replica.renewalWindow.covers.mockReturnValue(false);
  expect(leases.renewNow(ID)).toBeNull();
  await expect(leases.renew(ID)).rejects.toBe(errors.timeout);
  expect(lessor.extend).toHaveBeenCalledWith(ID, 500);
});

it('a lease is not reported as missing without a quorum', async () => {
  const { lessor, leases } = setUp();
  lessor.has.mockReturnValue(false);
  await expect(leases.renew(ID)).rejects.toBe(errors.timeout);
  await expect(leases.timeToLive(ID)).rejects.toBe(errors.timeout);
});

it('a renewal fails if the checkpoint of its lease cannot be cleared', async () => {
  const { leases } = setUp(3);
  expect(leases.renewNow(ID)).toBeNull();
  await expect(leases.renew(ID)).rejects.toBe(errors.notPrimaryLessor);
});

it('only a leader that has applied its committed entries reports a TTL', async () => {
  const { lessor, replica, leases } = setUp();
  replica.whenApplied.mockRejectedValueOnce(errors.timeoutWaitAppliedIndex);
  await expect(leases.timeToLive(ID)).rejects.toBe(errors.timeoutWaitAppliedIndex);
  expect(replica.whenApplied).toHaveBeenCalledWith(7);
  lessor.isPrimary = false;
  await expect(leases.timeToLive(ID)).rejects.toBe(errors.notPrimaryLessor);
});
