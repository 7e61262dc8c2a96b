/** The options and counts of the kit that decide whether a user's test passes. */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { startEtcd } from '../../src/index.ts';
import type { FixtureOptions } from '../../src/kit/embed/fixture.ts';
import { clusterKit, memberKit, type Suite } from '../../src/kit/embed/runners/suite.ts';

describe.each(['useEtcd', 'useCluster'])('unhitFaults of %s', (name) => {
  /** Begins a test as every runner does. The runner calls `check` after a test has passed. */
  async function begin(options: Pick<FixtureOptions, 'unhitFaults'> = {}) {
    const suites: Suite[] = [];
    const register = (suite: Suite) => void suites.push(suite);
    if (name === 'useEtcd') memberKit(register, options);
    else clusterKit(register, { size: 1, ...options });
    const [suite] = suites as [Suite];
    vi.spyOn(process.stderr, 'write').mockReturnValue(true);
    const warnings = vi.spyOn(process, 'emitWarning').mockReturnValue().mock.calls;
    onTestFinished(() => void vi.restoreAllMocks());
    onTestFinished(() => suite.close());
    await suite.begin({ name, isRunning: () => true, failure: () => undefined });
    const warned = () => warnings.filter((args) => JSON.stringify(args).includes('never hit'));
    return { server: suite.server, check: () => suite.check(), warned };
  }

  it('fails by default, even if the fault was cleared, and faults before and after it were hit', async () => {
    const { server, check } = await begin();
    const strike = async (key: string): Promise<void> => {
      server.fail({ method: 'put', key, code: 'INTERNAL' });
      await expect(server.client.put(key, '')).rejects.toThrow('made to fail');
    };
    await strike('first');
    await check();
    server.fail({ method: 'put', key: 'middle' }).clear();
    await strike('last');
    await expect(check()).rejects.toThrow(/middle.* was never hit/);
  });

  it('fails for a fault that 100 others followed, which were all hit in the end', async () => {
    const { server, check } = await begin();
    const keys = Array.from({ length: 100 }, (_, i) => `key${i}`);
    for (const key of ['oldest', ...keys]) server.fail({ method: 'put', key, code: 'INTERNAL' });
    for (const key of keys)
      await expect(server.client.put(key, '')).rejects.toThrow('made to fail');
    await expect(check()).rejects.toThrow(/oldest.* was never hit/);
  });

  it.each([
    ['warn', 1],
    ['ignore', 0],
  ] as const)('passes with %s', async (unhitFaults, count) => {
    const { server, check, warned } = await begin({ unhitFaults });
    server.hold({ method: 'txn' });
    await check();
    expect(warned()).toHaveLength(count);
  });
});

it('a fault with times fails exactly that many matching calls', async () => {
  await using etcd = await startEtcd();
  const fault = etcd.fail({ method: 'put', key: 'a', times: 4, code: 'INTERNAL' });
  let outcomes = '';
  for (const key of 'abaaaa')
    outcomes += await etcd.client.put(key, '').then(
      () => '+',
      () => '-',
    );
  expect([outcomes, fault.hits]).toEqual(['-+---+', 4]);
});

it('waitForCall counts only the matching calls that follow after, and returns the last of count', async () => {
  await using etcd = await startEtcd();
  for (const key of ['a/1', 'a/2', 'b', 'a/3', 'a/4', 'a/5']) await etcd.client.put(key, '');
  const filter = { method: 'put', prefix: 'a/' } as const;
  const { id: after } = await etcd.waitForCall(filter);
  const third = await etcd.waitForCall({ ...filter, after, count: 3 });
  expect(third).toEqual(await etcd.waitForCall({ method: 'put', key: 'a/4' }));
  await expect(etcd.waitForCall({ ...filter, after, count: 5, timeout: 1 })).rejects.toThrow(
    'waitForCall',
  );
});

it('a hold is reached count times only once that many calls are held', async () => {
  await using etcd = await startEtcd();
  const hold = etcd.hold({ method: 'put', times: 3 });
  const puts = ['a', 'b'].map((key) => etcd.client.put(key, ''));
  await hold.reached({ count: 2 });
  await expect(hold.reached({ count: 3, timeout: 1 })).rejects.toThrow('not reached 3 times');
  hold.release();
  await Promise.all(puts);
});
