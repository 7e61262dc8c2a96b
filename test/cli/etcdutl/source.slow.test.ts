// The offline tools leave their source as they found it. Expects a fresh build.
import { spawnSync } from 'node:child_process';
import {
  appendFileSync,
  chownSync,
  mkdirSync,
  readdirSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { whileStopped } from '../../../src/cli/etcdutl/read-only.ts';
import { flipBit, largeValue } from '../../support/damage.ts';
import { startEtcd } from '../../support/kit.ts';
import { copyOf, DB, inNamespace, newDirectory, newPath, stateOf, utl } from './support.ts';

const VALUE = largeValue();
const UTL = `"${process.execPath}" "${resolve('dist/etcdutl.js')}"`;
const OWNER = 54_321;
const isRoot = process.getuid?.() === 0;
let origin: string;

beforeAll(async () => {
  origin = newPath();
  const etcd = await startEtcd({ dataDir: origin });
  await etcd.client.put('key', VALUE);
  for (let i = 0; i < 50; i++) await etcd.client.put(`key${i}`, largeValue());
  await etcd.close();
});

function readers(dataDir: string): string[][] {
  return [
    ['verify', dataDir],
    ['hashkv', dataDir],
    ['migrate', '--data-dir', dataDir, '--target-version', '3.7'],
    ['snapshot', 'restore', join(dataDir, DB), '--data-dir', newPath()],
    ['salvage', dataDir, newPath()],
  ];
}

it('read-only commands leave the data directory unchanged', async () => {
  const dataDir = copyOf(origin);
  const before = stateOf(dataDir);
  for (const words of readers(dataDir)) {
    expect((await utl(...words)).code, words[0]).toBe(0);
    expect(stateOf(dataDir), words[0]).toEqual(before);
  }
});

it('an offline read keeps a member from starting, and fails if the files change', async () => {
  const dataDir = copyOf(origin);
  const source = {
    database: join(dataDir, DB),
    timeoutMs: 1,
    signal: new AbortController().signal,
  };
  const reading = whileStopped(source, async () => {
    const built = `require(${JSON.stringify(resolve('dist/index.js'))})`;
    const start = `${built}.startEtcd(${JSON.stringify({ dataDir })})`;
    const code = `${start}.catch((error) => console.log(error.kind))`;
    expect(String(spawnSync(process.execPath, ['-e', code], { timeout: 25_000 }).stdout)).toBe(
      'locked\n',
    );
    appendFileSync(join(dataDir, DB, 'LOG'), 'more');
  });
  await expect(reading).rejects.toThrow('changed while they were read');
});

it('verify exits with 1 for damage and with 2 if it cannot check', async () => {
  const dataDir = copyOf(origin);
  const etcd = await startEtcd({ dataDir });
  const running = await utl('verify', dataDir, '--timeout=1ms').finally(() => etcd.close());
  const unchecked = { code: 2, stderr: expect.stringContaining('could not check') };
  expect(running).toMatchObject(unchecked);
  expect(await utl('verify', newPath())).toMatchObject(unchecked);
  flipBit(join(dataDir, DB), VALUE);
  const { code, stdout } = await utl('verify', dataDir, '-w', 'json');
  expect([code, JSON.parse(stdout)[0].result]).toEqual([1, 'damaged']);
});

describe.runIf(isRoot)('as root', () => {
  it.each(['defrag --data-dir', 'migrate --to-etcd'])(
    'etcdutl %s preserves the owner of the data files',
    async (words) => {
      const dataDir = copyOf(origin);
      const paths = () => readdirSync(dataDir, { recursive: true, encoding: 'utf8' });
      for (const path of paths()) chownSync(join(dataDir, path), OWNER, OWNER);
      writeFileSync(join(dataDir, 'member/snap/notes'), 'of root');
      expect((await utl(...words.split(' '), dataDir)).code).toBe(0);
      const ofRoot = paths().filter((path) => statSync(join(dataDir, path)).uid !== OWNER);
      expect(ofRoot).toEqual(['member/snap/notes']);
    },
  );

  it.each([
    ['full', 'cat /dev/zero > "$V/filler" 2> /dev/null || true'],
    ['read-only', 'mount -o remount,ro "$V"'],
  ])('read-only commands work on a volume that is %s', { timeout: 120_000 }, (_, prepare) => {
    const volume = newDirectory();
    const commands = readers(join(volume, 'data')).map(
      // These two need no other space than at their destination.
      (words) => `${/^s/.test(`${words[0]}`) ? 'TMPDIR="$V" ' : ''}${UTL} ${words.join(' ')}`,
    );
    const script = ['mount -t tmpfs -o size=32m none "$V"', `cp -a "${origin}" "$V/data"`, prepare];
    expect(inNamespace([...script, ...commands], volume)).toMatchObject({ status: 0 });
  });

  it.each(['4k', '100k'])(
    'verify reports a TMPDIR of %s as too small, and not as corruption',
    (size) => {
      const script = [
        `mount -t tmpfs -o size=${size} none "$V"`,
        `TMPDIR="$V" ${UTL} verify "${origin}"`,
      ];
      const { status, output } = inNamespace(script, newDirectory());
      expect([status, output]).toEqual([2, expect.stringContaining('set TMPDIR')]);
      expect(output).not.toMatch(/FAILED|corrupt/);
    },
  );

  it('restore accepts mount points', { timeout: 120_000 }, () => {
    const volume = newDirectory();
    for (const name of ['data', 'wal']) mkdirSync(join(volume, name));
    const script = [
      ...['data', 'wal'].flatMap((name) => [
        `mount -t tmpfs none "$V/${name}"`,
        `mkdir "$V/${name}/lost+found"`,
      ]),
      `${UTL} snapshot restore "${origin}" --data-dir "$V/data" --wal-dir "$V/wal"`,
      `${UTL} verify "$V/data" --wal-dir "$V/wal"`,
    ];
    expect(inNamespace(script, volume)).toMatchObject({ status: 0 });
  });
});
