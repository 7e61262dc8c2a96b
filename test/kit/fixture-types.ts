// The type check compiles these forms of the fixtures. fixtures.slow.test.ts runs them.
import { Etcd3 } from 'etcd3';
import type { ClientLink, Etcd, EtcdCluster, EtcdInThread, ThreadLink } from '../../src/index.ts';
import * as jest from '../../src/jest.ts';
import * as node from '../../src/node-test.ts';
import * as vitest from '../../src/vitest.ts';

const options = { behaveAs: '3.7', size: 5, timeout: 1000 } as const;

jest.clusterTest('a', options, ({ cluster }) => cluster.leader());
jest.test.beforeEach(({ etcd }) => etcd.dump());
jest.test.concurrent.each([['a', 1]])('a', { tls: true }, (key, n, { client }) =>
  client.put(key, n.toFixed()),
);
jest.test.each(['a'])('a', (key, { client }) => client.get(key));
// @ts-expect-error A single member has no size.
jest.test('a', { size: 5 }, () => undefined);

node.clusterTest.only('a', { ...options, todo: true }, ({ cluster }, t) =>
  t.after(() => cluster.heal()),
);
node.test.afterEach(({ etcd }, t) => t.diagnostic(etcd.name));
node.test.todo('a');

vitest.clusterTest.concurrent('a', { ...options, retry: 1 }, ({ cluster }) => cluster.leader());
vitest.test('a', ({ client, task }) => client.get(task.name), 1000);
vitest.test.for(['a'])('a', { tls: true }, (key, { client }) => client.get(key));
vitest.test.for(['a'])('a', (key, { client }) => client.get(key));
vitest.test.beforeEach(({ etcd }) => etcd.dump());
vitest.test.extend({ own: 1 }) satisfies typeof vitest.test;
// @ts-expect-error The option is misspelt.
vitest.test('a', { behavesAs: '3.7' }, () => undefined);

for (const { useEtcd, useCluster } of [jest, node, vitest]) {
  useEtcd({ behaveAs: '3.7' }).etcd.heal();
  useCluster({ size: 5, unhitFaults: 'ignore' }).cluster.heal();
}

// etcd3 refuses a readonly array.
declare const endpoint: Etcd | EtcdCluster | ClientLink | EtcdInThread | ThreadLink;
new Etcd3({ hosts: endpoint.clientUrls }).close();
