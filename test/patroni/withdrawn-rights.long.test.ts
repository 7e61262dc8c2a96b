// Patroni 5 takes a refusal by etcd for an outage. PATRONI names the program. Needs root, to run as
// `postgres`.
import { expect, it } from 'vitest';
import { PATRONI_USER, ROOT_USER, startVoters } from '../support/learner-cluster.ts';
import { LEADS, startPatroni } from '../support/patroni-node.ts';
import { mustPost } from '../support/post.ts';
import { until } from '../support/until.ts';

const DYNAMIC = { ttl: 20, loop_wait: 1, retry_timeout: 8, failsafe_mode: true };
const RANGE = { key: btoa('/service/'), range_end: btoa('/service0') };

it('in failsafe mode, the primary stays while its user has no rights for longer than ttl', async () => {
  const etcd = await startVoters(3);
  await etcd.enableAuth();
  const asRoot = async (path: string, body: object) => {
    const { token } = await mustPost(etcd.first, 'auth/authenticate', ROOT_USER);
    return mustPost(etcd.first, path, body, { token });
  };
  const { name: username, password } = PATRONI_USER;
  const hosts = etcd.voters.map(etcd.hostOf);
  const { patroni, sql } = await startPatroni({ etcd3: { hosts, username, password } }, DYNAMIC);
  const cycles = (): number => patroni.log.split(LEADS).length;
  const leadsAgain = (): Promise<unknown> => {
    const wanted = cycles() + 3;
    return until('Patroni has led for three cycles', () => cycles() >= wanted, 90_000);
  };
  await leadsAgain();

  await asRoot('auth/role/revoke', { role: 'patroni', ...RANGE });
  const hasExpired = async () =>
    !(await asRoot('kv/range', { key: btoa('/service/test/leader') })).kvs;
  await until('the leader key has expired', hasExpired, 90_000);
  expect(await sql('create table kept (i int)')).toBe('');

  await asRoot('auth/role/grant', { name: 'patroni', perm: { permType: 'READWRITE', ...RANGE } });
  await leadsAgain();
  expect(patroni.log).toContain('because failsafe mode is enabled');
  expect(patroni.log).not.toMatch(/demot(ed|ing)/i);
});
