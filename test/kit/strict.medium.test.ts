/** The kit's verdict on a fault that has tested nothing, and the time for which a member is away. */

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { connect as connectHttp2 } from 'node:http2';
import { createRequire } from 'node:module';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import type * as api from '../../src/index.ts';
import { connect, startCluster, startEtcd, UnhitFaultError } from '../../src/index.ts';
import { startControl } from '../../src/kit/control/server.ts';
import { startLogged } from '../../src/kit/embed/fixture.ts';
import { controlCaller } from '../support/control.ts';
import { gatewayPut } from '../support/post.ts';
import { spyOnWarnings } from '../support/warnings.ts';

// A thread needs the build.
const built: typeof api = createRequire(import.meta.url)('../../dist/index.js');

describe.each([
  ['a member', startEtcd, UnhitFaultError],
  ['a cluster', (options?: api.ThreadOptions) => startCluster(1, options), UnhitFaultError],
  ['a thread', built.startEtcdInThread, built.UnhitFaultError],
] as const)('%s', (_, start, Unhit) => {
  it.each(['close', 'reset'] as const)(
    'does its %s, and then rejects once for a fault without a hit',
    async (end) => {
      await using etcd = await start();
      const { clientUrls } = etcd;
      await etcd.fail({ method: 'txn' });
      await gatewayPut(etcd, 'a');
      const error = await etcd[end]().catch((thrown: unknown) => thrown);
      expect(error).toBeInstanceOf(Unhit);
      expect(String(error)).toMatch(/"txn".* was never hit.*came close.*put "a"/s);
      if (end === 'reset') expect(await etcd.dump()).toEqual({});
      else await expect(gatewayPut({ clientUrls }, 'b')).rejects.toThrow();
      await etcd[end]();
    },
  );

  it('excuses only the fault that is optional', async () => {
    const etcd = await start();
    await (await etcd.fail({ key: 'excused' })).optional();
    await etcd.reset();
    await (await etcd.hold({ key: 'excused' })).optional();
    await etcd.fail({ key: 'needed' });
    await expect(etcd.close()).rejects.toThrow(/^The fault \S*needed.*nothing\..*$/);
  });

  it('counts no hit that its own client hid by a retry, even without a call log', async () => {
    const etcd = await start({ callLogSize: 0 });
    await etcd.fail({ method: 'range', times: 2 });
    expect(await etcd.client.get('a')).toBeNull();
    await expect(etcd.close()).rejects.toThrow('hid it by a retry');
  });

  it('tells its own client of an expired lease only with notifyHolder', async () => {
    await using etcd = await start();
    const { client } = await etcd.link();
    const aborted: boolean[] = [];
    for (const notifyHolder of [false, true]) {
      const lease = await client.lease(600);
      await client.put('owner', '', { lease });
      await etcd.expireLeases({ key: 'owner', notifyHolder });
      expect(await client.get('owner')).toBeNull();
      aborted.push(lease.signal.aborted);
    }
    expect(aborted).toEqual([false, true]);
  });
});

