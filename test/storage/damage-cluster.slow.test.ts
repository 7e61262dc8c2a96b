// One of three members gets a damaged backend file and must heal under its ID. The cluster is
// restored from a backup, so its WAL alone does not suffice. 28 cases cover each kind and damage.
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Etcd } from '../../src/index.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { startEtcd } from '../support/kit.ts';
import { freePort } from '../support/ports.ts';
import { DAMAGES, type Files, KINDS, pick, staleCopies } from './damages.ts';
import { fill, READS, readAll, tool } from './member.ts';
import { filesIn, scratch } from './rows.ts';

const CASES = Number(process.env['DAMAGE_CLUSTER_CASES'] ?? 7);
const BACKEND_KINDS = Object.values(KINDS).filter((kind) => kind !== KINDS.WAL);

async function metric({ clientUrls }: Etcd, name: string): Promise<number> {
  const text = await (await fetch(`${clientUrls[0]}/metrics`)).text();
  return Number.parseFloat(text.split(`\netcd_ext_storage_${name} `)[1] ?? '');
}

const nth = <T>(items: readonly T[], n: number) => items[n % items.length] as T;

it(`a member recovers from each of ${CASES} cases of backend damage`, {
  timeout: 120_000 + CASES * 30_000,
}, async () => {
  const work = await scratch(onTestFinished);
  const origin = join(work, 'origin');
  const first = await startEtcd({ dataDir: origin });
  await fill(first.client, 0).finally(() => first.close());
  const peerUrls: string[] = [];
  for (let i = 0; i < 3; i++) peerUrls.push(`http://127.0.0.1:${await freePort()}`);
  const initialCluster = peerUrls.map((url, i) => `m${i}=${url}`).join();
  for (const [i, url] of peerUrls.entries()) {
    await tool('etcdutl', [
      ...['snapshot', 'restore', origin, `--name=m${i}`, `--data-dir=${join(work, `m${i}`)}`],
      ...[`--initial-cluster=${initialCluster}`, `--initial-advertise-peer-urls=${url}`],
    ]);
  }
  const fatal: unknown[] = [];
  const start = async (i: number, extScrubInterval = 3_600_000) => {
    const etcd = await startEtcd({
      name: `m${i}`,
      dataDir: join(work, `m${i}`),
      initialCluster,
      listenPeerUrls: [nth(peerUrls, i)],
      snapshotCount: 20,
      unsafeNoFsync: true,
      extScrubInterval,
      onFatal: (error) => fatal.push(error),
    });
    onTestFinished(() => etcd.close());
    return etcd;
  };
  let [member, peer] = await Promise.all([start(0), start(1), start(2)]);
  const { memberId } = member;
  const dataDir = join(work, 'm0');
  const earlier: Files[] = [];
  const repairs = { wal: 0, peer: 0, 'none needed': 0 };

  /** Writes, stops the member, and returns its backend's files. */
  async function advance(round: number): Promise<Files> {
    await fill(member.client, round);
    await member.close();
    await rm(join(dataDir, 'member/snap/db.damaged'), { recursive: true, force: true });
    return filesIn(dataDir);
  }

  earlier.push(await advance(1));
  member = await start(0);
  for (let n = 0; n < CASES; n++) {
    const files = await advance(n + 2);
    const random = seededRandom(n + 1);
    const kind = nth(BACKEND_KINDS, n);
    const [how, damage] = nth(Object.entries(DAMAGES), n);
    const candidates = [...files].filter(([name, { length }]) => kind.test(name) && length > 0);
    const [name, content] = pick(candidates, random);
    const label = `case ${n}, ${how} of ${name}`;
    const damaged = damage(content, random, staleCopies(earlier, name, content, kind));
    await (damaged ? writeFile(join(dataDir, name), damaged) : rm(join(dataDir, name)));
    earlier.push(files);

    // HashKV and the list of leases are local reads, so the peer has to catch up first.
    await peer.client.get('linearizable');
    const expected = await readAll(peer.client);
    member = await start(0, 100);
    const { client } = member;
    for (const [i, read] of (await Promise.allSettled(READS.map((one) => one(client)))).entries()) {
      if (read.status === 'fulfilled') expect(read.value, label).toEqual(expected[i]);
    }
    // Only a scrub that finds no damage sets this.
    const scrubbed = () => metric(member, 'last_scrub_timestamp_seconds');
    await expect.poll(scrubbed, { message: label }).toBeGreaterThan(0);
    expect(await readAll(client), label).toEqual(expected);
    expect([member.memberId, fatal], label).toEqual([memberId, []]);
    if ((await metric(member, 'repairs_total{source="peer"}')) > 0) repairs.peer++;
    else if ((await metric(member, 'repairs_total{source="wal"}')) > 0) repairs.wal++;
    else repairs['none needed']++;
  }
  console.info('damage in a cluster, by source of the repair:', repairs);
  expect(repairs.peer).toBeGreaterThan(0);
});
