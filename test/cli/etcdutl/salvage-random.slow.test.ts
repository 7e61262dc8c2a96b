// Random histories and random damage: what salvage does not report must be as the member had it.
// SALVAGE_CASES lengthens the run. LevelDB's timing decides which files a seed finds.
import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import type { Random } from '../../../src/base/ports.ts';
import type { EtcdClient } from '../../../src/index.ts';
import { seededRandom } from '../../../src/platform/random.ts';
import { DAMAGES, KINDS, pick } from '../../storage/damages.ts';
import { noise } from '../../storage/rows.ts';
import { filesIn } from '../../support/damage.ts';
import { startEtcd } from '../../support/kit.ts';
import { salvaged, stateOfMember, unreported } from './salvaged.ts';
import { copyOf, DB, newPath, utl } from './support.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const CASES = Number(process.env['SALVAGE_CASES'] ?? 10);

async function work({ rpc }: EtcdClient, random: Random, count: number): Promise<void> {
  const key = () => Buffer.from(`key${random.below(150)}`);
  const leases = (await rpc.leaseLeases({})).leases.map(({ id }) => id).sort();
  const put = () => ({
    key: key(),
    value: noise(`${random.below(1e9)}`, random.below(8) === 0 ? 1500 : 10 + random.below(100)),
    lease: leases.length > 0 && random.below(5) === 0 ? pick(leases, random) : 0n,
  });
  const op = () =>
    random.below(3) === 0
      ? { request: { case: 'requestDeleteRange' as const, value: { key: key() } } }
      : { request: { case: 'requestPut' as const, value: put() } };
  const name = () => `name${random.below(5)}`;
  const compareAndSwap = async () => {
    const target = key();
    const { header } = await rpc.range({ key: target });
    const targetUnion = { case: 'modRevision' as const, value: (header?.revision ?? 0) - 100 };
    const compare = [{ key: target, target: 2, result: 1, targetUnion }];
    return rpc.txn({ compare, success: [op(), op()], failure: [op()] });
  };
  const rare = [
    () =>
      rpc
        .leaseGrant({ ttl: 100_000, id: BigInt(1 + random.below(1e6)) })
        .then(({ id }) => leases.push(id)),
    () => rpc.leaseRevoke({ id: leases.shift() ?? 1n }),
    () =>
      rpc
        .leaseGrant({ ttl: 100_000, id: BigInt(1 + random.below(1e6)) })
        .then(({ id }) => leases.push(id)),
    () => rpc.roleAdd({ name: name() }),
    () => rpc.roleDelete({ role: name() }),
    () => rpc.userAdd({ name: name(), options: { noPassword: true } }),
    () => rpc.userDelete({ name: name() }),
    () => rpc.put({ key: key(), ignoreValue: true }),
    (from = key()) => rpc.deleteRange({ key: from, rangeEnd: Buffer.from(`${from}5`) }),
  ];
  for (let i = 0; i < count; i++) {
    const dice = random.below(10);
    const act =
      dice < 6
        ? () => rpc.put(put())
        : ([() => rpc.deleteRange({ key: key() }), compareAndSwap, compareAndSwap][dice - 6] ??
          pick(rare, random));
    // Refused requests are part of the history.
    await act().catch((error: Error) => expect(error.message).toMatch(/^etcdserver: /));
  }
}

interface Shape {
  readonly compacts: boolean;
  /** The backend is that of an earlier stop, as after a crash. */
  readonly isBehind: boolean;
  /** Starts from a restore of this many keys, so that the WAL does not hold them. */
  readonly restoredKeys: number;
}

