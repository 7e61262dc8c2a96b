import { beforeEach, describe, expect, it } from 'vitest';
import { type Services, startServices } from '../../test/support/services.ts';
import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { LeaseId } from '../base/types.ts';
import { LeaseCheckpoints } from './leases.ts';

const TICK_MS = 100;
const INTERVAL_MS = 300_000;

let services: Services;
/** The leases of each entry. */
let told: { readonly id: LeaseId; readonly remainingTtl: number }[][];
let fatal: unknown[];
let refuse: Error | null;
/** Called once the next checkpoint has been proposed, before it is applied. */
let afterProposal: (() => void) | null;
let conditionsSeen: unknown[];

beforeEach(async () => {
  const set = new Map([['LeaseCheckpoint', true]] as const);
  const featureGates = { set, text: 'LeaseCheckpoint=true' };
  services = await startServices({ settings: { featureGates } });
  told = [];
  fatal = [];
  refuse = null;
  afterProposal = null;
  conditionsSeen = [];
  const { replica, clock } = services;
  const { propose } = replica;
  replica.propose = ((kind: never, value: never, who: never, conditions: never) => {
    if (kind === 'leaseCheckpoint') {
      told.push([...(value as { checkpoints: (typeof told)[number] }).checkpoints]);
      conditionsSeen.push(conditions);
      if (refuse !== null) return Promise.reject(refuse);
      if (afterProposal !== null) queueMicrotask(afterProposal);
      afterProposal = null;
    }
    return propose.call(replica, kind, value, who, conditions);
  }) as typeof propose;
  const checkpoints = new LeaseCheckpoints({ replica });
  clock.every(TICK_MS, () => {
    checkpoints.tick(clock.monotonic()).catch((error: unknown) => fatal.push(error));
  });
});

const id = (value: number): LeaseId => BigInt(value) as LeaseId;
const grant = (lease: number, ttl: number) =>
  services.run(services.lease.leaseGrant({ id: id(lease), ttl }));
const remaining = (lease: number): number =>
  services.member.state.lessor.get(id(lease))?.remainingTtl ?? -1;

describe('a lease checkpoint', () => {
  it('is proposed every five minutes for long leases', async () => {
    await grant(1, 1000);
    await grant(2, 301);
    await grant(3, 300);
    await services.clock.advance(INTERVAL_MS - TICK_MS);
    expect(told).toEqual([]);
    await services.clock.advance(2 * TICK_MS);
    expect(told).toEqual([
      [
        { id: 1n, remainingTtl: 700 },
        { id: 2n, remainingTtl: 1 },
      ],
    ]);
    expect([1, 2].map(remaining)).toEqual([700, 1]);
    await services.clock.advance(INTERVAL_MS);
    expect(told[1]).toEqual([{ id: 1n, remainingTtl: 400 }]);
  });

  it('preserves the remaining TTL across a leader change', async () => {
    await grant(1, 1000);
    await services.clock.advance(INTERVAL_MS + TICK_MS);
    const { lessor } = services.member.state;
    lessor.demote();
    lessor.promote(services.clock.monotonic(), 0);
    const left = await services.run(services.lease.leaseTimeToLive({ id: id(1), keys: false }));
    expect(left).toMatchObject({ ttl: 700, grantedTtl: 1000 });
  });

  it('is cleared once when the lease is renewed', async () => {
    await grant(1, 1000);
    await services.clock.advance(INTERVAL_MS + TICK_MS);
    told = [];
    expect(await services.run(services.lease.renew({ id: id(1) }))).toMatchObject({ ttl: 1000 });
    expect(told).toEqual([[{ id: 1n, remainingTtl: 0 }]]);
    await services.run(services.lease.renew({ id: id(1) }));
    expect(told).toHaveLength(1);
    expect(remaining(1)).toBe(0);
  });

  it('is cleared by a renewal that arrives before it is applied', async () => {
    await grant(1, 1000);
    const renewals: unknown[] = [];
    afterProposal = () => renewals.push(services.lease.renew({ id: id(1) }));
    await services.clock.advance(INTERVAL_MS + 2 * TICK_MS);
    expect(await renewals[0]).toMatchObject({ ttl: 1000 });
    expect(told.flat().map(({ remainingTtl }) => remainingTtl)).toEqual([700, 0]);
    expect(remaining(1)).toBe(0);
  });

  it('delays renewals of its lease until the checkpoint is cleared', async () => {
    await grant(1, 1000);
    await services.clock.advance(INTERVAL_MS + TICK_MS);
    refuse = errors.tooManyRequests;
    const ttls: number[] = [];
    const renew = async () => ttls.push((await services.lease.renew({ id: id(1) })).ttl);
    const renewed = Promise.all([renew(), renew()]);
    await services.clock.advance(5 * TICK_MS);
    expect(ttls).toEqual([]);
    [refuse, told] = [null, []];
    await services.clock.advance(5 * TICK_MS);
    await renewed;
    expect(ttls).toEqual([1000, 1000]);
    expect(told[0]).toEqual([{ id: 1n, remainingTtl: 0 }]);
  });

  it('omits a lease that is renewed while the previous batch of checkpoints is being proposed', async () => {
    const many = limits.leaseCheckpointsPerEntryMax + 2;
    const { lessor } = services.member.state;
    for (let i = 1; i <= many; i++) lessor.grant(id(i), 1000);
    afterProposal = () => lessor.renew(id(many), services.clock.monotonic());
    await services.clock.advance(INTERVAL_MS + 2 * TICK_MS);
    expect([many - 1, many].map(remaining)).toEqual([700, 0]);
  });

  it('is not forwarded to a later leader, which may have renewed the lease', async () => {
    await grant(1, 1000);
    await services.clock.advance(INTERVAL_MS + TICK_MS);
    expect(conditionsSeen).toEqual([{ onlyInTerm: services.replica.term }]);
  });

  it('skips a lease that has just been renewed', async () => {
    await grant(1, 1000);
    await services.clock.advance(INTERVAL_MS - TICK_MS);
    await services.run(services.lease.renew({ id: id(1) }));
    await services.clock.advance(2 * TICK_MS);
    expect(told).toEqual([]);
  });

  it('is split into entries of bounded size', async () => {
    const many = limits.leaseCheckpointsPerEntryMax + 1;
    const { lessor } = services.member.state;
    for (let i = 1; i <= many; i++) lessor.grant(id(i), 1000);
    await services.clock.advance(INTERVAL_MS + TICK_MS);
    expect(told.map(({ length }) => length)).toEqual([many - 1, 1]);
  });

  it('is proposed only by the leader, first five minutes after its election', async () => {
    await grant(1, 1000);
    const { lessor } = services.member.state;
    await services.clock.advance(INTERVAL_MS / 2);
    lessor.demote();
    await services.clock.advance(INTERVAL_MS);
    expect(told).toEqual([]);
    lessor.promote(services.clock.monotonic(), 0);
    await services.clock.advance(INTERVAL_MS - TICK_MS);
    expect(told).toEqual([]);
    await services.clock.advance(3 * TICK_MS);
    expect(told).toHaveLength(1);
  });

  it('tolerates a failed proposal, but propagates other errors', async () => {
    await grant(1, 1000);
    refuse = errors.timeout;
    await services.clock.advance(INTERVAL_MS + TICK_MS);
    expect(fatal).toEqual([]);
    const bug = new Error('bug');
    refuse = bug;
    await services.clock.advance(INTERVAL_MS);
    expect(fatal).toEqual([bug]);
    expect(told).toHaveLength(2);
  });
});
