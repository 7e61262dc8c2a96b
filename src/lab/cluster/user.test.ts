import { expect, it, onTestFinished, vi } from 'vitest';
import { asUser } from './user.ts';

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
