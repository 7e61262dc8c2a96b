// Real Patroni with its default timing, on three members that share a slow disk.
// ETCD_NODE_CMD selects another server.
import { execFile, spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { CACHE } from '../support/cache.mjs';
import { freeAddresses } from '../support/member-flags.ts';
import { freePort } from '../support/ports.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { commandOf } from '../support/shipped.ts';
import { SlowDisk } from '../support/slow-disk.ts';

const SYNC_MS = 1300;
const SLOW_MS = 300_000;
const LOOP_WAIT_S = 10;
const TIMING = { ttl: 30, loop_wait: LOOP_WAIT_S, retry_timeout: 10 };
/** A put in each loop, as Patroni itself writes only when something changes. */
const PUTS = SLOW_MS / (1000 * LOOP_WAIT_S);
const START = { timeout: 120_000, interval: 500 };

const ROOT = join(import.meta.dirname, '../..');
const SERVER = process.env['ETCD_NODE_CMD']?.split(' ') ?? commandOf('etcd');
const run = promisify(execFile);
const canRun = process.getuid?.() === 0 && spawnSync('patroni', ['--version']).status === 0;

function request(url: string, body?: object): Promise<Response | null> {
  const post = body === undefined ? {} : { method: 'POST', body: JSON.stringify(body) };
  return fetch(url, { ...post, signal: AbortSignal.timeout(10_000) }).catch(() => null);
}

async function statusOf(url: string, body?: object): Promise<number | undefined> {
  const response = await request(url, body);
  await response?.arrayBuffer();
  return response?.status;
}

async function startMembers(directory: string) {
  const members = await Promise.all(
    (await freeAddresses(3)).map(async (address) => {
      const disk = await SlowDisk.create(directory);
      const dataDir = join(directory, address.name);
      return { ...address, disk, dataDir, command: disk.within(SERVER) };
    }),
  );
  const cluster = ProcessCluster.of(members, { env: {} });
  onTestFinished(() => cluster.close());
  await cluster.launchAll();
  return members;
}

/** The first node becomes the primary. */
async function startPatroni(directory: string, hosts: readonly string[], n: number) {
  const [rest, postgres] = [await freePort(), await freePort()];
  const env = {
    ...{ PATH: process.env['PATH'], LAB: directory, LAB_HOSTS: `'${hosts.join("', '")}'` },
    ...{ REST_PORT0: `${rest - n}`, PG_PORT0: `${postgres - n}` },
    ...Object.fromEntries(Object.entries(TIMING).map(([name, s]) => [name.toUpperCase(), `${s}`])),
  };
  const ctl = (...words: string[]) => run(join(ROOT, 'test/patroni/ctl.sh'), words, { env });
  onTestFinished(async () => void (await ctl('down')), 60_000);
  await ctl('patroni-start', `${n}`);
  const url = `http://127.0.0.1:${rest}`;
  await expect.poll(() => statusOf(`${url}/${n === 0 ? 'primary' : 'replica'}`), START).toBe(200);
  return { url, log: () => readFileSync(join(directory, `patroni${n}.log`), 'utf8') };
}

it.runIf(canRun)(
  'Patroni keeps its primary through five minutes of 1.3 s syncs on all members',
  { timeout: 2 * SLOW_MS },
  async () => {
    // The suite's own temporary directory is closed to the user postgres.
    const directory = mkdtempSync(join(CACHE, 'patroni-slow-disks-'));
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
    chmodSync(directory, 0o755);
    await run('chown', ['postgres:postgres', directory]);
    const members = await startMembers(directory);
    const hosts = members.map(({ url }) => new URL(url).host);
    const primary = await startPatroni(directory, hosts, 0);
    const replica = await startPatroni(directory, hosts, 1);
    expect(await (await request(`${primary.url}/config`))?.json()).toMatchObject(TIMING);

    const logged = primary.log().length;
    const log = (): string => primary.log().slice(logged);
    for (const { disk } of members) disk.delaySyncs(SYNC_MS);
    const puts: Promise<number | undefined>[] = [];
    for (let i = 0; i < PUTS; i++) {
      puts.push(statusOf(`http://${hosts[i % 3]}/v3/kv/put`, { key: btoa(`key-${i}`) }));
      for (let second = 0; second < LOOP_WAIT_S; second++) {
        await sleep(1000);
        expect(await statusOf(`${primary.url}/primary`), log()).toBe(200);
      }
    }

    expect(await Promise.all(puts)).toEqual(Array(PUTS).fill(200));
    for (const { disk } of members) expect(disk.delayedSyncs).toBeGreaterThanOrEqual(PUTS);
    expect(log()).not.toMatch(/demot/i);
    expect(log().match(/the leader with the lock/g)?.length).toBeGreaterThan(PUTS / 2);
    expect(replica.log()).not.toMatch(/promoted self/);
  },
);
