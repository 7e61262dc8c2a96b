// `etcdutl salvage` with damage in known places.
import { cpSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { type Key, NO_LEASE } from '../../../src/base/types.ts';
import { encodeInternalRaftRequest } from '../../../src/codec/gen/etcdserverpb.ts';
import { encode } from '../../../src/codec/wire.ts';
import type { Etcd, EtcdClient, EtcdOptions } from '../../../src/index.ts';
import { IndexCheckpoints } from '../../../src/mvcc/index-checkpoint.ts';
import { systemClock } from '../../../src/platform/clock.ts';
import { systemDisk } from '../../../src/platform/disk.ts';
import { Wal } from '../../../src/wal/wal.ts';
import { noise } from '../../storage/rows.ts';
import { filesIn, flipBit, largeValue } from '../../support/damage.ts';
import { startEtcd } from '../../support/kit.ts';
import { blocksOf } from '../../support/markdown.ts';
import { IS_POSIX } from '../../support/posix.ts';
import { v2 } from '../../support/v2.ts';
import { salvaged, stateOfMember, unreported } from './salvaged.ts';
import { copyOf, DB, newPath, stateOf, utl } from './support.ts';

const [OLD, CURRENT] = [largeValue(), largeValue()];

async function live<T>(
  dataDir: string,
  work: (client: EtcdClient, etcd: Etcd) => Promise<T>,
  options: EtcdOptions = {},
) {
  const etcd = await startEtcd({ dataDir, unsafeNoFsync: true, ...options });
  try {
    return await work(etcd.client, etcd);
  } finally {
    await etcd.close();
  }
}

/** A directory whose WAL does not hold what `work` has written. */
async function restoredAfter(work: (client: EtcdClient) => Promise<unknown>): Promise<string> {
  const [source, dataDir] = [newPath(), newPath()];
  await live(source, work);
  expect((await utl('snapshot', 'restore', source, '--data-dir', dataDir)).code).toBe(0);
  return dataDir;
}

async function fill(client: EtcdClient): Promise<void> {
  await client.put('before', '1');
  await client.put('large', OLD);
  await client.put('large', CURRENT);
  await client.put('after', '2');
}

/** Runs `work`, then puts the backend back, as if the member had crashed before its flush. */
async function onlyInWal(dataDir: string, work: (client: EtcdClient) => Promise<unknown>) {
  const backend = copyOf(join(dataDir, DB));
  await live(dataDir, work);
  rmSync(join(dataDir, DB), { recursive: true });
  cpSync(backend, join(dataDir, DB), { recursive: true });
}

async function outcome(dataDir: string, ...flags: string[]) {
  const { losses, state } = await salvaged(dataDir, ...flags);
  const values = [...state.keys].map(([key, { value }]) => [key, String(Buffer.from(value))]);
  const listed = losses.map(({ state, kind, name }) => `${state} ${kind} ${name}`);
  return { keys: Object.fromEntries(values), listed };
}

function zero(dataDir: string, text: string | Buffer, bytes: number): void {
  const found = [...filesIn(join(dataDir, DB))].filter(([, content]) => content.includes(text));
  expect(found).not.toEqual([]);
  for (const [name, content] of found) {
    const at = content.indexOf(text);
    writeFileSync(join(dataDir, DB, name), content.fill(0, at, at + bytes));
  }
}

describe('salvage of a backend with a damaged value', () => {
  it('reports the key as lost, and does not fall back to an older value', async () => {
    const dataDir = await restoredAfter(fill);
    flipBit(join(dataDir, DB), CURRENT);
    const [before, path, target] = [stateOf(dataDir), newPath('out.db'), newPath()];
    const result = await utl('salvage', dataDir, path);
    const [sample] = blocksOf(readFileSync('docs/reference/salvage.md', 'utf8'));
    expect(sample?.text).toContain(result.stdout.replace(path, 'salvaged.db'));
    expect(result).toEqual({
      code: 3,
      stdout:
        'lost: key "large": its value is damaged\n' +
        `wrote ${path}: 2 keys at revision 6\nearlier revisions are not in the snapshot\n`,
      stderr: `Error: ${path} was written, but data is lost or uncertain\n`,
    });
    expect(stateOf(dataDir)).toEqual(before);
    expect(readdirSync(dirname(path))).toEqual(['out.db']);
    if (IS_POSIX) expect(statSync(path).mode & 0o777).toBe(0o600);
    expect((await utl('snapshot', 'restore', path, '--data-dir', target)).code).toBe(0);
    await live(target, async ({ rpc }, etcd) => {
      expect(await etcd.dump()).toEqual({ before: '1', after: '2' });
      await expect(rpc.range({ key: Buffer.from('large'), revision: 4 })).rejects.toThrow(
        'compacted',
      );
    });
    expect((await outcome(dataDir, '--keep-uncertain')).keys).toEqual({ before: '1', after: '2' });
  });

  it('loses nothing if a later write replaced that value', async () => {
    const dataDir = await restoredAfter(fill);
    flipBit(join(dataDir, DB), OLD);
    const keys = { before: '1', large: CURRENT, after: '2' };
    expect(await outcome(dataDir)).toEqual({ keys, listed: [] });
  });

  it('loses nothing if the WAL has every entry', async () => {
    const dataDir = newPath();
    await live(dataDir, fill);
    flipBit(join(dataDir, DB), CURRENT);
    const keys = { before: '1', large: CURRENT, after: '2' };
    expect(await outcome(dataDir)).toEqual({ keys, listed: [] });
  });

  it('does not take the value from a WAL that disagrees with the backend', async () => {
    const [dataDir, other] = [newPath(), newPath()];
    await live(dataDir, fill);
    await live(other, async (client) => {
      for (const key of ['before', 'large', 'large', 'after']) await client.put(key, 'other');
    });
    cpSync(join(other, 'member/wal'), join(dataDir, 'member/wal'), { recursive: true });
    flipBit(join(dataDir, DB), CURRENT);
    const keys = { before: '1', after: '2' };
    expect(await outcome(dataDir)).toEqual({ keys, listed: ['lost key large'] });
  });

  it('reports all older keys as uncertain if it cannot tell which key was damaged', async () => {
    const dataDir = await restoredAfter(fill);
    const file = `${flipBit(join(dataDir, DB), CURRENT)}`;
    writeFileSync(file, readFileSync(file).subarray(0, -CURRENT.length));
    const listed = ['uncertain key before', 'uncertain key large', 'lost key null'];
    expect(await outcome(dataDir)).toEqual({ keys: { after: '2' }, listed });
    const keys = { before: '1', large: OLD, after: '2' };
    expect(await outcome(dataDir, '--keep-uncertain')).toEqual({ keys, listed });
  });
});

describe('salvage of a damaged LevelDB table', () => {
  it('loses no data if only one bit is flipped', async () => {
    const dataDir = await restoredAfter((client) => client.put('key', 'a small value'));
    expect(flipBit(join(dataDir, DB), 'a small value')).toMatch(/\.ldb$/);
    expect(await outcome(dataDir)).toEqual({ keys: { key: 'a small value' }, listed: [] });
  });

  it('does not revive a key whose deletion is lost', async () => {
    const dataDir = await restoredAfter(async (client) => {
      await client.put('a deleted key', 'value');
      await client.delete('a deleted key');
      await client.put('later', '1');
    });
    const [[name = '', table = Buffer.of()] = []] = [...filesIn(join(dataDir, DB))].filter(
      ([, content]) => content.includes('a deleted key'),
    );
    const at = table.lastIndexOf('a deleted key');
    writeFileSync(join(dataDir, DB, name), table.fill('x', at, at + 5));
    const listed = ['uncertain key a deleted key', 'lost key null'];
    expect(await outcome(dataDir)).toEqual({ keys: { later: '1' }, listed });
  });

  it('reports every loss if all data files written since a restore are missing', async () => {
    const dataDir = await restoredAfter(fill);
    const isData = (name: string): boolean => /\.(ldb|log)$/.test(name);
    const restored = [...filesIn(join(dataDir, DB))].filter(([name]) => name.endsWith('.ldb'));
    const expected = await live(dataDir, async (client) => {
      await client.put('before', 'changed');
      for (let i = 0; i < 20; i++) await client.put('other', `${i}`);
      return stateOfMember(client);
    });
    for (const name of [...filesIn(join(dataDir, DB)).keys()].filter(isData)) {
      if (!restored.some(([kept]) => kept === name)) rmSync(join(dataDir, DB, name));
    }
    expect(unreported(expected, await salvaged(dataDir))).toEqual([]);
  });

  it('names every lost key that is listed in the index checkpoint', async () => {
    const dataDir = await restoredAfter(async ({ rpc }) => {
      for (let from = 0; from < 21_000; from += 125) {
        const success = Array.from({ length: 125 }, (_, i) => ({
          request: {
            case: 'requestPut' as const,
            value: { key: Buffer.from(`key${from + i}`), value: noise(`${from + i}`, 8) },
          },
        }));
        await rpc.txn({ success });
      }
    });
    const isDue = vi.spyOn(IndexCheckpoints.prototype, 'isDue');
    onTestFinished(() => isDue.mockRestore());
    const expected = await live(dataDir, async (client) => {
      await expect.poll(() => isDue.mock.results.at(-1)?.value).toBe(false);
      return stateOfMember(client);
    });
    zero(dataDir, noise('15000', 8), 512);
    const result = await salvaged(dataDir);
    expect(unreported(expected, result)).toEqual([]);
    expect(result.losses.map(({ name }) => name)).toContain('key15000');
    expect(result.losses.filter(({ name, state }) => !name || state !== 'lost')).toEqual([]);
    expect(result.losses.length).toBeLessThan(200);
  });

  it('lists a lost user and lease, and keeps the keys of the lease', async () => {
    const id = 0x0102_0304_0506_0708n;
    const dataDir = await restoredAfter(async ({ rpc }) => {
      await rpc.userAdd({
        name: 'alice',
        hashedPassword: Buffer.from('hash of alice').toString('base64'),
      });
      await rpc.leaseGrant({ id, ttl: 1000 });
      await rpc.put({ key: Buffer.from('leased'), value: Buffer.from('1'), lease: id });
    });
    zero(dataDir, Buffer.from('\x0a\x05alice'), 3);
    zero(dataDir, Buffer.of(0x10, 0xe8, 0x07), 3);
    const listed = ['lost user alice', 'lost lease 102030405060708'];
    expect(await outcome(dataDir)).toEqual({ keys: { leased: '1' }, listed });
  });
});

describe('salvage of WAL entries that the backend has not applied', () => {
  it('applies them, unless they depend on a lost key', async () => {
    const dataDir = await restoredAfter(fill);
    await onlyInWal(dataDir, async (client) => {
      await client.delete('before');
      await client.put('new', '3');
      const targetUnion = { case: 'value' as const, value: Buffer.from(CURRENT) };
      const value = { key: Buffer.from('after'), value: Buffer.from('changed') };
      await client.rpc.txn({
        compare: [{ key: Buffer.from('large'), target: 3, targetUnion }],
        success: [{ request: { case: 'requestPut', value } }],
      });
      await client.put('large', 'written again');
    });
    const keys = { new: '3', large: 'written again' };
    expect(await outcome(dataDir)).toEqual({ keys: { ...keys, after: 'changed' }, listed: [] });
    flipBit(join(dataDir, DB), CURRENT);
    expect(await outcome(dataDir)).toEqual({ keys, listed: ['uncertain key after'] });
  });

  it("reports a transaction's key as uncertain if it reads a negative revision and history is damaged", async () => {
    const dataDir = await restoredAfter(fill);
    const key = Buffer.from('after');
    await onlyInWal(dataDir, ({ rpc }) =>
      rpc.txn({
        success: [
          { request: { case: 'requestRange', value: { key, revision: -1 } } },
          { request: { case: 'requestPut', value: { key, value: Buffer.from('changed') } } },
        ],
      }),
    );
    flipBit(join(dataDir, DB), OLD);
    expect((await outcome(dataDir)).listed).toEqual(['uncertain key after']);
  });

  it('reports every key as uncertain if one such entry is damaged, but ignores damage to an applied entry', async () => {
    const dataDir = newPath();
    await live(dataDir, (client) => client.put('applied', OLD));
    await onlyInWal(dataDir, async (client) => {
      await client.put('applied', CURRENT);
      await client.put('last', '1');
    });
    flipBit(join(dataDir, 'member/wal'), OLD);
    expect(await outcome(dataDir)).toEqual({ keys: { applied: CURRENT, last: '1' }, listed: [] });
    flipBit(join(dataDir, 'member/wal'), CURRENT);
    const { keys, listed } = await outcome(dataDir);
    expect(keys).toEqual({});
    expect(listed.slice(0, 3)).toEqual(
      ['applied', 'last', null].map((key) => `uncertain key ${key}`),
    );
  });

  it.each([
    ['count on a single member', false, { keys: { key: 'newer' }, listed: [] }],
    ['are uncertain in a cluster', true, { keys: {}, listed: ['uncertain key key'] }],
  ])('decides that entries beyond the recorded commit index %s', async (_, hasPeer, expected) => {
    const dataDir = newPath();
    await live(dataDir, async (client) => {
      await client.put('key', 'older');
      if (hasPeer)
        await client.rpc.memberAdd({ peerUrls: ['http://127.0.0.1:1'], isLearner: true });
    });
    const log = await Wal.open(systemDisk, join(dataDir, 'member/wal'), { clock: systemClock });
    const flags = { prevKv: false, ignoreValue: false, ignoreLease: false };
    const value = { key: 'key' as Key, value: Buffer.from('newer'), lease: NO_LEASE, ...flags };
    const header = { id: 1n, username: '', authRevision: 0 };
    const data = encode(encodeInternalRaftRequest, {
      id: 0n,
      header,
      request: { case: 'put', value },
    });
    const entry = {
      type: 'normal',
      term: log.hardState.term,
      index: log.wal.lastIndex + 1,
      data,
    } as const;
    await log.wal.append({ entries: [entry], hardState: null, mustSync: true });
    await log.wal.close();
    expect(await outcome(dataDir)).toEqual(expected);
    // The member may have acknowledged the write, so it must be possible to save it.
    const keys = { key: 'newer' };
    expect(await outcome(dataDir, '--keep-uncertain')).toEqual({ ...expected, keys });
  });
});

describe('salvage with lost WAL entries', () => {
  const KINDS = 'key,lease,user,role,member,alarm,auth,v2 key,compaction,version'.split(',');

  it.each(['on', 'off'])(
    'reports every kind of state as uncertain if the WAL is missing and authentication is %s',
    async (auth) => {
      const dataDir = newPath();
      await live(dataDir, async ({ rpc }) => {
        await rpc.userAdd({ name: 'root', options: { noPassword: true } });
        await rpc.userGrantRole({ user: 'root', role: 'root' });
        if (auth === 'on') await rpc.authEnable({});
      });
      rmSync(join(dataDir, 'member/wal'), { recursive: true });
      expect((await outcome(dataDir)).listed).toEqual([
        ...KINDS.map((kind) => `uncertain ${kind} null`),
        'uncertain auth authEnabled',
      ]);
      expect((await utl('salvage', dataDir, newPath())).stdout).toContain(
        `authentication is ${auth} in the snapshot, and may have been`,
      );
    },
  );

  it('reports a compaction and a membership change after a damaged entry as uncertain', async () => {
    const dataDir = await restoredAfter(fill);
    await onlyInWal(dataDir, async (client) => {
      await client.compact((await client.put('damaged', OLD)).revision);
      await client.rpc.memberAdd({ peerUrls: ['http://127.0.0.1:1'], isLearner: true });
    });
    flipBit(join(dataDir, 'member/wal'), OLD);
    const listed = (await outcome(dataDir)).listed.join();
    expect(listed).toMatch(/uncertain compaction compaction at index.*uncertain member change at/);
  });
});

it('salvage reports v2 keys as lost', async () => {
  const dataDir = newPath();
  await live(dataDir, (_, etcd) => v2(etcd.clientUrls.join(), 'PUT /keys/old?value=1'), {
    enableV2: true,
  });
  expect((await outcome(dataDir)).listed).toEqual(['lost v2 key /old']);
});

it('salvage refuses a running member, and an output file that exists or is inside the data directory', async () => {
  const [dataDir, taken] = [newPath(), newPath()];
  writeFileSync(taken, 'a backup');
  const running = await live(dataDir, () => utl('salvage', dataDir, newPath(), '--timeout=1ms'));
  expect([
    running,
    await utl('salvage', dataDir, taken),
    await utl('salvage', dataDir, join(dataDir, 'out.db')),
  ]).toMatchObject(
    ['stop the member first', 'exists', 'is inside'].map((text) => ({
      code: 1,
      stderr: expect.stringContaining(text),
    })),
  );
  expect(readFileSync(taken, 'utf8')).toBe('a backup');
});

it('salvage reports a key as uncertain if the backend and the WAL are both older than the digest file', async () => {
  const dataDir = await restoredAfter(fill);
  const old = copyOf(dataDir);
  await live(dataDir, (client) => client.put('after', 'changed'));
  cpSync(join(dataDir, `${DB}.digest`), join(old, `${DB}.digest`));
  const { keys, listed } = await outcome(old);
  expect([keys['after'], listed]).toEqual([
    undefined,
    expect.arrayContaining(['uncertain key after']),
  ]);
  expect((await utl('verify', old)).code).toBe(1);
});
