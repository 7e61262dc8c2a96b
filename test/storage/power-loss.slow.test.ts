// Power loss on the real backend at every point of a recorded run. Needs Linux and strace.
/** @module-tag ci-long */
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdir, readFile, rm, symlink } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { build } from 'rolldown';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { seededRandom } from '../../src/platform/random.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { startEtcd } from '../support/kit.ts';
import {
  type Event,
  type Image,
  type Policy,
  Recording,
  STRACE,
  writeImage,
} from './crash-model.ts';
import { writeLegacy } from './legacy-writer.ts';
import { PROJECT, tool } from './member.ts';
import { ALL, fingerprint, noise, rowsOf, scratch } from './rows.ts';

const run = promisify(execFile);
const bundle = await scratch(afterAll);
const ROWS = [...rowsOf('k', 10, 20_000), ...rowsOf('l', 20, 50)];

beforeAll(async () => {
  await symlink(join(PROJECT, 'node_modules'), join(bundle, 'node_modules'));
  await build({
    input: join(import.meta.dirname, 'power-loss-workload.ts'),
    platform: 'node',
    external: /^[^./]/,
    output: { file: join(bundle, 'workload.mjs'), codeSplitting: false },
  });
});

function policies(seed: number): Policy[] {
  const random = seededRandom(seed);
  const torn = (old: Buffer, now: Buffer) => now.subarray(0, (old.length + now.length) >> 1);
  return [
    { keeps: () => false, data: (old) => old },
    { keeps: () => false, data: (_, now) => now },
    { keeps: () => true, data: (old) => old },
    { keeps: () => true, data: (old, now) => Buffer.concat([torn(old, now)], now.length) },
    { keeps: (_, isLast) => isLast, data: (_, now) => now },
    { keeps: ({ removed }) => removed !== undefined, data: torn },
    { keeps: () => random.below(2) === 0, data: (old, now) => (random.below(2) === 0 ? old : now) },
  ];
}

async function engineState(root: string): Promise<string> {
  const engine = await LevelEngine.open(join(root, 'db'), { syncs: false });
  return engine
    .scan(ALL)
    .then(fingerprint)
    .finally(() => engine.close());
}

async function memberState(dataDir: string): Promise<string> {
  const etcd = await startEtcd({ dataDir, unsafeNoFsync: true });
  const { hash } = await etcd.client.rpc.hashKV({ revision: 0 }).finally(() => etcd.close());
  return `${etcd.memberId} ${hash}`;
}

async function filled(root: string): Promise<string> {
  const engine = await LevelEngine.open(join(root, 'db'));
  await engine.write(ROWS).finally(() => engine.close());
  return fingerprint(ROWS);
}

/** The directory comes from a backup, so its WAL cannot make up for a lost backend. */
async function goDirectory(root: string): Promise<string> {
  const backup = join(root, '../backup.db');
  const etcd = await startEtcd();
  onTestFinished(() => etcd.close());
  for (let i = 0; i < 6; i++) await etcd.client.put(`key${i}`, noise(`${i}`, 1 + 500 * i));
  await tool('etcdctl', ['--endpoints', etcd.clientUrls.join(), 'snapshot', 'save', backup]);
  await tool('etcdutl', ['snapshot', 'restore', backup, '--data-dir', root]);
  const state = await memberState(root);
  await tool('etcdutl', ['migrate', '--to-etcd', root]);
  return state;
}

const BATCH = ['db/large', 'db/large/N', 'db/N.log'];
const GENERATION = ['db', 'db/FORMAT.tmp', 'db/N/N.ldb', 'db/N/large', 'db/N/large/N'];
/** `needed`: the files and directories of which a sync must prove to be necessary. */
const SCENARIOS = [
  {
    name: 'flush',
    prepare: async () => fingerprint([]),
    needed: ['.', 'db', 'db/CREATING', 'db/CURRENT', 'db/MANIFEST-N', 'db/N.ldb', ...BATCH],
  },
  { name: 'value GC', prepare: filled, needed: BATCH },
  { name: 'install', prepare: filled, needed: GENERATION },
  {
    name: 'migration',
    prepare: (root: string) => writeLegacy(join(root, 'db'), ROWS).then(() => fingerprint(ROWS)),
    needed: GENERATION,
  },
  {
    name: 'takeover',
    prepare: goDirectory,
    needed: ['FORMAT.tmp', 'N/N.ldb', 'N/large/N'].map((name) => `member/snap/db.next/${name}`),
  },
];

it.each(SCENARIOS)(
  'the $name workload loses no data in a power loss, and does lose data if a required sync is omitted',
  { timeout: 600_000 },
  async ({ name, prepare, needed }) => {
    const work = await scratch(onTestFinished);
    const [root, crashed, trace] = [join(work, 'root'), join(work, 'crashed'), join(work, 'trace')];
    await mkdir(root, { mode: 0o700 });
    const initial = await prepare(root);
    const recording = new Recording(root);
    const workload = [process.execPath, join(bundle, 'workload.mjs'), name, root];
    await run('strace', [...STRACE, '-o', trace, ...workload], {
      env: { ...process.env, UV_USE_IO_URING: '0' },
    });
    recording.read(await readFile(trace, 'latin1'));
    const { events } = recording;

    const states = new Map<string, string>();
    async function stateOf(image: Image): Promise<string> {
      const id = idOf(image);
      if (!states.has(id)) {
        writeImage(crashed, image);
        states.set(
          id,
          await (name === 'takeover' ? memberState : engineState)(crashed).catch(String),
        );
        await rm(crashed, { recursive: true });
      }
      return states.get(id) as string;
    }

    /** Most is at risk right before a sync, and right after an acknowledgement. */
    async function firstLoss(from: number, to: number, without?: Event): Promise<string | null> {
      for (let count = to; count >= from; count--) {
        const isRisky =
          count === to || events[count]?.kind === 'sync' || events[count - 1]?.kind === 'progress';
        if (!isRisky) continue;
        const allowed =
          events.slice(0, count).findLast((event) => event.kind === 'progress')?.text ?? initial;
        for (const policy of policies(count)) {
          const image = recording.image(count, policy, without);
          const state = await stateOf(image);
          if (!allowed.split(',').includes(state))
            return `event ${count}: ${state} from ${[...image.keys()]}`;
        }
      }
      return null;
    }

    expect(await firstLoss(0, events.length)).toBeNull();
    const unproven = new Set<string>(needed);
    for (const [at, sync] of [...events.entries()].reverse()) {
      if (sync.kind !== 'sync') continue;
      const kind = sync.path.replace(/\d+/g, 'N');
      if (!unproven.has(kind)) continue;
      const next = events.findIndex(
        (event, i) => i > at && event.kind === 'sync' && event.node === sync.node,
      );
      const lost = (await firstLoss(at, next < 0 ? events.length : next, sync)) !== null;
      if (lost) unproven.delete(kind);
    }
    expect([...unproven]).toEqual([]);
  },
);

const hashes = new WeakMap<Buffer, string>();

function idOf(image: Image): string {
  const hashOf = (content: Buffer) => {
    if (!hashes.has(content)) hashes.set(content, createHash('sha1').update(content).digest('hex'));
    return hashes.get(content);
  };
  return [...image]
    .map(([name, content]) => `${name}:${content && hashOf(content)}`)
    .sort()
    .join();
}
