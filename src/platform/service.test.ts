import { mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { silentLog } from '../log/log.ts';
import { StartupReport } from './service.ts';

/** Runs `start` and reports readiness. Returns all messages, without separators. */
async function sentDuring(start: (report: StartupReport) => void): Promise<string> {
  const directory = mkdtempSync(join(tmpdir(), 'etcd-notify-'));
  vi.useFakeTimers({ toFake: ['performance'] });
  onTestFinished(() => {
    vi.useRealTimers();
    rmSync(directory, { recursive: true });
  });
  const path = join(directory, 'socket');
  const report = new StartupReport(openSync(path, 'w'), silentLog());
  start(report);
  await report.ready();
  return readFileSync(path, 'utf8');
}

function progressFor(seconds: number, report: StartupReport): void {
  for (let second = 0; second < seconds; second++) {
    vi.advanceTimersByTime(1000);
    report.progressed();
  }
}

it('the systemd start timeout is extended every two seconds while startup makes progress', async () => {
  const sent = await sentDuring((report) => progressFor(5, report));
  expect(sent).toBe(`${'EXTEND_TIMEOUT_USEC=60000000'.repeat(2)}READY=1`);
});

it('while joining the cluster fails, systemd gets the failure as status and no start timeout extension', async () => {
  const sent = await sentDuring((report) => {
    report.blocked('refused');
    progressFor(5, report);
    report.blocked('refused');
    report.waiting('a leader');
  });
  expect(sent).toBe('STATUS=waiting to join the cluster: refusedSTATUS=READY=1');
});

it('a status message to systemd is sent as a single line', async () => {
  const sent = await sentDuring((report) => report.waiting('a\nMAINPID=1'));
  expect(sent).toBe('STATUS=waiting for a MAINPID=1STATUS=READY=1');
});
