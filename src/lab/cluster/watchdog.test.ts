import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { Watchdogs } from './watchdog.ts';

function setUp(watchdog: object) {
  const folder = mkdtempSync(join(tmpdir(), 'etcd-lab-watchdog-'));
  const section = { connect_address: '', data_dir: '' };
  const config = { restapi: section, postgresql: section, watchdog };
  writeFileSync(join(folder, 'pg1.yml'), JSON.stringify(config));
  const expired: string[] = [];
  const watchdogs = new Watchdogs((node) => expired.push(node));
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval', 'performance'] });
  onTestFinished(() => {
    watchdogs.close();
    vi.useRealTimers();
    rmSync(folder, { recursive: true });
  });
  const attached = watchdogs.attach({ folder, nodes: ['pg1'], members: [] }, 'pg1', null);
  return { folder, expired, attached };
}

it('the emulated watchdog fires once if keepalives stop, and never after it is disarmed', async () => {
  const { folder, expired, attached } = setUp({ driver: 'testing', device: 'pipe' });
  await attached;
  const expiredAfter = (message: string, ms: number): string[] => {
    appendFileSync(join(folder, 'pipe'), message);
    vi.advanceTimersByTime(ms);
    return expired;
  };
  expect(expiredAfter('Ctimeout=15\n', 14_000)).toEqual([]);
  expect(expiredAfter('1', 14_000)).toEqual([]);
  expect(expiredAfter('1V', 60_000)).toEqual([]);
  expect(expiredAfter('Ctimeout=15\n1', 15_200)).toEqual(['pg1']);
  expect(expiredAfter('', 60_000)).toEqual(['pg1']);
});

it.each(['default', 'testing'])(
  'the emulated watchdog refuses a device that is not a pipe (driver: %s)',
  (driver) =>
    expect(setUp({ driver, device: 'pg1.yml' }).attached).rejects.toThrow(
      'could reset this machine',
    ),
);
