// `etcdctl du` against etcd, where it reads ranges, and against this server, where it does not.
import { expect, it, onTestFinished } from 'vitest';
import { connect } from '../../src/index.ts';
import { duOf, keysSeenDuring, runDu } from '../support/du.ts';
import { Server } from '../support/server.ts';
import { findBinaries } from './binaries.ts';
import { fill } from './snapshot-content.ts';

const { node, go, older } = await findBinaries();

async function start(command: readonly string[]) {
  const server = await Server.start({ label: 'du', command, flags: ['--bcrypt-cost=4'] });
  onTestFinished(() => server.close());
  const client = connect([server.endpoint]);
  onTestFinished(() => client.close());
  await fill(server, 1000);
  return { endpoint: server.endpoint, client };
}

it("etcdctl du reports the same keys and live bytes for Go's etcd as for ours, without a history size", async () => {
  const ours = await duOf((await start(node)).endpoint);
  expect(ours.total.history_bytes).toBeGreaterThan(0);
  const expected = {
    revision: ours.revision,
    prefixes: ours.prefixes.flatMap((row) => (row.keys > 0 ? { ...row, history_bytes: null } : [])),
    total: { ...ours.total, history_bytes: null },
  };
  for (const command of older === null ? [go] : [go, older.command]) {
    expect(await duOf((await start(command)).endpoint)).toEqual(expected);
  }
});

it("etcdctl du reads Go's etcd in pages at one revision, and only the keys that the user may read", async () => {
  const { endpoint, client } = await start(go);
  for (let i = 0; i < 20; i++) await client.put(`z/${i}`, Buffer.alloc(1_000_000));
  const { total } = await duOf(endpoint);
  expect(total.keys).toBe(await client.count({ prefix: '' }));
  expect(total.live_bytes).toBeGreaterThan(20_000_000);
  await client.delete({ prefix: 'z/' });
  expect(await keysSeenDuring(endpoint, () => client.delete({ prefix: '' }))).toBe(total.keys - 20);

  const { rpc } = client;
  for (const name of ['root', 'app']) {
    await rpc.userAdd({ name, password: name });
    await rpc.roleAdd({ name });
    await rpc.userGrantRole({ user: name, role: name });
  }
  await rpc.roleGrantPermission({ name: 'app', perm: { key: 'app/', rangeEnd: 'app0' } });
  await client.put('app/key', 'value');
  await rpc.authEnable({});
  expect((await duOf(endpoint, 'app/', '--user=app:app')).total.live_bytes).toBe(12);
  const refused = await runDu(endpoint, ['--user=app:app']);
  expect(refused).toEqual({ code: 1, out: '', err: expect.stringContaining('permission denied') });
});