describe("a hit on the kit's own client", () => {
  type Story = (etcd: api.Etcd) => Promise<unknown>;
  const watchThrough = async ({ client }: api.Etcd, inject: () => unknown): Promise<unknown> => {
    const watcher = client.watch('a');
    await watcher.ready();
    inject();
    await client.put('a', '1');
    return watcher.next();
  };

  it.each<[string, Story]>([
    [
      'the error reaches the caller',
      async (etcd) => {
        etcd.fail({ method: 'put' });
        await expect(etcd.client.put('a', '')).rejects.toThrow('made to fail');
        await etcd.client.put('a', '');
      },
    ],
    [
      'all retries fail, and the caller then repeats the call',
      async (etcd) => {
        const fault = etcd.fail({ method: 'range', times: Number.POSITIVE_INFINITY });
        await expect
          .poll(() => etcd.client.get('a', { timeoutMs: 300 }).catch(() => fault.hits))
          .toBeGreaterThan(0);
        fault.clear();
        await etcd.client.get('a');
      },
    ],
    [
      'the retry executes a write again',
      async (etcd) => {
        etcd.fail({ method: 'put', isCarriedOut: true });
        expect(await etcd.client.put('a', '', { repeatable: true })).toMatchObject({ revision: 3 });
      },
    ],
    [
      'the fault has also hit another client',
      async (etcd) => {
        etcd.fail({ method: 'put', times: 2 });
        expect((await gatewayPut(etcd, 'a')).status).toBe(503);
        await etcd.client.put('a', '', { repeatable: true });
      },
    ],
    [
      'its watch fails',
      async (etcd) => {
        const inject = () => etcd.fail({ method: 'watch', code: 'PERMISSION_DENIED' });
        await expect(watchThrough(etcd, inject)).rejects.toThrow('made to fail');
        await etcd.client.watch('a').ready();
      },
    ],
  ])('counts if %s', async (_, story) => {
    await using etcd = await startEtcd();
    await story(etcd);
    expect(etcd.callLog().unhitFaults).toEqual([]);
  });

  it.each<[string, api.CallFault, Story]>([
    ['a lock', { method: 'txn', isCarriedOut: true }, ({ client }) => client.lock('a')],
    ['a campaign', { isWrite: true, isCarriedOut: true }, ({ client }) => client.campaign('a', '')],
    [
      'a revocation',
      { method: 'leaseRevoke', isCarriedOut: true },
      async ({ client }) => (await client.lease(60)).revoke(),
    ],
    [
      'a renewal',
      { method: 'leaseKeepAlive' },
      async ({ client }) => (await client.lease(60)).renew(),
    ],
    [
      'a renewal in the background',
      { method: 'leaseKeepAlive', code: 'INTERNAL' },
      async (etcd) => {
        await etcd.client.lease(60);
        await etcd.advance('40s');
        await etcd.waitForCall({ method: 'leaseKeepAlive', outcome: 'OK' });
      },
    ],
  ])('does not count if the client repeats %s by itself', async (_, fault, story) => {
    const etcd = await startEtcd({ time: 'manual', clientTime: 'manual' });
    etcd.fail(fault);
    await story(etcd);
    await expect(etcd.close()).rejects.toThrow('hid it by a retry');
  });

  it('counts if the failed renewals lose the lease, although the next lease is renewed', async () => {
    await using etcd = await startEtcd({ time: 'manual', clientTime: 'manual' });
    const fault = etcd.fail({ method: 'leaseKeepAlive', times: Number.POSITIVE_INFINITY });
    const lease = await etcd.client.lease(10);
    await etcd.advance('11s');
    expect(lease.signal.aborted).toBe(true);
    fault.clear();
    await etcd.client.lease(10);
    await etcd.advance('5s');
    await etcd.waitForCall({ method: 'leaseKeepAlive', outcome: 'OK' });
    expect(etcd.callLog().unhitFaults).toEqual([]);
  });

  it('does not count if it resumes its watch', async () => {
    const etcd = await startEtcd();
    await watchThrough(etcd, () => etcd.fail({ method: 'watch' }));
    await expect(etcd.close()).rejects.toThrow('hid it by a retry');
  });

  it('does not count if the retry comes after the next fault', async () => {
    const etcd = await startEtcd();
    etcd.fail({ method: 'range' });
    const reading = etcd.client.get('a');
    await etcd.waitForCall({ outcome: 'UNAVAILABLE' });
    etcd.fail({ method: 'txn' }).optional();
    await reading;
    await expect(etcd.close()).rejects.toThrow('hid it by a retry');
  });

  it('does not count if close() causes it', async () => {
    const etcd = await startEtcd();
    const link = await etcd.link();
    await link.client.lease(600);
    link.delay(1);
    await expect(etcd.close()).rejects.toThrow('was never hit');
  });
});

describe.each<[string, (cluster: api.EtcdCluster) => unknown]>([
  ['crash', (cluster) => cluster.crash('m1')],
  ['stop', (cluster) => cluster.stop('m1')],
  ['restart', (cluster) => cluster.restart('m1')],
  ['crash of the member', (cluster) => cluster.member('m1').crash()],
  ['stop of the member', (cluster) => cluster.member('m1').stop()],
  [
    'partition',
    async (cluster) => {
      const fault = cluster.partition(['m1'], ['m2']);
      await expect.poll(() => fault.hits).toBeGreaterThan(0);
    },
  ],
])('a %s', (_, inject) => {
  it('has tested something only if the cluster has had a client since its last reset', async () => {
    const cluster = await startCluster(2, { electionTimeout: 200, heartbeatInterval: 20 });
    await (await fetch(`${cluster.clientUrls[1]}/health`)).text();
    await inject(cluster);
    await cluster.reset();
    await inject(cluster);
    await cluster
      .member('m2')
      .fork()
      .then((fork) => fork.close());
    await expect(cluster.close()).rejects.toThrow('no client ever called this etcd');
  });
});

