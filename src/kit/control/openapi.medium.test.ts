import { afterAll, expect, it } from 'vitest';
import { controlCaller, type Described } from '../../../test/support/control.ts';
import { post as gateway, gatewayPut } from '../../../test/support/post.ts';
import { PROBED } from '../../../test/support/probed-kit.ts';
import { must } from '../../base/assert.ts';
import { OPERATIONS } from '../embed/remote/operations.ts';
import type { Schema } from '../embed/remote/schemas.ts';
import { startControl } from './server.ts';
import { validate } from './validate.ts';

interface Content {
  readonly content: {
    readonly 'application/json': { readonly schema: Schema & { $ref?: string } };
  };
}
interface Documented {
  readonly requestBody?: Content;
  readonly responses: { readonly 200: Content };
}

const control = await startControl({ defaults: { ...PROBED, time: 'manual' } });
afterAll(() => control[Symbol.asyncDispose]());
const { get, post, send } = controlCaller(control);

/** These tests know the routes only from what the server sends. */
const { paths, components } = (await get('/openapi.json')) as unknown as {
  paths: Record<string, Record<string, Documented>>;
  components: { schemas: Record<string, Schema> };
};
const documented = Object.entries(paths).flatMap(([path, methods]) =>
  Object.keys(methods).map((method) => `${method.toUpperCase()} ${path}`),
);

function schemaOf({ content }: Content): Schema {
  const { schema } = content['application/json'];
  return schema.$ref ? must(components.schemas[schema.$ref.replace(/.*\//, '')], 'a ref') : schema;
}

const templateOf = (path: string): string =>
  path.replace(/\/\d+/, '/{id}').replace(/\/m\d+/, '/{name}');

it('the control API serves every documented route, with the documented request and response', async () => {
  const called = new Set<string>();
  const call = async (method: string, path: string, body?: object): Promise<Described> => {
    const route = `${method} ${templateOf(path)}`;
    const { requestBody, responses } = must(paths[templateOf(path)]?.[method.toLowerCase()], route);
    if (requestBody !== undefined) {
      validate(schemaOf(requestBody), body ?? {});
      const names = Object.keys(schemaOf(requestBody).properties ?? {}).join(', ') || 'none';
      const { error } = (await send(method, path, { x: 1 })).body;
      expect(error, route).toBe(`unknown field x: expected ${names}`);
    }
    const response = await send(method, path, body);
    expect(response.status, `${route}: ${response.body.error}`).toBe(200);
    validate(schemaOf(responses[200]), response.body);
    called.add(route);
    return response.body;
  };
  const on = ({ path }: Described, name: string, body?: object) =>
    call('POST', `${path}/${name}`, body);

  await call('GET', '/openapi.json');
  await call('POST', '/takeWarnings');
  const store = await call('POST', '/stores', { seed: { a: '1' }, tls: true, auth: true });
  const cluster = await call('POST', '/clusters', { size: 2 });
  const added = await on(cluster, 'addMember', { isLearner: true });
  for (const name of ['promoteMember', 'moveLeader', 'removeMember']) {
    await on(cluster, name, { name: added.name });
  }
  for (const end of ['stop', 'crash']) {
    await on(cluster, end, { name: 'm2' });
    await on(cluster, 'restart', { name: 'm2' });
    await on(store, end);
    await on(store, 'restart');
  }
  const member = await on(cluster, 'leader');
  await on(cluster, 'follower');
  const plain = await call('POST', '/stores', { time: null });
  for (const each of [plain, cluster, member, await on(plain, 'link')]) {
    const hold = await on(each, 'hold');
    const put = gatewayPut(each, 'a');
    await on(hold, 'reached', { timeout: '1m' });
    await call('GET', hold.path);
    await on(hold, 'optional');
    await on(hold, each === plain ? 'clear' : 'release');
    await put;
    for (const name of ['waitForCall', 'calls', 'callLog']) await on(each, name);
    await on(each, 'fail', { method: 'txn' });
  }
  const holder = await on(plain, 'link');
  await gateway(holder, 'lease/grant', { TTL: 3 });
  await on(holder, 'cut');
  await on(holder, 'expireLeases');
  for (const each of [plain, cluster]) {
    await on(each, 'put', { key: 'b', value: { base64: '/w==' } });
    await gateway(each, 'lease/grant', { ID: 7, TTL: 60 });
    await gatewayPut(each, 'leased', { lease: 7 });
    await on(each, 'expireLeases', { key: 'leased', notifyHolder: true });
  }
  for (const each of [store, cluster, member]) {
    await on(each, 'history', { key: 'a' });
    await on(each, 'diff', { from: 1 });
    await on(each, 'dump');
  }
  for (const each of [store, member]) {
    for (const name of ['fork', 'link', 'fail', 'pause']) await on(each, name);
    await on(each, 'disturbDisk', { delay: '1ms' });
  }
  await on(cluster, 'pause', { name: 'm2' });
  await on(cluster, 'disturbDisk', { name: 'm2', delay: '1ms' });
  await on(cluster, 'partition', { groups: [['m1'], ['m2']] });
  await on(cluster, 'isolate', { name: 'm1', clients: true });
  const fault = await on(cluster, 'disturb', { from: 'm1', to: 'm2', loss: 0.5 });
  await on(fault, 'clear');
  await on(fault, 'optional');
  const link = await on(cluster, 'link');
  await on(link, 'delay', { duration: 5 });
  for (const name of ['cut', 'blackHole', 'silenceConnections', 'heal']) await on(link, name);
  for (const { path } of [store, cluster, member, link, fault]) await call('GET', path);
  for (const each of [store, cluster]) {
    for (const name of ['heal', 'beginCleanup', 'reset', 'serverLog', 'beginTest', 'endTest'])
      await on(each, name);
    await on(each, 'advance', { duration: '1s' });
    await on(each, 'rewind', await on(each, 'checkpoint'));
  }
  for (const { path } of [link, store, cluster]) await call('DELETE', path);
  expect([...called].sort()).toEqual(documented.toSorted());
}, 120_000);

it('the control API serves no route that is not documented', async () => {
  const store = await post('/stores');
  const cluster = await post('/clusters', { size: 1 });
  const owned = [`${cluster.path}/leader`, `${store.path}/link`, `${store.path}/fail`];
  const objects = [store, cluster, ...(await Promise.all(owned.map((path) => post(path))))];
  const names = new Set([...Object.values(OPERATIONS).flatMap(Object.keys), 'constructor']);
  const requests = [
    ...objects.flatMap(({ path }) => [...names].map((name) => ['POST', `${path}/${name}`])),
    ...['/stores', '/clusters', `${store.path}/dump`, ...objects.map(({ path }) => path)].flatMap(
      (path) => ['GET', 'POST', 'PUT', 'DELETE'].map((method) => [method, path]),
    ),
  ].filter(([method, path = '']) => !documented.includes(`${method} ${templateOf(path)}`));
  expect(requests.length).toBeGreaterThan(100);
  for (const [method = '', path = ''] of requests) {
    const { error } = (await send(method, path)).body;
    expect(error, `${method} ${path}`).toMatch(/has no operation|takes .*, not/);
  }
}, 120_000);
