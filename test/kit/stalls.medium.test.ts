// A test that hangs because of the kit is told why.
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { expect, it, onTestFinished, vi } from 'vitest';
import type { ClientLink, Etcd } from '../../src/index.ts';
import { Stalls } from '../../src/kit/embed/group/stalls.ts';
import { freePort } from '../support/ports.ts';
import { gatewayPut } from '../support/post.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';
import { spyOnWarnings } from '../support/warnings.ts';

const MANUAL = { time: 'manual', memory: true } as const;

/** Replaces the timer. The result runs the checks of some seconds, and returns their warnings. */
function manualChecks(): (seconds: number) => string[] {
  const start = vi.spyOn(Stalls.prototype, 'start').mockReturnValue();
  const warnings = spyOnWarnings('ETCD_NODE_STALLED');
  onTestFinished(() => void vi.restoreAllMocks());
  return (seconds) => {
    for (let i = 0; i < seconds; i++) (start.mock.contexts[0] as Stalls).check();
    return warnings().map(String);
  };
}

it.each<[string, (link: ClientLink, etcd: Etcd) => { readonly hits: number }]>([
  ['put "a" has been held', (link) => link.hold()],
  ['link1.blackHole() has blocked', (link) => link.blackHole()],
  ['link1.pause() has blocked', (link) => link.pause()],
  ['link1.silenceConnections() has blocked', (link) => link.silenceConnections()],
  ['link1.delay("1h") has blocked', (link) => link.delay('1h')],
  ['default.pause() has blocked', (_, etcd) => etcd.pause()],
  [
    'default.disturbDisk({"delay":"1h"}) has blocked',
    (_, etcd) => etcd.disturbDisk({ delay: '1h' }),
  ],
])(
  'a write that an injected fault stalls causes one warning, which contains: %s',
  async (text, inject) => {
    const after = manualChecks();
    await using etcd = await startEtcd({ memory: true });
    const link = await etcd.link();
    await link.client.put('a', '1');
    expect(after(30)).toEqual([]);
    const fault = inject(link, etcd);
    void link.client.put('a', '2').catch(String);
    await expect.poll(() => fault.hits).toBeGreaterThan(0);
    expect(after(9)).toEqual([]);
    expect(after(30)).toEqual([expect.stringContaining(text)]);
    expect(etcd.callLog().text).toContain(text);
  },
);

it('the kit warns and suggests advance() if a write without a quorum stalls in manual time', async () => {
  const after = manualChecks();
  await using cluster = await startCluster(3, MANUAL);
  const leader = await cluster.leader();
  cluster.isolate(leader.name);
  void gatewayPut(leader, 'a').catch(String);
  await cluster.waitForCall({ method: 'put', outcome: 'PENDING' });
  await cluster.advance(1);
  expect(after(5)).toEqual([expect.stringMatching(/put "a".*has no quorum.*advance\(\)/)]);
  await cluster.crash(leader.name);
});

it('the kit warns of a watcher that waits for a lease to expire in manual time', async () => {
  const after = manualChecks();
  await using etcd = await startEtcd(MANUAL);
  await etcd.client.watch('a').ready();
  expect(after(30)).toEqual([]);
  await etcd.client.rpc.leaseGrant({ ttl: 5 });
  expect(after(30)).toEqual([expect.stringContaining('no lease expires until advance()')]);
});

it('startEtcd() warns if it has waited long for the other members to form a quorum', async () => {
  const after = manualChecks();
  const [a, b] = [`http://127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`];
  const shared = {
    memory: true,
    initialCluster: `a=${a},b=${b}`,
    heartbeatInterval: 20,
    electionTimeout: 200,
  };
  const first = startEtcd({ ...shared, name: 'a', listenPeerUrls: [a] });
  await expect
    .poll(() => after(11))
    .toEqual([expect.stringContaining('a has waited for a quorum')]);
  const both = [await startEtcd({ ...shared, name: 'b', listenPeerUrls: [b] }), await first];
  await Promise.all(both.map((etcd) => etcd.close()));
});

it('a member in a thread warns of a stalled call while the main thread is blocked', async () => {
  const program = `const { startEtcdInThread } = require('./dist/index.js');
  startEtcdInThread({ time: 'manual', memory: true }).then(async (etcd) => {
    await etcd.disturbDisk({ delay: '1h' });
    etcd.client.put('a', '1');
    await etcd.waitForCall({ method: 'put', outcome: 'PENDING' });
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 120_000);
  })`;
  const child = execFile(process.execPath, ['-e', program]);
  onTestFinished(() => void child.kill('SIGKILL'));
  const [text] = await once(child.stderr ?? child, 'data');
  expect(text).toMatch(/ETCD_NODE_STALLED.*put "a" has had no response/);
}, 90_000);
