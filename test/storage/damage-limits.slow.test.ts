// Damage costs only what was damaged: members keep serving the rest, and heal from each other.
// HEAL_SEEDS is the number of random cases for three members.
/** @module-tag ci-long */
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { buckets, rowKey } from '../../src/base/buckets.ts';
import { BboltWriter } from '../../src/bbolt/writer.ts';
import { type EtcdClient, etcdErrors } from '../../src/index.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { flipBit } from '../support/damage.ts';
import { post, postText } from '../support/post.ts';
import { DAMAGES, KINDS, pick } from './damages.ts';
import { tool } from './member.ts';
import {
  cluster,
  damage,
  FROM_PEER,
  type Node,
  newNodes,
  remove,
  restore,
  SCRUB,
  text,
} from './nodes.ts';
import { filesIn } from './rows.ts';

const SEEDS = Number(process.env['HEAL_SEEDS'] ?? 3);
const SEED = Number(process.env['SEED'] ?? 1);
const CORRUPT = 2;

afterEach(() => void vi.restoreAllMocks());

/** Every tenth is large. */
const PAIRS = Array.from({ length: 1200 }, (_, i): [string, string] => [
  `key${1000 + i}`,
  text(`${i}`, i % 10 === 0 ? 4000 : 80),
]);
const putAll = (client: EtcdClient, pairs = PAIRS) =>
  Promise.all(pairs.map(([key, value]) => client.put(key, value)));

async function valuesAt({ etcd }: Node): Promise<unknown> {
  const { kvs } = await etcd.client.rpc.range({ key: 'key', rangeEnd: 'kez' });
  return kvs.length === PAIRS.length && (await etcd.client.getAll({ prefix: 'key' }));
}

describe('a single member that has nothing to repair from', () => {
  const [OLD, LIVE] = [text('old', 4000), text('live', 4000)];

  async function restored(): Promise<Node> {
    const [node] = (await newNodes(1)) as [Node];
    await restore([node], async (client) => {
      await client.put('a', OLD);
      await client.put('a', 'new');
      await client.put('b', LIVE);
    });
    return node;
  }

  it('becomes healthy once compaction removes the damaged value', async () => {
    const node = await restored();
    damage(node, OLD);
    await node.start();
    // The compaction does not read the value, so a client has to find the damage.
    await expect(node.etcd.client.get('a', { revision: 2, timeoutMs: 2000 })).rejects.toThrow();
    await node.etcd.client.rpc.compact({ revision: 4, physical: true });
    await expect.poll(() => node.lines.join()).toContain('no longer needed');
    expect(await node.get('/health')).toContain('"true"');
    await node.etcd.close();
    await node.start();
    expect([await node.etcd.client.get('a'), await node.etcd.client.get('b')]).toEqual([
      'new',
      LIVE,
    ]);
    await node.etcd.close();
    expect(await tool('etcdutl', ['verify', node.dataDir])).toContain('backend');
  });

  it.each([
    ['an overwritten', 0],
    ['a current', 1],
  ])(
    'corrects one flipped bit in %s value in a LevelDB table, and refuses to start with two',
    async (_, which) => {
      const [node] = (await newNodes(1)) as [Node];
      const values = [text('old', 80), text('live', 80)];
      await restore([node], async (client) => {
        for (const value of values) await client.put('a', value);
      });
      const value = values[which] ?? '';
      expect(flipBit(node.db, value.slice(20, 44))).toMatch(/\.ldb$/);
      await node.start();
      expect(node.lines.join()).toContain('rebuilt the backend; the damaged one can be deleted');
      const read = (revision: number) => node.etcd.client.get('a', { revision });
      expect([await read(2), await read(3)]).toEqual(values);
      await node.etcd.close();

      damage(node, value);
      await expect(node.start()).rejects.toThrow('etcdutl salvage');
    },
  );

  it('keeps track of a second damaged value that it finds while the first is unrepaired', async () => {
    const node = await restored();
    damage(node, OLD);
    await node.start();
    const read = async (body: object) => (await post(node, 'kv/range', body)).ok;
    expect(await read({ key: btoa('a'), revision: 2 })).toBe(false);
    await expect.poll(() => node.lines.join()).toContain('cannot be repaired');
    damage(node, LIVE);
    expect(await read({ key: btoa('b') })).toBe(false);
    const { client } = node.etcd;
    await client.rpc.compact({ revision: 4, physical: true });
    await client.rpc.hash({}).catch(() => {});
    const { revision } = await client.put('b', 'replaced');
    expect(node.lines.join()).not.toContain('no longer needed');
    await client.rpc.compact({ revision, physical: true });
    await expect.poll(() => node.get('/health')).toContain('"true"');
  });

  it('reports new damage that it finds just as compaction removes the earlier damage', async () => {
    const node = await restored();
    damage(node, OLD);
    await node.start(SCRUB);
    const { forgetDamage } = LevelEngine.prototype;
    vi.spyOn(LevelEngine.prototype, 'forgetDamage').mockImplementationOnce(function (
      this: LevelEngine,
    ) {
      forgetDamage.call(this);
      damage(node, LIVE);
      const row = rowKey(buckets.key, '\0\0\0\0\0\0\0\x04_\0\0\0\0\0\0\0\0');
      queueMicrotask(() => expect(() => this.get(row)).toThrow('checksum'));
    });
    await node.etcd.client.rpc.compact({ revision: 4, physical: true });
    await expect.poll(() => node.lines.join()).toMatch(/no longer needed.*found damage/s);
    expect(await node.get('/health')).toContain('STORAGE DAMAGED');
  });

  it('starts with a damaged current value, reports the damage, and fails only reads of that value', async () => {
    const node = await restored();
    damage(node, LIVE);
    await node.start();
    const { client, memberId } = node.etcd;
    const read = await post(node, 'kv/range', { key: btoa('b') });
    expect(await read.text()).toContain(etcdErrors.storageDamaged.message);
    expect(await client.get('a')).toBe('new');

    expect((await client.rpc.status({})).errors).toEqual([etcdErrors.storageDamaged.message]);
    expect((await client.rpc.alarm({})).alarms).toEqual([
      { memberId: BigInt(`0x${memberId}`), alarm: CORRUPT },
    ]);
    expect(node.lines.join()).toContain('found damage in the backend');
    await expect(tool('etcdctl', ['--endpoints', node.url, 'endpoint', 'health'])).rejects.toThrow(
      'CORRUPT',
    );

    const { revision } = await client.put('b', 'replaced');
    await client.rpc.compact({ revision, physical: true });
    await expect.poll(() => node.get('/health')).toContain('"true"');
    expect((await client.rpc.alarm({})).alarms).toEqual([]);
  });
});