it.each([
  ['does not count', false],
  ['counts once it calls', true],
])('a gRPC client that has connected %s', async (_, calls) => {
  const etcd = await startEtcd();
  const session = connectHttp2(etcd.clientUrls.join()).on('error', () => undefined);
  await once(session, 'remoteSettings');
  if (calls) await etcd.client.get('a');
  await etcd.crash();
  const verdict = await etcd.close().then(() => 'passed', String);
  expect(verdict).toMatch(calls ? 'passed' : 'no client ever called');
});

it.each<[string, (etcd: api.Etcd) => Promise<unknown>, boolean]>([
  ['an idle client', () => setTimeout(300), false],
  ['a call', ({ client }) => client.get('a', { timeoutMs: 100 }), true],
  [
    'a request',
    ({ clientUrls }) => fetch(`${clientUrls}/version`, { signal: AbortSignal.timeout(100) }),
    true,
  ],
])('the pause of a single member beside %s is hit: %s', async (_, meanwhile, isHit) => {
  await using etcd = await startEtcd();
  await etcd.client.get('a');
  const pause = etcd.pause().optional();
  await meanwhile(etcd).catch(() => undefined);
  if (isHit) await expect.poll(() => pause.hits).toBeGreaterThan(0);
  else expect(pause.hits).toBe(0);
});

it('a client that only a cut link has refused counts as a client', async () => {
  await using etcd = await startEtcd();
  const link = await etcd.link();
  link.cut();
  await expect(gatewayPut(link, 'a')).rejects.toThrow();
  expect(etcd.callLog().unhitFaults).toEqual([]);
});

it('isolate() has a hit once it closes the connection of a client', async () => {
  await using cluster = await startCluster(1);
  const hits = (clients: boolean): number => cluster.isolate('m1', { clients }).optional().hits;
  expect(hits(true)).toBe(0);
  cluster.heal();
  await cluster.client.get('a');
  expect([hits(false), hits(true)]).toEqual([0, 1]);
});

it("a link's pause needs a hit, which may be a timer of its client", async () => {
  await using etcd = await startEtcd({ time: 'manual', clientTime: 'manual' });
  const [bypassed, used] = [await etcd.link({ name: 'bypassed' }), await etcd.link()];
  await used.client.lease(60);
  for (const link of [bypassed, used]) link.pause();
  await etcd.advance('30s');
  await expect(etcd.close()).rejects.toThrow(/^The fault bypassed.pause\(\) was never hit.*$/);
});

describe('a fixture', () => {
  it('does not take the cleanup for a first client', async () => {
    const { etcd, endBody, checkFaults, close } = await startLogged({ downtime: 0 });
    onTestFinished(close);
    await etcd.restart();
    endBody();
    await gatewayPut(etcd, 'stopped');
    expect(checkFaults).toThrow('no client ever called');
  });

  it('heals and checks a fork that the test has left open', async () => {
    const { etcd, endBody, checkFaults, close } = await startLogged({});
    onTestFinished(close);
    await using fork = await etcd.fork();
    fork.fail({ method: 'put' });
    endBody();
    expect((await gatewayPut(fork, 'stopped')).status).toBe(200);
    expect(checkFaults).toThrow('was never hit');
  });
});

