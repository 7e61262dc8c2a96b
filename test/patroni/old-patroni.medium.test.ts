// What --ext-old-patroni opens, and when a member asks for it. Expects a fresh build.
import { expect, it } from 'vitest';
import { needsOlderEtcd } from '../../src/base/patroni-version.ts';
import { etcdctl } from '../../src/cli/etcdctl/program.ts';
import { runCommand } from '../support/command.ts';
import { mustPost, postText } from '../support/post.ts';
import { testServer } from '../support/test-server.ts';

const ROOT = { name: 'root', password: 'secret' };
const LEASE = { ID: 7, TTL: 600 };
const KEY = { key: btoa('leader') };
const CALLS = {
  'cluster/member/list': {},
  'lease/keepalive': LEASE,
  'lease/grant': { TTL: 60 },
  'lease/timetolive': LEASE,
  'lease/leases': {},
  'lease/revoke': LEASE,
  'kv/range': KEY,
  'kv/put': KEY,
};
const REFUSAL = /user name is empty|invalid auth token/;
const agent = (version: string) => ({ 'user-agent': `Patroni/${version} Python/3.11.2 Linux` });

it.each([
  [[], []],
  [['--ext-open-member-list'], ['cluster/member/list']],
  [['--ext-old-patroni'], ['cluster/member/list', 'lease/keepalive']],
])(
  'with %j, only %j need no token, and an old Patroni is named unless both do',
  async (flags, open) => {
    const server = await testServer({ flags: ['--bcrypt-cost=4', ...flags] });
    await server.start();
    await mustPost(server, 'lease/grant', LEASE);
    await mustPost(server, 'kv/put', { ...KEY, lease: LEASE.ID });
    await mustPost(server, 'lease/keepalive', LEASE, { headers: agent('2.1.0') });
    await mustPost(server, 'auth/user/add', ROOT);
    await mustPost(server, 'auth/user/grant', { user: 'root', role: 'root' });
    await mustPost(server, 'auth/enable');

    for (const token of ['', 'expired.1']) {
      for (const [path, body] of Object.entries(CALLS)) {
        const response = await postText(server, path, body, { token, headers: agent('4.1.5') });
        expect(response, path).toMatch(
          open.some((one) => one === path) ? /"members"|"TTL":"600"/ : REFUSAL,
        );
      }
    }
    for (const command of ['member list', 'lease keep-alive --once 7']) {
      const overGrpc = await runCommand(etcdctl, [
        ...command.split(' '),
        `--endpoints=${server.url}`,
      ]);
      expect(overGrpc.stderr).toMatch(REFUSAL);
    }

    const { token } = await mustPost(server, 'auth/authenticate', ROOT);
    for (const version of ['3.0.2', '4.1.0']) {
      await mustPost(server, 'lease/keepalive', LEASE, { token, headers: agent(version) });
    }
    await server.stop();
    const named = server.log.match(/(?<=needs --ext-old-patroni.*"patroni-version":")[\d.]+/g);
    expect(named).toEqual(open.length === 2 ? null : ['3.0.2']);
  },
);

it('each branch of Patroni is old until the release that has its fix', () => {
  const old = ['2.1.7', '3.0.2', '3.2.2', '3.3.8', '4.0.7', '4.1.0'];
  const fixed = ['3.3.9', '3.3.10', '4.0.8', '4.0.10', '4.1.1', '4.2.0', '10.0.0'];
  expect([...old, ...fixed].filter(needsOlderEtcd)).toEqual(old);
});
