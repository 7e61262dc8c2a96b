// In manual time, a lease that only a sleep would have expired causes a warning.
import { expect, it, onTestFinished, vi } from 'vitest';
import { startCluster, startEtcd } from '../../src/index.ts';
import type { MemberHandle } from '../../src/kit/embed/member.ts';
import { CHECK_MS } from '../../src/kit/embed/time/idle-leases.ts';
import { memberClock } from '../../src/platform/clock.ts';

/** Replaces the timer. The result runs the checks of some seconds, and returns their warnings. */
function manualSleep(): (seconds: number) => unknown[] {
  const { every } = memberClock;
  const checks = new Set<() => void>();
  vi.spyOn(memberClock, 'every').mockImplementation((ms, fn) => {
    if (ms !== CHECK_MS) return every(ms, fn);
    checks.add(fn);
    return () => checks.delete(fn);
  });
  const emit = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => void vi.restoreAllMocks());
  return (seconds) => {
    for (let ms = 0; ms < seconds * 1000; ms += CHECK_MS) for (const check of checks) check();
    return emit.mock.calls.filter(([text]) => String(text).includes('was not renewed'));
  };
}

const WARNING = [expect.stringContaining('TTL of 5 s'), { code: 'ETCD_NODE_UNRENEWED_LEASE' }];

it('in manual time, the kit warns once until the next reset() if a lease would have expired in real time', async () => {
  const sleep = manualSleep();
  await using etcd = await startEtcd({ time: 'manual' });
  for (const ttl of [6, 5]) await etcd.client.rpc.leaseGrant({ ttl });
  expect(sleep(5)).toEqual([]);
  expect(sleep(0.25)).toEqual([WARNING]);
  expect(sleep(60)).toEqual([WARNING]);
  expect(etcd.callLog().text).toContain('was not renewed');
  await etcd.reset();
  await etcd.client.rpc.leaseGrant({ ttl: 5 });
  expect(sleep(6)).toEqual([WARNING, WARNING]);
});

it('no idle-lease warning is emitted if the lease is renewed at any member or revoked, or time advances', async () => {
  const sleep = manualSleep();
  await using cluster = await startCluster(3, { time: 'manual' });
  const { id } = await cluster.client.rpc.leaseGrant({ ttl: 5 });
  for (const { rpc } of cluster.names.map((name) => cluster.member(name).client)) {
    sleep(4);
    expect(await rpc.leaseKeepAlive({ id })).toMatchObject({ ttl: 5 });
  }
  sleep(4);
  const advancing = cluster.advance('1s');
  sleep(60);
  await advancing;
  sleep(4);
  await cluster.client.rpc.leaseRevoke({ id });
  // The sleep takes no real time, so wait for the leader, which may apply the revocation late.
  await cluster.dump();
  expect(sleep(60)).toEqual([]);
});

it('no idle-lease warning is emitted in real time, or while the member is stopped', async () => {
  const sleep = manualSleep();
  await using real = await startEtcd();
  await using stopped = await startEtcd({ time: 'manual' });
  for (const { client } of [real, stopped]) await client.rpc.leaseGrant({ ttl: 5 });
  await stopped.stop();
  expect(sleep(60)).toEqual([]);
});

it('a lease left by an earlier test causes no idle-lease warning until it is renewed again', async () => {
  const sleep = manualSleep();
  await using etcd = (await startEtcd({ time: 'manual' })) as MemberHandle;
  etcd.beginTest();
  const { id } = await etcd.client.rpc.leaseGrant({ ttl: 5 });
  for (const _ of ['second', 'third']) {
    etcd.endTest();
    etcd.beginTest();
    expect(sleep(60)).toEqual([]);
  }
  await etcd.client.rpc.leaseKeepAlive({ id });
  expect(sleep(6)).toEqual([WARNING]);
});

it('the kit warns of an unrenewed lease that was granted in a parallel test or outside any test', async () => {
  const sleep = manualSleep();
  await using etcd = (await startEtcd({ time: 'manual' })) as MemberHandle;
  etcd.beginTest();
  etcd.beginTest();
  await etcd.client.rpc.leaseGrant({ ttl: 5 });
  etcd.endTest();
  expect(sleep(6)).toEqual([WARNING]);
  etcd.endTest();
  expect(sleep(6)).toEqual([WARNING]);
  await etcd.client.rpc.leaseGrant({ ttl: 5 });
  etcd.beginTest();
  etcd.endTest();
  expect(sleep(6)).toEqual([WARNING, WARNING]);
});