it.each(['cluster', 'member'])(
  'a client that syncs its endpoints cannot leave the link of a %s',
  async (kind) => {
    await using cluster = await startCluster(3);
    const link = await (kind === 'cluster' ? cluster : cluster.member('m1')).link();
    await using client = connect(link.clientUrls);
    await client.syncEndpoints();
    expect(client.endpoints).toHaveLength(3);
    expect(client.endpoints.filter((url) => cluster.clientUrls.includes(url))).toEqual([]);
    for (const url of client.endpoints) await gatewayPut({ clientUrls: [url] }, 'a');
    expect(
      link
        .calls({ method: 'put' })
        .map(({ member }) => member)
        .sort(),
    ).toEqual(cluster.names);
    link.cut();
    await expect(client.put('b', '', { timeoutMs: 500 })).rejects.toThrow();
    expect(await cluster.dump()).not.toHaveProperty('b');
  },
);

it('a client of the v2 API discovers only the URLs of its link', async () => {
  await using cluster = await startCluster(2, { enableV2: true });
  for (const { clientUrls } of [await cluster.link(), cluster]) {
    const text = async (path: string) => (await fetch(`${clientUrls[0]}/v2/${path}`)).text();
    for (const path of ['machines', 'members']) {
      const urls = (await text(path)).match(/http:[^", ]+/g) ?? [];
      expect(urls).toEqual(expect.arrayContaining([...clientUrls]));
    }
  }
});

describe('the downtime of a restart', () => {
  // The members' own clock measures it, and the kit's client is only a probe.
  const MANUAL = { time: 'manual', skippedOutages: 'ignore' } as const;
  type Before = (member: api.Etcd) => unknown;
  const nothing: Before = () => undefined;
  const watching: Before = ({ client }) => client.watch('a').ready();
  const then =
    (...steps: Before[]): Before =>
    async (member) => {
      for (const step of steps) await step(member);
    };

  it.each<[string, number, api.ClusterOptions, Before, number]>([
    ['an idle member', 1, {}, nothing, 1000],
    ['a member with a watch', 1, {}, watching, 8000],
    ['a crashed member with a watch', 1, {}, then(watching, (one) => one.crash()), 1000],
    ['a member that was stopped with a watch', 1, {}, then(watching, (one) => one.stop()), 1000],
    ['a member of a cluster', 3, {}, nothing, 100],
    ['a member of a cluster with a watch', 3, {}, watching, 7100],
    ['a member with the option', 1, { downtime: '3s' }, watching, 3000],
    ['a member that behaves as itself', 1, { behaveAs: 'etcd-node' }, watching, 0],
  ])('of %s', async (_, size, options, before, expectedMs) => {
    await using cluster = await startCluster(size, { ...MANUAL, ...options });
    const leader = await cluster.leader();
    const member = cluster.member(cluster.names.find((name) => name !== leader.name) ?? 'm1');
    await member.client.put('a', '');
    await before(member);
    const { entries, lastId } = cluster.callLog();
    await member.restart();
    const later = cluster.callLog().entries.filter(({ id }) => id > lastId);
    const start = later.find((entry) => 'text' in entry && entry.text.endsWith(' started'));
    const awayMs =
      (start?.timeMs ?? Number.NaN) - (later[0] ?? entries.at(-1) ?? { timeMs: 0 }).timeMs;
    // Stopping and starting take a few steps of manual time themselves.
    expect(Math.abs(awayMs - expectedMs)).toBeLessThan(500);
  });

  it('begins with a shutdown that serves open streams and no new calls, until they end', async () => {
    await using cluster = await startCluster(3);
    const [leader, member] = [await cluster.leader(), await cluster.follower()];
    const client = connect(member.clientUrls);
    const watcher = client.watch('a');
    await watcher.ready();
    const stopped = cluster.stop(member.name);
    await expect.poll(() => gatewayPut(member, 'b').catch(() => 'refused')).toBe('refused');
    await leader.client.put('a', '1');
    expect((await watcher.next()).value?.value).toBe('1');
    await client.close();
    await stopped;
    const times = cluster
      .callLog()
      .entries.flatMap((entry) =>
        'text' in entry && /open streams|stopped$/.test(entry.text) ? [entry.timeMs] : [],
      );
    expect(Number(times[1]) - Number(times[0])).toBeLessThan(7000);
  });

  it('ends with the test, which is told why it has timed out', async () => {
    const warnings = spyOnWarnings('ETCD_NODE_UNFINISHED_RESTART');
    const { etcd, endBody, logs, close } = await startLogged({ downtime: '1h' });
    onTestFinished(close);
    const restarts = [etcd.restart(), etcd.restart()];
    await expect.poll(logs).toContain('keeps default away for 3600.0 s');
    expect(warnings()).toEqual([]);
    endBody();
    await Promise.all(restarts);
    expect(warnings()).toEqual([expect.stringContaining('raise its timeout')]);
    expect(logs()).toContain('the test ended during a restart or stop');
  });

  it('ends on close(), and causes no warning once it is over', async () => {
    const warnings = spyOnWarnings('ETCD_NODE_UNFINISHED_RESTART');
    for (const downtime of [1, '1h']) {
      const etcd = await startEtcd({ downtime, unhitFaults: 'ignore' });
      const restart = etcd.restart();
      if (downtime === 1) await restart;
      else await expect.poll(() => etcd.callLog().text).toContain('away for');
      await Promise.all([etcd.close(), restart]);
      expect(warnings()).toHaveLength(downtime === 1 ? 0 : 1);
    }
  });

  it('applies again after a reset', async () => {
    await using etcd = await startEtcd({ ...MANUAL, unhitFaults: 'ignore' });
    await etcd.reset();
    await etcd.restart();
    expect(etcd.callLog().text).toContain('away for 1.0 s');
  });
});

it('the control API closes or resets a store, and then responds with a 422', async () => {
  await using control = await startControl();
  const { post, get, send } = controlCaller(control);
  const { path } = await post('/stores');
  await post(`${path}/heal`);
  await post(`${(await post(`${path}/fail`)).path}/optional`);
  await post(`${path}/reset`);
  const { outage } = await post(`${path}/crash`);
  expect((await get(path)).unhitFaults).toMatchObject([
    { path: outage, cause: `${path}/crash {}` },
  ]);
  const refusal = (text: string) => ({
    status: 422,
    body: { error: expect.stringContaining(text) },
  });
  expect(await send('POST', `${path}/reset`)).toEqual(refusal('no client ever called'));
  await post(`${path}/fail`);
  expect(await send('DELETE', path)).toEqual(refusal('was never hit'));
  expect((await send('GET', path)).status).toBe(404);
});

describe('etcd-node run --control', () => {
  const PRELUDE = `const { env } = process;
    const headers = { authorization: 'Bearer ' + env.ETCD_CONTROL_TOKEN };
    const api = async (path) => (await fetch(env.ETCD_CONTROL_URL + path, { method: 'POST', headers })).json();
    const fail = (path = env.ETCD_CONTROL_CLUSTER) => api(path + '/fail');`;

  it.each([
    [1, 'a fault of its cluster has no hit', [], 'await fail()'],
    [1, 'a store is left open with one', [], "await fail((await api('/stores')).path)"],
    [
      0,
      'the fault is hit',
      [],
      "await fail(); await fetch(env.ETCD_ENDPOINTS + '/v3/kv/put', { method: 'POST', body: '{}' })",
    ],
    [0, 'it ignores such faults', ['--unhit-faults=ignore'], 'await fail()'],
    [7, 'the program has failed too', [], 'await fail(); process.exit(7)'],
  ])('exits with %i if %s', async (expected, _, flags, script) => {
    const program = [process.execPath, '--input-type=module', '--eval', PRELUDE + script];
    const words = ['dist/etcd.js', 'run', '--control', ...flags, '--', ...program];
    const { code = 0, stderr } = await promisify(execFile)(process.execPath, words).catch(
      (error) => error,
    );
    expect([code, stderr.includes('was never hit')], stderr).toEqual([expected, expected === 1]);
  });
});

it.each([
  ['is applied after a short partition', '300ms', { a: 'late', b: '' }],
  ['is lost in a long one', '6s', { b: '' }],
])('a write that a member has forwarded %s', async (_, duration, expected) => {
  await using cluster = await startCluster(3, { time: 'manual', skippedOutages: 'ignore' });
  const { client, name } = await cluster.follower();
  await client.get('a');
  const partition = cluster.isolate(name);
  await expect(client.put('a', 'late', { timeoutMs: 200 })).rejects.toThrow();
  await cluster.advance(duration);
  partition.clear();
  await cluster.leader();
  await client.put('b', '');
  expect(await cluster.dump()).toEqual(expected);
});
