// `serve --control` spreads its stores over threads. A path such as /stores/1-2 names thread 1.

import { readdirSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';
import { controlCaller } from '../support/control.ts';
import { post as gateway, gatewayPut } from '../support/post.ts';
import { Program } from '../support/program.ts';
import { commandOf } from '../support/shipped.ts';
import { until } from '../support/until.ts';

async function serve(...flags: string[]) {
  const server = new Program([...commandOf('etcd'), 'serve', '--control', ...flags]);
  onTestFinished(() => server.close());
  await until('it prints its variables', () => server.output.endsWith('\n'), 60_000);
  const { ETCD_CONTROL_URL: url, ETCD_CONTROL_TOKEN: token } = JSON.parse(server.output);
  return { server, ...controlCaller({ url, token }) };
}

const threadOf = ({ path }: { path: string }): string => /(\d+)-/.exec(path)?.[1] ?? 'main';

it('stores that follow each other stay in the main thread, and parallel ones get their own', async () => {
  const { post, close } = await serve();
  for (let i = 0; i < 3; i++) {
    const store = await post('/stores');
    expect(threadOf(store)).toBe('main');
    await close(store.path);
  }
  const stores = await Promise.all([0, 1, 2].map(() => post('/stores')));
  expect(stores.map(threadOf).sort()).toEqual(['1', '2', 'main']);
  for (const [i, store] of stores.entries()) await gatewayPut(store, `k${i}`);
  const dumps = await Promise.all(stores.map(({ path }) => post(`${path}/dump`)));
  expect(dumps).toEqual([0, 1, 2].map((i) => ({ keys: { [`k${i}`]: '1' } })));
});

it('threads are limited and reused, and --max-stores counts the stores and forks of all', async () => {
  const { post, close, send } = await serve('--max-stores=20');
  const stores = await Promise.all(Array.from({ length: 18 }, () => post('/stores')));
  expect(new Set(stores.map(threadOf)).size).toBeLessThanOrEqual(16);
  const [parent] = stores.filter((store) => threadOf(store) === '1');
  const fork = await post(`${parent?.path}/fork`);
  expect(threadOf(fork)).toBe('1');
  for (const path of ['/stores', `${fork.path}/fork`]) {
    expect(await send('POST', path)).toMatchObject({ status: 429 });
  }
  for (const store of [fork, ...stores].filter((one) => threadOf(one) === '1'))
    await close(store.path);
  expect(await send('POST', '/stores', { tls: true, downtime: 'never' })).toMatchObject({
    status: 400,
  });
  expect(threadOf(await post('/stores'))).toBe('1');
});

it.runIf(process.platform === 'linux')(
  'a thread without stores ends, and its paths stay closed',
  async () => {
    const { server, post, close, send } = await serve();
    const count = (): number => readdirSync(`/proc/${server.pid}/task`).length;
    await post('/stores');
    const store = await post('/stores');
    const withThread = count();
    await close(store.path);
    await until('the thread has ended', () => count() < withThread, 60_000);
    expect(threadOf(await post('/stores'))).toBe('2');
    expect(await send('GET', store.path)).toMatchObject({ status: 404 });
  },
);

it("a thread's unhit fault fails the close of its store, and the exit of the server", async () => {
  const { server, post, send } = await serve();
  const stores = await Promise.all([0, 1, 2].map(() => post('/stores')));
  const [closed, left] = stores.filter((store) => threadOf(store) !== 'main');
  await post(`${closed?.path}/fail`, { key: 'closed' });
  await post(`${left?.path}/fail`, { key: 'left-open' });
  expect(await send('DELETE', `${closed?.path}`)).toMatchObject({ status: 422 });
  server.kill('SIGTERM');
  expect(await server.end(60_000)).toMatchObject({ code: 1 });
  expect(server.log).toMatch(/left-open.*tested nothing/s);
});

it("a thread's warnings reach takeWarnings, without those of the server's flags", async () => {
  const { server, post } = await serve(
    '--log-format=console',
    '--enable-pprof',
    '--unsafe-no-fsync',
  );
  expect(server.log).toContain('has no effect');
  await post('/stores');
  const store = await post('/stores', { time: 'manual' });
  await gateway(store, 'lease/grant', { ID: 7, TTL: 60 });
  await gateway(store, 'lease/keepalive', { ID: 7 });
  await post(`${store.path}/advance`, { duration: '62s' });
  await gateway(store, 'lease/keepalive', { ID: 7 });
  expect([threadOf(store), await post('/takeWarnings')]).toMatchObject([
    '1',
    { warnings: [{ message: expect.stringContaining(`${store.clientUrls[0]}`) }] },
  ]);
});

it('all threads share the CA of --tls, and leave the port of a stopped store alone', async () => {
  const { post, send } = await serve(
    '--tls',
    '--ports=23870-23873',
    '--unhit-faults=ignore',
    '--downtime=0',
  );
  const [first, second] = [await post('/stores'), await post('/stores')];
  expect([threadOf(second), second.ca]).toEqual(['1', first.ca]);
  expect(second).toMatchObject({ ignoresUnhitFaults: true });
  await post(`${first.path}/stop`);
  expect(await send('POST', '/stores')).toMatchObject({
    body: { error: expect.stringContaining('all ports') },
  });
});