it.each([
  ['put', { key: 'Yg==', prev_kv: true }, ''],
  ['deleterange', { key: 'Yg==', prev_kv: true }, null],
  ['txn', { success: [{ request_range: { key: 'Yg==' } }, { request_put: { key: 'Yg==' } }] }, ''],
])(
  'a %s whose response needs a damaged value takes effect, but returns a storage error',
  async (call, body, after) => {
    const [node] = (await newNodes(1)) as [Node];
    await restore([node], (client) => client.put('b', text('b', 4000)));
    damage(node, text('b', 4000));
    await node.start();
    const response = await post(node, `kv/${call}`, body);
    expect(await response.text()).toContain(etcdErrors.storageDamaged.message);
    expect((await node.etcd.client.get('b')) ?? null).toBe(after);
  },
);

describe('three members', { timeout: 120_000 }, () => {
  async function restored(): Promise<Node[]> {
    const nodes = await newNodes(3);
    await restore(nodes, putAll);
    return nodes;
  }

  it('repair their different damaged values without stopping', async () => {
    const nodes = await restored();
    for (const [at, node] of nodes.entries()) damage(node, PAIRS[10 * at]?.[1] ?? '');
    await Promise.all(nodes.map((node) => node.start(SCRUB)));
    for (const node of nodes) await node.healed(FROM_PEER);
    for (const node of nodes) {
      expect(node.lines.join()).not.toContain('rebuilding');
      for (const [key, value] of PAIRS.slice(0, 30))
        expect(await node.etcd.client.get(key)).toBe(value);
    }
  });

  it('keep serving other keys if all have lost the same value', async () => {
    const nodes = await restored();
    for (const node of nodes) damage(node, PAIRS[0]?.[1] ?? '');
    await Promise.all(nodes.map((node) => node.start(SCRUB)));
    for (const node of nodes)
      await expect.poll(() => node.lines.join()).toContain('cannot be repaired');
    for (const node of nodes) {
      expect(await node.get('/health')).toContain('STORAGE DAMAGED');
      expect(await node.etcd.client.get('key1010')).toBe(PAIRS[10]?.[1]);
    }
  });

  it('repair one damaged value although another is lost on every member', async () => {
    const nodes = await restored();
    const [first] = nodes as [Node];
    const [key, value] = PAIRS[10] as [string, string];
    for (const node of nodes) damage(node, PAIRS[0]?.[1] ?? '');
    await Promise.all(nodes.map((node) => node.start(SCRUB)));
    await expect.poll(() => first.lines.join()).toContain('cannot be repaired');
    damage(first, value);
    const read = () => postText(first, 'kv/range', { key: btoa(key) });
    expect(await read()).toContain('damaged');
    await expect.poll(read).toContain(btoa(value));
  });

  it('keep a quorum if all have lost the same record of a table', async () => {
    const nodes = await restored();
    await Promise.all(nodes.map((node) => node.start(SCRUB)));
    for (const node of nodes) damage(node, PAIRS[1]?.[1] ?? '');
    for (const node of nodes)
      await expect.poll(() => node.lines.join()).toContain('cannot be repaired');
    for (const node of nodes) {
      await node.etcd.client.put('still', node.name);
      expect(await node.etcd.client.get('key2000')).toBe(PAIRS[1000]?.[1]);
      expect(node.lines.join()).not.toContain('rebuilding');
    }
  });

  it.each(Array.from({ length: SEEDS }, (_, i) => SEED + i))(
    'repair each other if each has lost different values, seed %i',
    async (seed) => {
      const random = seededRandom(seed);
      const nodes = await restored();
      const start = (options = {}) => Promise.all(nodes.map((node) => node.start(options)));
      await start();
      const [first] = nodes as [Node];
      await first.etcd.client.rpc.leaseGrant({ ttl: 10_000 });
      await first.etcd.client.put('later', 'yes');
      const [state, values] = [await first.state(), await valuesAt(first)];
      for (const node of nodes) await expect.poll(() => node.state()).toEqual(state);
      await Promise.all(nodes.map((node) => node.etcd.close()));

      const isRunning = random.below(3) === 0;
      if (isRunning) await start(SCRUB);
      // Each member owns every third group of ten keys, and loses some of those.
      for (const [at, node] of nodes.entries()) {
        const own = PAIRS.filter((_, i) => Math.floor(i / 10) % 3 === at);
        const large = own.filter(([, value]) => value.length > 1000);
        const chosen = Array.from({ length: 1 + random.below(4) }, () =>
          pick(pick([own, large], random), random),
        );
        for (const [, value] of new Set(chosen)) {
          // A running member may already be moving its files.
          if (isRunning) for (const at of [20, 21]) flipBit(node.db, value.slice(at, 44));
          else damage(node, value);
        }
      }
      if (!isRunning && random.below(2) === 0) {
        // One may have lost anything: the other two still have every row between them.
        const files = [...(await filesIn(first.dataDir))].filter(
          ([name, { length }]) => length > 0 && name.includes('/db/') && !KINDS.WAL.test(name),
        );
        const [name, content] = pick(files, random);
        const damaged = DAMAGES[pick(['flip', 'truncate', 'delete'], random)]?.(
          content,
          random,
          [],
        );
        await (damaged
          ? writeFile(join(first.dataDir, name), damaged)
          : rm(join(first.dataDir, name)));
      }
      if (!isRunning) await start(SCRUB);

      for (const node of nodes) await node.healed();
      for (const node of nodes) {
        expect(await node.state()).toEqual(state);
        expect(await valuesAt(node)).toEqual(values);
      }
    },
  );

  it("discard a snapshot that does not match its sender's hash, and install the next", async () => {
    const { follower, state } = await cluster(3, 'restored');
    await follower.etcd.close();
    await remove(follower.db);
    const { putRows } = BboltWriter.prototype;
    const spy = vi.spyOn(BboltWriter.prototype, 'putRows');
    spy.mockImplementation(function (this: BboltWriter, rows) {
      const at = rows.bytes.indexOf('yes', rows.start);
      if (at >= 0 && at < rows.end) {
        rows.bytes.write('not', at);
        spy.mockRestore();
      }
      putRows.call(this, rows);
    });
    await follower.start();
    expect(await follower.state()).toEqual(state);
    expect(follower.lines.join()).toMatch(/differs from the hash.*discarded.*can be deleted/s);
  });
});
