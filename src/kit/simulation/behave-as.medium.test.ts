import * as etcd3 from 'etcd3';
import { describe, expect, it } from 'vitest';
import { failureOf, QUIET } from '../../../test/cluster/sim/quiet.ts';
import type { LeaseId } from '../../base/types.ts';
import type { EtcdClient } from '../../client/client.ts';
import type { SimulationOptions, SimulationWorker } from './options.ts';
import { simulate } from './simulate.ts';

type Call = (client: EtcdClient, lease: LeaseId) => Promise<unknown>;

const LOSSES = ['member-crash', 'member-pause', 'member-partition'] as const;
const put: Call = (client) => client.put('a', '');
const get: Call = (client) => client.get('a');
const timeToLive: Call = (client, id) => client.rpc.leaseTimeToLive({ id });

async function useFollower(client: EtcdClient): Promise<void> {
  for (const endpoint of [...client.endpoints]) {
    client.setEndpoints([endpoint]);
    const { header, leader } = await client.rpc.status({});
    if (header?.memberId !== leader) return;
  }
}

/** A worker that handles no errors calls a follower, while the leader is lost. */
function optionsOf(call: Call, kind: (typeof LOSSES)[number]): SimulationOptions {
  const naive: SimulationWorker = async ({ connect, clock, signal }) => {
    const client = connect({ timeoutMs: 20_000 });
    await useFollower(client);
    const { id } = await client.rpc.leaseGrant({ ttl: 60 });
    for (; !signal.aborted; await clock.sleep(100)) await call(client, id);
  };
  const faults = [{ at: '1s', kind, target: 'leader', duration: '10s' }];
  const times = { duration: '10s', timeout: '1m' };
  return { ...QUIET, ...times, members: 3, shrink: false, faults, workers: [naive] };
}

async function errorsOf(options: SimulationOptions): Promise<string[]> {
  const { timeline } = await simulate(options).catch((error) => error);
  expect(timeline.join()).toContain('fault: ');
  return timeline.flatMap(
    (line: string) => /w1 (\w+) .* failed: ([^(]*\w)/.exec(line)?.slice(1, 3).join(' ') ?? [],
  );
}

describe.each(LOSSES)('after a %s of the leader', (kind) => {
  it("a worker that writes without error handling fails only with behaveAs '3.7'", async () => {
    await simulate({ ...optionsOf(put, kind), behaveAs: 'etcd-node' });
    const { message } = await failureOf({ ...optionsOf(put, kind), behaveAs: '3.7' });
    expect(message).toMatch(/^seed 1: w1 failed: .*request timed out/);
  });

  it("a read fails only with behaveAs '3.7'", async () => {
    const options = optionsOf(get, kind);
    expect(await errorsOf({ ...options, behaveAs: 'etcd-node' })).toEqual([]);
    expect(await errorsOf({ ...options, behaveAs: '3.7' })).toEqual([
      'Range etcdserver: leader changed',
    ]);
  });

  it("a call forwarded to the leader times out only with behaveAs '3.7', and never if the leader crashed", async () => {
    const options = optionsOf(timeToLive, kind);
    expect(await errorsOf({ ...options, behaveAs: 'etcd-node' })).toEqual([]);
    expect(await errorsOf({ ...options, behaveAs: '3.7' })).toEqual(
      kind === 'member-crash' ? [] : ['LeaseTimeToLive etcdserver: request timed out'],
    );
  });
});

it.each(['member-pause', 'member-partition'] as const)(
  "an etcd3 lease renewal times out after a %s of the leader only with behaveAs '3.7'",
  async (kind) => {
    const holder: SimulationWorker = async ({ client, clock }) => {
      await useFollower(client);
      const lease = new etcd3.Etcd3({ hosts: [...client.endpoints] }).lease(4);
      await lease.grant();
      await clock.sleep('9s');
      await lease.revoke();
    };
    const options = { ...optionsOf(put, kind), etcd3, workers: [holder] };
    expect(await errorsOf({ ...options, behaveAs: 'etcd-node' })).toEqual([]);
    expect(await errorsOf({ ...options, behaveAs: '3.7' })).toEqual([
      'LeaseKeepAlive etcdserver: request timed out',
    ]);
  },
);

it('a simulation behaves as etcd 3.7 by default', async () => {
  const { message } = await failureOf(optionsOf(put, 'member-crash'));
  expect(message).toContain('request timed out');
});

it.each([3.7, '3.6', null])(
  'simulate() refuses the invalid behaveAs value %o',
  async (behaveAs) => {
    await expect(simulate({ workers: [() => {}], behaveAs } as never)).rejects.toThrow(
      "behaveAs must be 'etcd-node' or '3.7', not ",
    );
  },
);
