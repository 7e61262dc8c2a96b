// Each step of opening and of closing a member fails in turn. The member must leave nothing locked,
// open or ticking, so that it can start again on the same directory and ports.
import { readdirSync, readlinkSync } from 'node:fs';
import { mkdtempDisposable, realpath } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, expect, it, onTestFinished, vi } from 'vitest';
import { freeAddress } from '../../test/support/member-flags.ts';
import { Backups } from '../background/backups.ts';
import { DataCheck } from '../background/data-check.ts';
import { errors } from '../base/errors.ts';
import type { Clock } from '../base/ports.ts';
import { connect } from '../client/client.ts';
import { CorruptionCheck } from '../cluster/corruption-check.ts';
import { Periodic } from '../cluster/periodic.ts';
import { featureGatesKind, noFeatureGates } from '../config/kinds.ts';
import { configFromOptions } from '../config/options.ts';
import { BcryptPasswords } from '../credentials/passwords.ts';
import { silentLog } from '../log/log.ts';
import { PeerClient } from '../peer/client.ts';
import { Transport } from '../peer/transport.ts';
import { systemClock } from '../platform/clock.ts';
import { Durability } from '../replica/durability.ts';
import { Replica } from '../replica/replica.ts';
import { Snapshots } from '../replica/snapshot/snapshot.ts';
import { corrupt } from '../storage/errors.ts';
import { LevelEngine } from '../storage/level-engine.ts';
import { RowTable } from '../storage/rows.ts';
import { Wal } from '../wal/wal.ts';
import { startMember } from './member.ts';
import { Observation } from './observation/observation.ts';

type Options = Parameters<typeof startMember>[0];

const FAILURE = new Error('this step fails');
const fail = (): never => {
  throw FAILURE;
};

afterEach(() => void vi.restoreAllMocks());

function failing(owner: object, method: string, error: Error = FAILURE): undefined {
  vi.spyOn(owner as Record<string, () => unknown>, method).mockImplementationOnce(() => {
    throw error;
  });
}

/** The step releases what it holds itself, as `close(2)` does, and then reports an error. */
function failingLate(owner: object, method = 'close', error: Error = FAILURE): void {
  const real = Reflect.get(owner, method);
  const late = function (this: unknown) {
    const result = real.call(this);
    if (!(result instanceof Promise)) throw error;
    return result.then(() => Promise.reject(error));
  };
  vi.spyOn(owner as Record<string, () => unknown>, method).mockImplementationOnce(late);
}

function openFilesIn(directory: string): string[] {
  if (process.platform !== 'linux') return [];
  return readdirSync('/proc/self/fd').flatMap((fd) => {
    try {
      const path = readlinkSync(`/proc/self/fd/${fd}`);
      return path.startsWith(directory) ? path : [];
    } catch {
      // The listing's own descriptor is closed by now.
      return [];
    }
  });
}

/** A member's directory and ports, where it has already stored a key. */
async function site() {
  const directory = await mkdtempDisposable(join(await realpath(tmpdir()), 'assembly-'));
  onTestFinished(() => directory.remove());
  const { url, peerUrl } = await freeAddress();
  const { config } = configFromOptions({
    dataDir: directory.path,
    listenClientUrls: [url],
    advertiseClientUrls: [url],
    listenPeerUrls: [peerUrl],
    extAuditLogPath: join(directory.path, 'audit.log'),
    featureGates: featureGatesKind.parse('InitialCorruptCheck=true', noFeatureGates),
  });
  const timers = new Set<object>();
  const clock: Clock = {
    ...systemClock,
    every(ms, fn) {
      const stop = systemClock.every(ms, fn);
      timers.add(stop);
      return () => {
        timers.delete(stop);
        stop();
      };
    },
  };
  const start = (more: Partial<Options> = {}) =>
    startMember({
      config,
      clock,
      log: silentLog(),
      memory: null,
      wrapPeers: (peers) => peers,
      onFatal() {},
      onRemoved() {},
      ...more,
    });
  const first = await start();
  await using client = connect(url);
  await client.put('k', 'kept');
  await first.close();

  const expectReleased = async (): Promise<void> => {
    vi.restoreAllMocks();
    expect({ timers: timers.size, files: openFilesIn(directory.path) }).toEqual({
      timers: 0,
      files: [],
    });
    const member = await start();
    onTestFinished(() => member.close());
    await using reader = connect(url);
    expect(await reader.get('k')).toBe('kept');
  };
  return { config, start, expectReleased };
}

