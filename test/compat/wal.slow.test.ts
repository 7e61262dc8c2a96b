// WAL compatibility: etcd starts on a WAL that we wrote, we read the WAL that it leaves, and each
// appends to the other's. Runs against the etcd on the PATH, and against ETCD_GO_CMD if that is a
// different one.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, describe, expect, test } from 'vitest';
import type { ClusterId, MemberId } from '../../src/base/types.ts';
import { encodeConfChange } from '../../src/codec/raftpb.ts';
import { systemClock } from '../../src/platform/clock.ts';
import { systemDisk } from '../../src/platform/disk.ts';
import type { Entry } from '../../src/raft/messages.ts';
import { Wal } from '../../src/wal/wal.ts';
import { freeAddress } from '../support/member-flags.ts';
import { mustPost } from '../support/post.ts';
import { Server } from '../support/server.ts';

const ME = 0xfa9af9ca5be139a2n as MemberId;
const CLUSTER = 0x1654589ad810d13en as ClusterId;
const PEER_URL = 'http://127.0.0.1:23802';
const options = { clock: systemClock, segmentBytes: 16_384 };
const commands = [...new Set(['etcd', process.env['ETCD_GO_CMD'] ?? 'etcd'])];

const closing: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

async function dataDir(): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), 'etcd-wal-'));
  closing.push(() => rm(dir, { recursive: true, force: true }));
  return dir;
}

async function startEtcd(command: string, dir: string): Promise<Server> {
  const address = { ...(await freeAddress('n1')), advertisedPeerUrl: PEER_URL };
  const server = new Server({ ...address, command: [command], dataDir: dir });
  closing.push(() => server.close());
  await server.start();
  return server;
}

const base64 = (text: string) => Buffer.from(text).toString('base64');

async function keysOf(etcd: Server): Promise<Record<string, string>> {
  const all = await mustPost(etcd, 'kv/range', { key: base64('\0'), range_end: base64('\0') });
  const kvs = (all['kvs'] ?? []) as { key: string; value?: string }[];
  const text = (value: string) => Buffer.from(value, 'base64').toString();
  return Object.fromEntries(kvs.map((kv) => [text(kv.key), text(kv.value ?? '')]));
}

const put = (etcd: Server, key: string, value: string) =>
  mustPost(etcd, 'kv/put', { key: base64(key), value: base64(value) });

const field = (tag: string, value: Uint8Array) =>
  Buffer.concat([Buffer.from(tag, 'hex'), Buffer.from([value.length]), value]);

/** `InternalRaftRequest { 4 put { 1 key; 2 value }; 100 header { 1 ID } }`, all parts short. */
function putData(id: number, key: string, value: string): Buffer {
  const request = Buffer.concat([field('0a', Buffer.from(key)), field('12', Buffer.from(value))]);
  return Buffer.concat([field('22', request), field('a206', Buffer.from([0x08, id]))]);
}

/** Key and value of every put among the entries. */
function putsIn(entries: readonly Entry[]): string[] {
  const puts: string[] = [];
  for (const { type, data } of entries) {
    if (type !== 'normal' || data[0] !== 0x22) continue;
    const request = Buffer.from(data).subarray(2);
    const key = request.subarray(2, 2 + request.readUInt8(1));
    const value = request.subarray(
      key.length + 4,
      key.length + 4 + request.readUInt8(key.length + 3),
    );
    puts.push(`${key}=${value}`);
  }
  return puts;
}

