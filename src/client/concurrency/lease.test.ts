// A client never believes in its lease for longer than the server can.
import { expect, it } from 'vitest';
import { EOF, outcomeOf, scriptedClient } from '../../../test/support/scripted-client.ts';
import { errors } from '../../base/errors.ts';

/** The server responds to the grant after one second. */
async function granted(ttl: number, keepAlive?: boolean) {
  const scripted = scriptedClient();
  const granting = scripted.client.lease(1, { keepAlive });
  await (await scripted.next('LeaseGrant', 1000)).reply({ id: 7n, ttl });
  const lease = await granting;
  const expectExpiryAt = async (ms: number) => {
    await scripted.wait(ms - 1 - scripted.clock.monotonic());
    expect(lease.signal.aborted).toBe(false);
    await scripted.wait(1);
    expect(String(lease.signal.reason)).toContain('it was not renewed in time (NOT_FOUND)');
  };
  return { ...scripted, lease, expectExpiryAt };
}

it('a lease counts its TTL from the time that the grant request was sent', async () => {
  const { lease, calls, expectExpiryAt } = await granted(6, false);
  await expectExpiryAt(6000);
  await expect(lease.renew()).rejects.toBe(lease.signal.reason);
  expect(calls).toEqual([]);
});

it("a lease's TTL is not shortened by the time spent on a failed grant attempt", async () => {
  const { client, next, wait } = scriptedClient();
  const granting = client.lease(1);
  await (await next('LeaseGrant', 5000)).end(EOF);
  await (await next('LeaseGrant', 25)).reply({ ttl: 1 });
  await wait(999);
  expect((await granting).signal.aborted).toBe(false);
});

it('a lease expires one TTL after its latest renewal was sent, even if responses arrive out of order', async () => {
  const { lease, next, expectExpiryAt } = await granted(6, false);
  void lease.renew();
  const earlier = await next('LeaseKeepAlive', 1000);
  void lease.renew();
  const later = await next('LeaseKeepAlive', 1000);
  expect(later).toMatchObject({
    requests: [{ id: 7n }],
    isHalfClosed: false,
    metadata: { 'etcd-node-single-request': 'true' },
  });
  await later.send({ ttl: 5 });
  expect(later.isHalfClosed).toBe(true);
  await earlier.reply({ ttl: 60 });
  await expectExpiryAt(7000);
});

it.each([
  [6, 600],
  [60, 2000],
])(
  'a lease of %i s is renewed after a third of its TTL, with a retry every %i ms until one succeeds',
  async (ttl, retryMs) => {
    const { calls, clock, wait, expectExpiryAt } = await granted(ttl);
    const thirdMs = (ttl * 1000) / 3;
    await wait(thirdMs - 1000 + 5 * retryMs);
    const metadata = { 'etcd-node-background': 'true' };
    expect(calls).toMatchObject(
      [0, 1, 2, 3, 4, 5].map((i) => ({
        atMs: thirdMs + i * retryMs,
        isCancelled: i === 0,
        metadata,
      })),
    );
    const renewedMs = clock.monotonic();
    await calls.pop()?.reply({ ttl });
    expect(calls.splice(0).filter(({ isCancelled }) => !isCancelled)).toEqual([]);
    await expectExpiryAt(renewedMs + ttl * 1000);
    expect([calls[0]?.atMs, clock.timerCount]).toEqual([renewedMs + thirdMs, 0]);
  },
);

it('a lease renewal is retried if it gets no response, and fails if the lease no longer exists', async () => {
  const { lease, next } = await granted(6, false);
  const renewal = outcomeOf(lease.renew());
  await (await next('LeaseKeepAlive')).end();
  await (await next('LeaseKeepAlive', 25)).reply({ ttl: 0 });
  expect(renewal.error).toMatchObject({ text: 'the lease has expired or was revoked' });
});

it.each([
  [errors.leaseNotFound, 'value'],
  [errors.permissionDenied, 'error'],
])(
  'a lease aborts its signal as soon as revoke() is called, even if the server then returns %s',
  async (error, outcome) => {
    const { lease, next } = await granted(6);
    const revocation = outcomeOf(lease.revoke());
    expect(lease.signal.reason).toMatchObject({ text: 'the lease was revoked' });
    await (await next('LeaseRevoke')).end(error);
    expect(Object.keys(revocation)).toEqual([outcome]);
  },
);

it.each([
  [6, 6000],
  [60, 10_000],
])('disposing of a lease of %i s stops waiting for the revocation after %i ms', async (ttl, ms) => {
  const { lease, next, wait } = await granted(ttl);
  const disposal = outcomeOf(lease[Symbol.asyncDispose]());
  await next('LeaseRevoke', ms - 1);
  expect(disposal).toStrictEqual({});
  await wait(1);
  expect(disposal).toStrictEqual({ value: undefined });
});
