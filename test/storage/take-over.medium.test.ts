/** Takeover of Go etcd data directories made by `migrate --to-etcd`, including interruptions. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cp, mkdir, mkdtemp, open, readdir, rename, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Disk } from '../../src/base/ports.ts';
import { BboltWriter } from '../../src/bbolt/writer.ts';
import { toEtcd } from '../../src/cli/etcdutl/to-etcd.ts';
import { configFromOptions } from '../../src/config/options.ts';
import type { Etcd } from '../../src/index.ts';
import { silentLog } from '../../src/log/log.ts';
import { takeOver } from '../../src/member/take-over.ts';
import { systemDisk } from '../../src/platform/disk.ts';
import { startEtcd } from '../support/kit.ts';

const KEYS = 300;
let folder: string;
/** The same data directory in this server's format and in that of Go's etcd. */
let mine: string;
let theirs: string;
let expected: unknown;
let copies = 0;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'etcd-take-over-'));
  mine = join(folder, 'mine');
  const etcd = await startEtcd({ dataDir: mine });
  const lease = await etcd.client.lease(1000);
  const puts = Array.from({ length: KEYS }, (_, i) =>
    etcd.client.put(`key${i % 100}`, `value${i}`, { lease }),
  );
  await Promise.all(puts);
  await etcd.client.delete('key7');
  expected = await told(etcd);
  await etcd.close();
  theirs = await copyOf(mine);
  await giveBack(systemDisk, theirs);
});

afterAll(() => rm(folder, { recursive: true, force: true }));

async function copyOf(dataDir: string): Promise<string> {
  const copy = join(folder, `${++copies}`);
  await cp(dataDir, copy, { recursive: true });
  return copy;
}

function giveBack(disk: Disk, dataDir: string): Promise<void> {
  return toEtcd({ disk, dataDir, walDir: `${dataDir}/member/wal`, timeoutMs: 1, log: silentLog() });
}

async function take(disk: Disk, dataDir: string): Promise<void> {
  await takeOver(disk, configFromOptions({ dataDir }).config, silentLog());
}

/** What a member on the folder says of itself. */
async function serving(dataDir: string): Promise<unknown> {
  const etcd = await startEtcd({ dataDir });
  try {
    return await told(etcd);
  } finally {
    await etcd.close();
  }
}

async function told(etcd: Etcd): Promise<unknown> {
  const { memberId, clusterId, client } = etcd;
  const { hash, hashRevision } = await client.rpc.hashKV({ revision: 0 });
  const { leases } = await client.rpc.leaseLeases({});
  return { memberId, clusterId, hash, hashRevision, leases };
}

/** A disk that fails from its `step`th change of a folder on, as if the process had ended there. */
function endingAt(step: number): Disk {
  let steps = 0;
  const counted = <T extends unknown[], R>(change: (...args: T) => Promise<R>) => {
    return (...args: T): Promise<R> => {
      steps++;
      return steps >= step ? Promise.reject(new Error('ended')) : change(...args);
    };
  };
  const { rename, remove, syncDir } = systemDisk;
  return {
    ...systemDisk,
    rename: counted(rename),
    remove: counted(remove),
    syncDir: counted(syncDir),
  };
}

it('a takeover reports its progress, so that systemd does not time out a long conversion', async () => {
  const { config } = configFromOptions({ dataDir: await copyOf(theirs) });
  let reports = 0;
  const startup = { progressed: () => void reports++, waiting() {}, blocked() {} };
  await takeOver(systemDisk, config, silentLog(), startup);
  // It reports at the start of the keys, and then for each batch of at most 512.
  expect(reports).toBeGreaterThan(Math.ceil(KEYS / 512));
});

describe.each([
  ['taking over', () => theirs, take],
  ['giving back', () => mine, giveBack],
] as const)("%s a data directory of Go's etcd", (_, from, change) => {
  it('loses no data, whichever step is interrupted', async () => {
    let isInterrupted = true;
    for (let step = 1; isInterrupted; step++) {
      const dataDir = await copyOf(from());
      isInterrupted = await change(endingAt(step), dataDir).then(
        () => false,
        () => true,
      );
      if (step % 2 === 0) await change(systemDisk, dataDir);
      expect(await serving(dataDir), `ended at change ${step}`).toEqual(expected);
      await rm(dataDir, { recursive: true });
    }
  }, 120_000);
});

