// Disk space on complete members: defragmentation under load, and the optional automatic clearing
// of the NOSPACE alarm.
import { randomBytes } from 'node:crypto';
import { mkdtemp, readdir, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import type { Etcd } from '../../src/index.ts';
import { Level } from '../../src/storage/level.ts';
import { startEtcd } from '../support/kit.ts';
import { until } from '../support/until.ts';

const KIB = 1024;
const VALUE = 16 * KIB;
const KEYS = 100;

let ends: (() => Promise<unknown>)[] = [];

afterEach(async () => {
  for (const end of ends.reverse()) await end();
  ends = [];
});

async function start(options: Parameters<typeof startEtcd>[0]): Promise<Etcd> {
  const etcd = await startEtcd(options);
  ends.push(() => etcd.close());
  return etcd;
}

function put(etcd: Etcd, key: string, value: Uint8Array) {
  return etcd.client.put(key, value);
}

async function putAndRead({ client }: Etcd): Promise<void> {
  for (let step = 1; step <= 20; step++) {
    await client.put('meanwhile', String(step));
    expect(await client.get('meanwhile')).toBe(String(step));
  }
}

const statusOf = ({ client }: Etcd) => client.rpc.status();

async function compactAll(etcd: Etcd): Promise<void> {
  const { header } = await statusOf(etcd);
  await etcd.client.compact(header?.revision ?? 0);
}

async function bytesIn(path: string): Promise<number> {
  let bytes = 0;
  for (const name of await readdir(path, { recursive: true })) {
    bytes += (await stat(join(path, name))).size;
  }
  return bytes;
}

describe('a defragmentation', () => {
  it('reclaims the disk space of old revisions while puts and reads continue', async () => {
    const dataDir = await mkdtemp(join(tmpdir(), 'etcd-space-'));
    ends.push(() => rm(dataDir, { recursive: true }));
    const etcd = await start({ dataDir });
    for (let round = 0; round < 20; round++) {
      const puts = Array.from({ length: KEYS }, (_, i) => put(etcd, `k${i}`, randomBytes(VALUE)));
      await Promise.all(puts);
    }
    await compactAll(etcd);
    const database = join(dataDir, 'member/snap/db');
    const before = await bytesIn(database);
    const sizes = await statusOf(etcd);
    expect(before).toBeGreaterThan(10 * KEYS * VALUE);
    expect(sizes.dbSize).toBeGreaterThan(10 * KEYS * VALUE);
    expect(sizes.dbSizeInUse).toBeLessThan(2 * KEYS * VALUE);

    // The compaction ends only after the calls, so calls that waited for it would time out.
    const { compact } = Level.prototype;
    const spy = vi.spyOn(Level.prototype, 'compact');
    onTestFinished(() => spy.mockRestore());
    spy.mockImplementationOnce(async function (this: Level) {
      await Promise.all([compact.call(this), putAndRead(etcd)]);
    });
    await etcd.client.rpc.defragment({}, { timeoutMs: 60_000 });
    expect(await etcd.client.get('meanwhile')).toBe('20');
    expect(await bytesIn(database)).toBeLessThan(3 * KEYS * VALUE);
    const after = await statusOf(etcd);
    expect(after.dbSize).toBeLessThan(2 * KEYS * VALUE);
    expect(after.dbSize).toBeGreaterThanOrEqual(after.dbSizeInUse);
  });
});

describe('a member with the --ext-space-* settings', () => {
  const quotaBackendBytes = 1024 * KIB;

  async function fill(etcd: Etcd): Promise<void> {
    const full = Array.from({ length: 100 }, () => () => put(etcd, 'k', randomBytes(VALUE)));
    const filled = async () => {
      for (const one of full) await one();
    };
    await expect(filled()).rejects.toThrow('mvcc: database space exceeded');
  }

  const alarms = async (etcd: Etcd): Promise<number> => (await statusOf(etcd)).errors.length;

  async function warning(etcd: Etcd): Promise<string | undefined> {
    const metrics = await (await fetch(`${etcd.clientUrls[0]}/metrics`)).text();
    return /^etcd_ext_space_warning (.*)$/m.exec(metrics)?.[1];
  }

  it('turned on warns before it reaches the quota, and clears the NOSPACE alarm once there is space', async () => {
    const extensions = { extSpaceWarningPercent: 50, extSpaceAlarmClearPercent: 80 };
    const etcd = await start({ memory: true, quotaBackendBytes, ...extensions });
    expect(await warning(etcd)).toBe('0');
    await fill(etcd);
    await until('the warning', async () => (await warning(etcd)) === '1');
    expect(await alarms(etcd)).toBe(1);
    await compactAll(etcd);
    await until('no alarm', async () => (await alarms(etcd)) === 0);
    await put(etcd, 'k', randomBytes(VALUE));
    await until('no warning', async () => (await warning(etcd)) === '0');
  });

  it('turned off neither warns before it reaches the quota nor clears the NOSPACE alarm', async () => {
    const etcd = await start({ memory: true, quotaBackendBytes });
    await fill(etcd);
    await compactAll(etcd);
    await etcd.client.rpc.defragment();
    await expect(put(etcd, 'k', randomBytes(1))).rejects.toThrow('mvcc: database space exceeded');
    expect(await warning(etcd)).toBeUndefined();
  });
});