const OPENING: Record<string, () => Partial<Options> | undefined> = {
  'the backend': () => failing(LevelEngine, 'open'),
  'the check of the backend': () => failing(LevelEngine.prototype, 'get'),
  'the disk': () => ({ wrapDisk: fail }),
  'the rows': () => failing(RowTable, 'open'),
  'the WAL': () => failing(Wal, 'open'),
  'the transport': () => ({ wrapPeers: fail }),
  'the services': () => failing(Observation.prototype, 'observe'),
  'the corruption check': () => failing(CorruptionCheck.prototype, 'initial'),
  'the start of the replica': () => failing(Transport.prototype, 'start'),
  "the caller's callback": () => ({ onRunning: fail }),
  'the comparison with peers': () => failing(DataCheck.prototype, 'caughtUp'),
  'the client port': () => ({ before: fail }),
};

it.each(Object.entries(OPENING))(
  'a member that fails to open %s releases everything',
  async (_, arrange) => {
    const { start, expectReleased } = await site();
    const closes = [PeerClient, Observation].map(({ prototype }) => vi.spyOn(prototype, 'close'));
    await expect(start(arrange() ?? {})).rejects.toThrow(FAILURE.message);
    for (const close of closes) expect(close).toHaveBeenCalledOnce();
    await expectReleased();
  },
);

it('a member with a bad token setting, or whose port or directory is taken, releases everything', async () => {
  const { config, start, expectReleased } = await site();
  await expect(start({ config: { ...config, authToken: 'unknown' } })).rejects.toThrow('auth');
  const twice = [...config.listenClientUrls];
  await expect(start({ config: { ...config, listenMetricsUrls: twice } })).rejects.toThrow(
    'in use',
  );
  const anyPort = ['http://127.0.0.1:0'];
  const holder = await start({
    config: { ...config, listenClientUrls: anyPort, listenPeerUrls: anyPort },
  });
  await expect(start()).rejects.toThrow('locked');
  await holder.close();
  await expectReleased();
});

const CLOSING = {
  Backups,
  Periodic,
  BcryptPasswords,
  Snapshots,
  Durability,
  Transport,
  Wal,
  Replica,
  LevelEngine,
  PeerClient,
  Observation,
};

it.each(Object.entries(CLOSING))(
  'a member that fails to close its %s releases everything else',
  async (_, { prototype }) => {
    const { start, expectReleased } = await site();
    const member = await start();
    failingLate(prototype);
    await expect(member.close()).rejects.toBe(FAILURE);
    await expectReleased();
  },
);

it('a member that fails to stop serving its clients releases everything', async () => {
  const { start, expectReleased } = await site();
  const member = await start({ before: (gate) => ({ ...gate, close: fail }) });
  await expect(member.close()).rejects.toBe(FAILURE);
  await expectReleased();
});

it('a member closes its parts in order, and keeps the lock until the end', async () => {
  const { config, start } = await site();
  const member = await start();
  const order: string[] = [];
  for (const [name, { prototype }] of Object.entries(CLOSING)) {
    const real: () => unknown = prototype.close;
    vi.spyOn(prototype as { close(): unknown }, 'close').mockImplementation(function (
      this: unknown,
    ) {
      order.push(name);
      return real.call(this);
    });
  }
  const observed = vi.spyOn(Observation.prototype, 'close').getMockImplementation();
  const anyPort = ['http://127.0.0.1:0'];
  let rival: unknown;
  vi.spyOn(Observation.prototype, 'close').mockImplementationOnce(async function (
    this: Observation,
  ) {
    await observed?.call(this);
    const elsewhere = { ...config, listenClientUrls: anyPort, listenPeerUrls: anyPort };
    rival = await start({ config: elsewhere }).catch(String);
  });
  await member.close();
  expect([...new Set(order)]).toEqual([
    'Periodic',
    'Backups',
    'BcryptPasswords',
    'Replica',
    'Snapshots',
    'Durability',
    'Transport',
    'Wal',
    'LevelEngine',
    'PeerClient',
    'Observation',
  ]);
  expect(rival).toContain('locked');
});

const FULL_DISK = Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });

it.each([FULL_DISK, errors.noSpace])(
  'a failed cleanup does not hide "$message" from the caller',
  async (error) => {
    const { start, expectReleased } = await site();
    failing(RowTable, 'open', error);
    failingLate(LevelEngine.prototype);
    failingLate(Observation.prototype);
    await expect(start()).rejects.toBe(error);
    vi.restoreAllMocks();

    const member = await start();
    failingLate(Durability.prototype, 'close', error);
    failingLate(LevelEngine.prototype);
    failingLate(Observation.prototype);
    await expect(member.close()).rejects.toBe(error);
    await expectReleased();
  },
);

it('a failed cleanup does not hide damage, so the member rebuilds its backend', async () => {
  const { start, expectReleased } = await site();
  failing(RowTable, 'open', corrupt('db', 'a table is damaged'));
  failingLate(LevelEngine.prototype);
  const warn = vi.fn();
  await (await start({ log: { ...silentLog(), warn } })).close();
  expect(warn).toHaveBeenCalledWith(expect.stringContaining('rebuilt'), expect.anything());
  await expectReleased();
});
