import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { IS_POSIX } from '../../../test/support/posix.ts';
import { must } from '../../base/assert.ts';
import { asUser, Processes } from './processes.ts';

it('closing the lab kills a child process even if it is frozen', async ({ skip }) => {
  skip(!IS_POSIX);
  const dir = mkdtempSync(join(tmpdir(), 'etcd-lab-guard-'));
  const lost: string[] = [];
  const processes = new Processes(dir, (name) => lost.push(name));
  onTestFinished(async () => {
    await processes.end('sleeper', 'SIGKILL');
    rmSync(dir, { recursive: true });
  });
  await processes.start('sleeper', ['sleep', '600'], null);
  processes.adopt('sleeper', [must(processes.pidOf('sleeper'), 'it runs')], true);
  expect(processes.isActive('sleeper')).toBe(false);
  processes.close();
  await expect.poll(() => lost).toEqual(['sleeper']);
});

it('child processes inherit all environment variables except those that would redirect or break the lab', () => {
  const passed = `PATRONI_LOG_LEVEL PATRONI_LOG_TRACEBACK_LEVEL PATRONI_NAMESPACE PATRONI_SCOPE
    PATRONI_ETCD3_USERNAME PATRONI_RESTAPI_PASSWORD PGTZ PGCTLTIMEOUT PGCONNECT_TIMEOUT`;
  const withheld = `PATRONI_NAME PATRONI_ETCD3_HOSTS PATRONI_ETCD_URL PATRONI_CONSUL_HOST DCS_URL
    PATRONI_POSTGRESQL_DATA_DIR PATRONI_RESTAPI_LISTEN PATRONI_SUPERUSER_PASSWORD PATRONI_LOG_DIR
    PGHOSTADDR PGSERVICE PGPASSWORD PGSSLMODE PGOPTIONS PGDATA`;
  const names = `${passed} ${withheld}`.split(/\s+/);
  onTestFinished(() => void vi.unstubAllEnvs());
  for (const name of names) vi.stubEnv(name, 'x');
  const { env = {} } = asUser(null);
  expect(names.filter((name) => name in env)).toEqual(passed.split(/\s+/));
});
