import { describe, expect, it } from 'vitest';
import { duOf, keysSeenDuring, runDu } from '../../../test/support/du.ts';
import { startEtcd } from '../../../test/support/kit.ts';
import { must } from '../../base/assert.ts';
import type { Etcd } from '../../index.ts';
import { seededRandom } from '../../platform/random.ts';

const urlOf = (etcd: Etcd): string => must(etcd.clientUrls[0], 'a URL');

async function startWithKeys(): Promise<Etcd> {
  const etcd = await startEtcd({ memory: true, bcryptCost: 4 });
  const { client } = etcd;
  await client.put('/app/db/host', 'one');
  await client.put('/app/db/port', '5432');
  await client.put('/app/name', 'first');
  await client.put('/app/name', 'second');
  await client.put('/old/key', 'x');
  await client.put('plain', '');
  await client.delete('/old/key');
  return etcd;
}

describe('du', () => {
  it('lists each prefix after those that it contains, and the total last', async () => {
    await using etcd = await startWithKeys();
    const lines = async (...words: string[]) =>
      (await runDu(urlOf(etcd), words)).out.replaceAll('\t', ' ').split('\n').slice(1, -1);
    expect(await lines()).toEqual(['3 46 14 /app/', '0 0 17 /old/', '4 51 31 ""']);
    expect(await lines('/app', '--depth=2')).toEqual(['2 31 0 /app/db/', '3 46 14 /app']);
    expect((await lines('--depth=2')).slice(0, 2)).toEqual(['2 31 0 /app/db/', '3 46 14 /app/']);
    expect(await lines('/', '--depth=0')).toEqual(['3 46 31 /']);
    expect(await lines('/app/', '--separator=ho')).toEqual(['1 15 0 /app/db/ho', '3 46 14 /app/']);
    expect(await lines('missing')).toEqual(['0 0 0 missing']);
    expect((await runDu(urlOf(etcd), ['-w=table'])).out).toContain('│  /app/ │    3 │ 46 B │');
    await etcd.client.put(Buffer.from('z\n\xff/key', 'latin1'), '');
    expect(await lines('z')).toEqual(['1 7 0 "z\\n\\xff/"', '1 7 0 z']);
    expect((await duOf(urlOf(etcd), 'z')).prefixes[0]?.prefix).toBe('z\n\udcff/');
  });

  it.each([
    [['a', 'b'], 'at most one prefix'],
    [['--depth=-1'], 'must not be negative'],
    [['--separator='], 'must not be empty'],
    [['-w=fields'], 'not supported'],
  ])('exits with an error for the invalid arguments %j', async (words, message) => {
    const { code, out, err } = await runDu('127.0.0.1:1', words);
    expect([code > 0, out, err]).toEqual([true, '', expect.stringContaining(message)]);
  });

  it('needs read permission for the whole prefix', async () => {
    await using etcd = await startWithKeys();
    const { rpc } = etcd.client;
    for (const name of ['root', 'app']) {
      await rpc.userAdd({ name, password: name });
      await rpc.roleAdd({ name });
      await rpc.userGrantRole({ user: name, role: name });
    }
    await rpc.roleGrantPermission({ name: 'app', perm: { key: '/app/', rangeEnd: '/app0' } });
    await rpc.authEnable({});
    expect((await duOf(urlOf(etcd), '/app/', '--user=app:app')).total.keys).toBe(3);
    for (const prefix of ['', '/app', '/old/']) {
      const refused = await runDu(urlOf(etcd), [prefix, '--user=app:app']);
      expect(refused).toEqual({ code: 1, out: '', err: expect.stringContaining('denied') });
    }
  });

  it('streams any number of prefixes, but refuses a table of too many', async () => {
    await using etcd = await startEtcd({ memory: true, maxTxnOps: 20_000 });
    const success = Array.from({ length: 10_001 }, (_, i) => put(`${i}/key`, ''));
    await etcd.client.rpc.txn({ success });
    expect((await duOf(urlOf(etcd))).prefixes).toHaveLength(10_001);
    expect((await runDu(urlOf(etcd), ['-w=table'])).err).toContain('limited to 10000 prefixes');
  });
});

it('du reads all pages at one revision, and fails if that revision is compacted', async () => {
  await using etcd = await startEtcd({ memory: true, maxTxnOps: 20_000 });
  const { client } = etcd;
  await client.rpc.txn({ success: Array.from({ length: 9000 }, (_, i) => put(`${i}`, '')) });
  const change = () => client.delete({ prefix: '' });
  expect(await keysSeenDuring(urlOf(etcd), change)).toBe(9000);
  const compact = async () => client.compact((await client.put('later', '')).revision);
  await expect(keysSeenDuring(urlOf(etcd), compact)).rejects.toThrow('compacted');
});

it('du excludes compacted revisions from history bytes before the compaction ends', async () => {
  const random = seededRandom(Number(process.env['SEED'] ?? 1));
  const slow = { compactionBatchLimit: 1, compactionSleepInterval: 3_600_000 };
  await using etcd = await startEtcd({ memory: true, ...slow });
  const { client } = etcd;
  /** Every change of each key; a deletion has no value. */
  const changes = new Map<string, { revision: number; value: string | null }[]>();
  await Promise.all(
    Array.from({ length: 500 }, async () => {
      // One history has more bytes than a page.
      const key = `${random.below(5) === 0 ? random.below(30) : 'hot'}/`;
      const value = random.below(8) === 0 ? null : 'v'.repeat(random.below(20_000));
      const done = await (value === null ? client.delete(key) : client.put(key, value));
      if ('deleted' in done && done.deleted === 0) return;
      changes.set(key, [...(changes.get(key) ?? []), { revision: done.revision, value }]);
    }),
  );
  const { revision: current } = await duOf(urlOf(etcd));
  for (const compacted of [0, 30, 250, current]) {
    if (compacted > 0) await client.rpc.compact({ revision: compacted });
    const expected = [...changes.keys()].sort().flatMap((key) => {
      const all = must(changes.get(key), 'a key').sort((a, b) => a.revision - b.revision);
      const kept = all.filter(({ revision, value }, i) =>
        value === null ? revision >= compacted : (all[i + 1]?.revision ?? Infinity) > compacted,
      );
      const bytes = kept.map(({ value }) => key.length + (value?.length ?? 0));
      const live = all.at(-1)?.value === null ? 0 : must(bytes.pop(), 'a live value');
      const history = bytes.reduce((sum, one) => sum + one, 0);
      const row = { prefix: key, keys: Math.sign(live), live_bytes: live, history_bytes: history };
      return kept.length === 0 ? [] : [row];
    });
    expect((await duOf(urlOf(etcd))).prefixes).toEqual(expected);
  }
});

function put(key: string, value: string) {
  return { request: { case: 'requestPut', value: { key, value } } } as const;
}
