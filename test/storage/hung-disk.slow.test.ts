// The server program while its disk hangs or its process is stopped. Expects a fresh build.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { postJson } from '../support/post.ts';
import { THIS_BUILD } from '../support/server.ts';
import { SlowDisk } from '../support/slow-disk.ts';
import { testServer } from '../support/test-server.ts';

const KEY = btoa('k');
const inTime = () => ({ signal: AbortSignal.timeout(20_000) });

async function started(...flags: readonly string[]) {
  const directory = await mkdtemp(join(tmpdir(), 'etcd-hung-'));
  const disk = await SlowDisk.create(directory);
  onTestFinished(() => rm(directory, { recursive: true }));
  const server = await testServer({
    command: disk.within(THIS_BUILD),
    dataDir: `${directory}/data`,
  });
  onTestFinished(() => disk.delaySyncs(0));
  const program = server.spawn(flags);
  await program.ready();
  const call = (path: string, body: object) => postJson(server, path, body, inTime());
  const get = (path: string) => fetch(`${server.url}/${path}`, inTime());
  return { disk, program, get, call };
}

it.each([
  ['a quiet member', 0, []],
  ['a busy member with --ext-wal-sync-in-pool', 500, ['--ext-wal-sync-in-pool']],
])('%s responds to probes while its disk hangs, and logs why it waits', async (_, puts, flags) => {
  const { disk, program, get, call } = await started(...flags);
  for (let i = 0; i < puts; i++) await call('kv/put', { key: KEY });
  disk.delaySyncs(Infinity);
  const put = call('kv/put', { key: KEY });
  await program.saw('"waiting-for":"its disk to sync the WAL"');
  expect(disk.delayedSyncs).toBeGreaterThan(0);
  for (const path of ['livez', 'metrics']) expect((await get(path)).status, path).toBe(200);
  expect(await put).toMatchObject({ message: expect.stringContaining('request timed out') });
});

it('suspending a member for longer than a TTL expires an abandoned lease, but not one being renewed', async () => {
  const { program, call } = await started();
  const [renewed, abandoned] = [{ ID: '1' }, { ID: '2' }];
  for (const lease of [renewed, abandoned]) await call('lease/grant', { ...lease, TTL: 3 });
  const renew = async () => (await call('lease/keepalive', renewed)).result?.TTL;
  program.kill('SIGSTOP');
  const waiting = renew();
  await sleep(4000);
  program.kill('SIGCONT');
  const ttls = new Set([await waiting]);
  await expect
    .poll(async () => {
      ttls.add(await renew());
      return (await call('lease/timetolive', abandoned)).TTL;
    })
    .toBe('-1');
  expect(ttls.add(await renew())).toEqual(new Set(['3']));
});

it('with --ext-behave-as 3.7, suspending a member for longer than a TTL expires even a lease being renewed', async () => {
  const { program, call } = await started('--ext-behave-as=3.7');
  await call('lease/grant', { ID: '1', TTL: 3 });
  program.kill('SIGSTOP');
  const renewal = call('lease/keepalive', { ID: '1' });
  await sleep(4000);
  program.kill('SIGCONT');
  expect((await renewal).result).not.toHaveProperty('TTL');
  expect((await call('lease/timetolive', { ID: '1' })).TTL).toBe('-1');
});