it('a member takes over a directory without snapshot files, as etcd 3.8 leaves it', async () => {
  const dataDir = await copyOf(theirs);
  const snapDir = join(dataDir, 'member/snap');
  const files = (await readdir(snapDir)).filter((name) => name.endsWith('.snap'));
  expect(files).not.toEqual([]);
  for (const name of files) await rm(join(snapDir, name));
  expect(await serving(dataDir)).toEqual(expected);
});

describe('a member starts on the data directory of an etcd that stopped', () => {
  it.each([
    ['before its database had a page', Buffer.alloc(0)],
    ['before its database had a bucket', emptyBbolt()],
  ])('%s', async (_, database) => {
    const dataDir = join(folder, `${++copies}`);
    const snapDir = join(dataDir, 'member/snap');
    await mkdir(snapDir, { recursive: true });
    await mkdir(join(dataDir, 'member/wal.tmp'));
    await writeFile(join(dataDir, 'member/wal.tmp/0000000000000000-0000000000000000.wal'), '');
    await writeFile(join(snapDir, 'db'), database);
    const etcd = await startEtcd({ dataDir });
    await etcd.client.put('key', 'value');
    await etcd.close();
    expect(await readdir(snapDir)).toEqual(['db', 'db.digest']);
  });

  it('before it installed a received snapshot as its database', async () => {
    const dataDir = await copyOf(theirs);
    const snapDir = join(dataDir, 'member/snap');
    const mark = (await readdir(snapDir)).find((name) => name.endsWith('.snap')) ?? '';
    await rename(join(snapDir, 'db'), join(snapDir, `${mark.slice(17, 33)}.snap.db`));
    await writeFile(join(snapDir, 'db'), emptyBbolt());
    expect(await serving(dataDir)).toEqual(expected);
  });
});

/** What bbolt writes into a new file. */
function emptyBbolt(): Buffer {
  const pieces: Uint8Array[] = [];
  const totals = new BboltWriter(null).finish();
  const writer = new BboltWriter({ totals, write: (bytes) => pieces.push(Buffer.from(bytes)) });
  writer.finish();
  return Buffer.concat(pieces);
}

describe('a data directory that cannot be taken over', () => {
  it.each([
    [
      'has no log',
      'there is no WAL in',
      (dir: string) => rm(join(dir, 'member/wal'), { recursive: true }),
    ],
    [
      'is damaged',
      'page ',
      async (dir: string) => {
        const file = await open(join(dir, 'member/snap/db'), 'r+');
        await file.write(Buffer.alloc(4096, 0xff), 0, 4096, 3 * 4096);
        await file.close();
      },
    ],
    [
      'has lost what its log goes on from',
      'it has no bucket key',
      (dir: string) => writeFile(join(dir, 'member/snap/db'), emptyBbolt()),
    ],
  ])('is refused if it %s', async (_, reason, damage) => {
    const dataDir = await copyOf(theirs);
    await damage(dataDir);
    const before = await readdir(join(dataDir, 'member/snap'));
    await expect(startEtcd({ dataDir })).rejects.toThrow(reason);
    expect(await readdir(join(dataDir, 'member/snap'))).toEqual(before);
  });

  it.runIf(process.platform === 'linux')(
    'is refused while another process has locked it',
    async () => {
      const dataDir = await copyOf(theirs);
      const holder = spawn('flock', [
        join(dataDir, 'member/snap/db'),
        'sh',
        '-c',
        'echo; exec cat',
      ]);
      try {
        await once(holder.stdout, 'data');
        await expect(startEtcd({ dataDir })).rejects.toThrow('an etcd is running on it');
      } finally {
        holder.stdin.end();
        await once(holder, 'close');
      }
      expect(await serving(dataDir)).toEqual(expected);
    },
  );
});