/** A log from nothing: the bootstrap change, a leader's empty entry, puts over some segments. */
async function writeLog(dir: string, puts: number): Promise<Record<string, string>> {
  await systemDisk.makeDir(`${dir}/member/snap`);
  const wal = await Wal.create(
    systemDisk,
    `${dir}/member/wal`,
    { memberId: ME, clusterId: CLUSTER },
    options,
  );
  const context = Buffer.from(`{"id":${ME},"peerURLs":["${PEER_URL}"],"name":"n1"}`);
  const member = encodeConfChange({ id: 0n, type: 'add-node', nodeId: ME, context });
  const bootstrap: Entry = { type: 'conf-change', term: 1, index: 1, data: member };
  const opening: Entry = { type: 'normal', term: 2, index: 2, data: Buffer.alloc(0) };
  const at = (term: number, commit: number) => ({ term, vote: term === 1 ? null : ME, commit });
  await wal.append({ entries: [bootstrap], hardState: at(1, 1), mustSync: true });
  await wal.append({ entries: [opening], hardState: at(2, 1), mustSync: true });
  const expected: Record<string, string> = {};
  for (let i = 0; i < puts; i++) {
    const [key, value, index] = [`key${i}`, `value ${i}`.padEnd(60, '.'), i + 3];
    expected[key] = value;
    const data = putData((i % 100) + 1, key, value);
    await wal.append({
      entries: [{ type: 'normal', term: 2, index, data }],
      hardState: at(2, index - 1),
      mustSync: true,
    });
  }
  await wal.append({ entries: [], hardState: at(2, puts + 2), mustSync: false });
  await wal.close();
  return expected;
}

describe.each(commands)('with %s', (command) => {
  test('etcd and this server read and append to the same WAL in turn', async () => {
    const dir = await dataDir();
    const expected = await writeLog(dir, 300);
    const walDir = `${dir}/member/wal`;
    expect((await systemDisk.list(walDir)).length).toBeGreaterThan(3);

    const first = await startEtcd(command, dir);
    expect(await keysOf(first)).toEqual(expected);
    await put(first, 'from-etcd', '1');
    await first.process.stop('SIGTERM');

    const back = await Wal.open(systemDisk, walDir, options);
    expect(back.metadata).toEqual({ memberId: ME, clusterId: CLUSTER });
    expect(back.repaired).toBeNull();
    expect(putsIn(back.entries).slice(-1)).toEqual(['from-etcd=1']);
    expect(putsIn(back.entries)).toHaveLength(301);
    const { term } = back.hardState;
    const index = back.entries.length + 1;
    await back.wal.append({
      entries: [{ type: 'normal', term, index, data: putData(77, 'from-us', '2') }],
      hardState: { term, vote: ME, commit: index },
      mustSync: true,
    });
    await back.wal.close();

    const second = await startEtcd(command, dir);
    expect(await keysOf(second)).toEqual({ ...expected, 'from-etcd': '1', 'from-us': '2' });
    await second.process.stop('SIGKILL');
    const last = await Wal.open(systemDisk, walDir, options);
    expect(putsIn(last.entries)).toHaveLength(302);
    expect(last.hardState.term).toBeGreaterThan(term);
    await last.wal.close();
  });

  test.each(['SIGTERM', 'SIGKILL'] as const)(
    'this server reads every put from the WAL that etcd leaves after %s',
    async (signal) => {
      const dir = await dataDir();
      const etcd = await startEtcd(command, dir);
      const puts = Array.from({ length: 50 }, (_, i) => `k${i}=${'v'.repeat(i)}`);
      for (const text of puts)
        await put(etcd, text.slice(0, text.indexOf('=')), text.slice(text.indexOf('=') + 1));
      await etcd.process.stop(signal);
      const back = await Wal.open(systemDisk, `${dir}/member/wal`, options);
      expect(back.repaired).toBeNull();
      expect(back.entries.map((entry) => entry.index)).toEqual(back.entries.map((_, i) => i + 1));
      expect(back.entries[0]?.type).toBe('conf-change');
      // etcd: an empty value is left out of the request.
      expect(putsIn(back.entries.slice(0)).filter((text) => !text.startsWith('k0='))).toEqual(
        puts.slice(1),
      );
      expect(back.hardState.vote).toBe(back.metadata.memberId);
      expect(back.hardState.commit).toBeGreaterThanOrEqual(back.entries.length - 1);
      await back.wal.close();
    },
  );
});
