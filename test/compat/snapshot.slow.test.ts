// Checks this server's snapshots with etcd's tools: every etcdctl saves one, and it is inspected,
// restored, and served by etcd with the same keys, leases and hash.
/** @module-tag ci-long */
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdir, mkdtemp, readdir, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { MEMBER_FLAGS, Server } from '../support/server.ts';
import { until } from '../support/until.ts';
import { type Ctl, findBinaries, olderThan } from './binaries.ts';
import { httpRequest } from './http-client.ts';
import type { Message } from './proto.ts';
import { ask, EVERYTHING, fill, hashKv, leasesOf } from './snapshot-content.ts';

const run = promisify(execFile);
const KEYS = 3000;
const KEEP_ALL = '--ext-backup-retention=0';
const { node, ctls, restorers } = await findBinaries();
let ours: Server;
let dir: string;

beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'etcd-snapshot-'));
  const flags = [`--ext-backup-dir=${dir}/backups`, '--ext-backup-interval=1s'];
  ours = await Server.start({ label: 'ours', command: node, flags: [...flags, KEEP_ALL] });
  await fill(ours, KEYS);
}, 120_000);

afterAll(async () => {
  await ours?.close();
  await rm(dir, { recursive: true, force: true });
});

describe.runIf(ctls.length > 0)('a snapshot', () => {
  it('is the same file for every etcdctl, and from the gateway', async () => {
    const [first, ...others] = await Promise.all(ctls.map((ctl) => save(ctl)));
    for (const other of others) expect(other.equals(first ?? Buffer.alloc(0))).toBe(true);
    const path = '/v3/maintenance/snapshot';
    const { status, body } = await httpRequest(ours.port, { method: 'POST', path, body: '{}' });
    expect(status).toBe(200);
    const results = body.trimEnd().split('\n').map(resultOf);
    const blobs = results.map(({ blob }) => Buffer.from(blob, 'base64'));
    expect(Buffer.concat(blobs).equals(first ?? Buffer.alloc(0))).toBe(true);
    expect(new Set(results.map(({ version }) => version))).toEqual(new Set(['3.7.0']));
    expect(results.at(-1)).not.toHaveProperty('remaining_bytes');
    const image = Buffer.concat(blobs.slice(0, -1));
    expect(results[0]?.remaining_bytes).toBe(String(image.length - 32 * 1024));
    expect(
      createHash('sha256')
        .update(image)
        .digest()
        .equals(blobs.at(-1) ?? image),
    ).toBe(true);
  });

  for (const tool of restorers) {
    it(`passes the checks of ${nameOf(tool)}`, async () => {
      const file = await saved();
      const { stdout } = await runTool(tool, ['snapshot', 'status', file, '-w', 'json']);
      const status = JSON.parse(stdout) as Message;
      const { header } = await hashKv(ours);
      expect(status['revision']).toBe(Number((header as Message)['revision']));
      if (olderThan(tool.version, 3, 6)) return;
      const live = await ask(ours, 'KV/Range', { ...EVERYTHING, count_only: true });
      expect(String(status['totalKey'])).toBe(live['count']);
      expect(status['version']).toBe('3.7.0');
    });

    const sources = tool === restorers.at(-1) ? { saved, scheduled } : { saved };
    it.each(Object.entries(sources))(
      `%s, is restored by ${nameOf(tool)}, and served by etcd`,
      async (_, take) => {
        const file = await take();
        const etcd = await Server.start({
          label: 'restored etcd',
          command: [tool.server],
          prepare: async (dataDir) => {
            const args = [...MEMBER_FLAGS, `--data-dir=${dataDir}`];
            await runTool(tool, ['snapshot', 'restore', file, ...args]);
          },
        });
        try {
          const everything = await Promise.all(
            [ours, etcd].map((s) => ask(s, 'KV/Range', EVERYTHING)),
          );
          const [kvs, theirs] = everything.map((answer) => answer['kvs']);
          expect(theirs).toEqual(kvs);
          const leases = await Promise.all([ours, etcd].map(leasesOf));
          expect(leases[1]).toEqual(leases[0]);
          const [hash, theirHash] = await Promise.all([hashKv(ours), hashKv(etcd)]);
          expect(theirHash['hash']).toBe(hash['hash']);
          expect(theirHash['compact_revision']).toBe(hash['compact_revision']);
          // It is a living database: bbolt rewrites and rebalances the pages from here on.
          await shrink(etcd);
        } finally {
          await etcd.close();
        }
      },
    );
  }
});

/** Deletes nearly everything and compacts. */
async function shrink(server: Server): Promise<void> {
  const range = { key: Buffer.from('key/'), range_end: Buffer.from('large/4') };
  const deleted = await ask(server, 'KV/DeleteRange', range);
  expect(Number(deleted['deleted'])).toBeGreaterThan(KEYS / 2);
  const { revision } = deleted['header'] as Message;
  await ask(server, 'KV/Compact', { revision, physical: true });
  await ask(server, 'Maintenance/Defragment', {});
  const left = await ask(server, 'KV/Range', { ...EVERYTHING, count_only: true });
  expect(left['count']).toBe('1');
}

interface Line {
  readonly blob: string;
  readonly version: string;
  readonly remaining_bytes?: string;
}

function resultOf(line: string): Line {
  return (JSON.parse(line) as { result: Line }).result;
}

/** Saves with the newest etcdctl and answers the file's name. */
async function saved(): Promise<string> {
  const ctl = ctls.at(-1);
  if (ctl === undefined) throw new Error('no etcdctl');
  await save(ctl);
  return fileOf(ctl);
}

/** The directory is missing until the first call, so no backup is older than the content. */
async function scheduled(): Promise<string> {
  const backups = join(dir, 'backups');
  await mkdir(backups, { recursive: true });
  const first = async () => (await readdir(backups)).find((name) => name.endsWith('.db')) ?? null;
  return join(backups, await until('a scheduled backup', first));
}

async function save(ctl: Ctl): Promise<Buffer> {
  const file = fileOf(ctl);
  await rm(file, { force: true });
  await runTool(ctl, ['snapshot', 'save', file, `--endpoints=${ours.endpoint}`]);
  return readFile(file);
}

function fileOf({ version }: Ctl): string {
  return join(dir, `${version}.db`);
}

function runTool({ path, version }: Ctl, args: readonly string[]) {
  const env = { PATH: process.env['PATH'] ?? '' };
  // Needed by 3.4, and a warning to 3.7.
  if (olderThan(version, 3, 6)) Object.assign(env, { ETCDCTL_API: '3' });
  return run(path, args, { env });
}

function nameOf({ path, version }: Ctl): string {
  return `${path.split('/').at(-1)} ${version}`;
}