async function history(random: Random, { compacts, isBehind, restoredKeys }: Shape) {
  let dataDir = newPath();
  const options = { unsafeNoFsync: true };
  if (restoredKeys > 0) {
    const first = await startEtcd({ ...options, dataDir });
    for (let from = 0; from < restoredKeys; from += 100) {
      const success = Array.from({ length: 100 }, (_, i) => ({
        request: {
          case: 'requestPut' as const,
          value: { key: Buffer.from(`key${from + i}`), value: noise(`${i}`, 8) },
        },
      }));
      await first.client.rpc.txn({ success });
    }
    await work(first.client, random, 200);
    await first.close();
    const source = dataDir;
    dataDir = newPath();
    expect((await utl('snapshot', 'restore', source, '--data-dir', dataDir)).code).toBe(0);
  }
  let earlier = '';
  for (let life = 1; ; life++) {
    const etcd = await startEtcd({ ...options, dataDir });
    await work(etcd.client, random, life === 4 ? 60 : 150);
    const { header } = await etcd.client.rpc.range({ key: Buffer.from('key') });
    const revision = (header?.revision ?? 0) - 40;
    if (compacts && life > 1) await etcd.client.rpc.compact({ revision, physical: true });
    const expected = await stateOfMember(etcd.client);
    await etcd.close();
    if (life === 3) earlier = copyOf(join(dataDir, DB));
    if (life < 4) continue;
    if (isBehind) {
      rmSync(join(dataDir, DB), { recursive: true });
      cpSync(earlier, join(dataDir, DB), { recursive: true });
    }
    return { dataDir, expected };
  }
}

const used = (content: Buffer): number => content.findLastIndex((byte) => byte !== 0) + 1;
const HARMS = {
  flip: DAMAGES['flip'],
  'garble some bytes': (content: Buffer, random: Random) => {
    const copy = Buffer.from(content);
    noise(`${random.below(1e9)}`, 1 + random.below(4)).copy(copy, random.below(used(content)));
    return copy;
  },
  truncate: DAMAGES['truncate'],
  delete: DAMAGES['delete'],
  'zero a sector': (content: Buffer, random: Random) => {
    const at = 512 * random.below(Math.ceil(used(content) / 512));
    return Buffer.from(content).fill(0, at, Math.min(content.length, at + 512));
  },
};
const TARGETS = [...Object.values(KINDS), ...Array(6).fill(KINDS.table), KINDS['value file']];

function damage(dataDir: string, names: readonly string[], random: Random): string {
  const kind: RegExp = pick(
    TARGETS.filter((one) => names.some((name) => one.test(name))),
    random,
  );
  const name = pick(
    names.filter((one) => kind.test(one)),
    random,
  );
  const [harm, apply] = pick(Object.entries(HARMS), random);
  const path = join(dataDir, name);
  const content = apply?.(readFileSync(path), random, []) ?? null;
  if (content === null) rmSync(path);
  else writeFileSync(path, content);
  return `${harm} ${name}`;
}

it.each<Shape>([
  { compacts: false, isBehind: false, restoredKeys: 0 },
  { compacts: true, isBehind: false, restoredKeys: 500 },
  { compacts: true, isBehind: true, restoredKeys: 200 },
  { compacts: false, isBehind: true, restoredKeys: 500 },
  // Enough for an index checkpoint.
  ...(CASES > 10 ? [{ compacts: false, isBehind: true, restoredKeys: 21_000 }] : []),
])(
  'salvage reports all data that random file damage loses or changes (store setup: %o)',
  { timeout: 300_000 + 2000 * CASES },
  async (shape) => {
    const random = seededRandom(SEED);
    const { dataDir, expected } = await history(random, shape);
    // Reporting everything as lost would pass the comparison below.
    const intact = await salvaged(dataDir);
    expect([intact.losses, unreported(expected, intact)]).toEqual([[], []]);
    const cases = shape.restoredKeys > 1000 ? Math.ceil(CASES / 4) : CASES;
    for (let i = 0; i < cases; i++) {
      const copy = copyOf(dataDir);
      const harms = Array.from({ length: 1 + (i % 3 === 0 ? 1 : 0) }, () =>
        damage(copy, [...filesIn(copy).keys()].sort(), random),
      );
      const result = await salvaged(copy).catch((error: Error) => {
        expect(error.message, harms.join()).toContain('matches its checksum');
        return null;
      });
      rmSync(copy, { recursive: true });
      if (result === null) continue;
      // The end of a WAL that is cut off looks like an interrupted append, which the report says.
      const isCut = harms.some((harm) => /^(truncate|zero).*wal$/.test(harm));
      if (isCut && result.losses.some(({ reason }) => reason.includes('incomplete'))) continue;
      expect(unreported(expected, result), `case ${i}: ${harms.join(', ')}`).toEqual([]);
    }
  },
);
