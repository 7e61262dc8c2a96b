// Runs Kubernetes on this server, if its binaries are installed, with normal use and with faults.
// Two apiservers share the etcd, since each must see the other's writes at once. Running with
// ETCD_NODE_CMD set to Go's etcd validates the tests themselves.

import { execFile } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { nodeCommand } from '../compat/binaries.ts';
import { Apiserver, hasKubernetes, type Resource, type Watch } from '../support/apiserver.ts';
import { gatewayPut } from '../support/post.ts';
import { MEMBER_FLAGS, Server } from '../support/server.ts';
import { until } from '../support/until.ts';

const TEST_MS_MAX = 120_000;
const WRITERS = 8;
const ROUNDS = 12;
const OBJECTS = 3000;
const PAGE = 500;
const KILLS = 3;
const EVENT_SECONDS = 5;
const COMPACTION_SECONDS = 6;
/** After its last sign of life an apiserver is an endpoint for 15 seconds more. */
const ENDPOINT_MS_MAX = 40_000;
const ENDPOINTS = '/api/v1/namespaces/default/endpoints/kubernetes';
const ADDRESSES = ['192.0.2.1', '192.0.2.2'] as const;

const run = (tool: string, ...args: readonly string[]) =>
  promisify(execFile)(process.execPath, [`dist/${tool}.js`, ...args]);
const names = (list: Resource) => (list.items ?? []).map(({ metadata }) => metadata.name);
const revisionOf = ({ metadata }: Resource) => Number(metadata.resourceVersion);
const mapsOf = (namespace: string) => `/api/v1/namespaces/${namespace}/configmaps`;
const configMap = (name: string, value: string, resourceVersion?: string) => ({
  ...{ apiVersion: 'v1', kind: 'ConfigMap', data: { value } },
  metadata: { name, resourceVersion },
});

describe.runIf(hasKubernetes)('Kubernetes', { timeout: TEST_MS_MAX }, () => {
  let dir: string;
  let etcd: Server;
  let first: Apiserver;
  let second: Apiserver;
  let watches: Watch[] = [];

  const start = (address: string, ...flags: readonly string[]) =>
    Apiserver.start({
      ...{ dir, address, etcd: `http://${etcd.endpoint}` },
      flags: [
        `--event-ttl=${EVENT_SECONDS}s`,
        '--lease-reuse-duration-seconds=1',
        `--etcd-compaction-interval=${COMPACTION_SECONDS}s`,
        ...flags,
      ],
    });

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'etcd-kubernetes-'));
    const flags = ['--watch-progress-notify-interval=5s'];
    etcd = await Server.start({ label: 'etcd', command: nodeCommand(), flags });
    first = await start(ADDRESSES[0]);
    second = await start(ADDRESSES[1]);
  }, TEST_MS_MAX);

  afterEach(() => {
    for (const watch of watches) watch.close();
    watches = [];
    const errors = [first, second].flatMap((apiserver) => apiserver.takeErrors());
    expect(errors, 'in the logs of the apiservers').toEqual([]);
  });

  afterAll(async () => {
    await second?.close();
    await first?.close();
    await etcd?.close();
    await rm(dir, { recursive: true, force: true });
  }, TEST_MS_MAX);

  async function createNamespace(name: string): Promise<string> {
    await first.ok('POST', '/api/v1/namespaces', { metadata: { name } });
    return mapsOf(name);
  }

  async function watch(at: Apiserver, path: string, from: string): Promise<Watch> {
    const opened = await at.watch(path, from);
    watches.push(opened);
    return opened;
  }

  it('kubectl and the controllers create and delete built-in and custom resources', async () => {
    const controllers = await first.startControllers();
    onTestFinished(() => controllers.close());
    const kubectl = (...args: readonly string[]) => first.kubectl(...args);
    await kubectl('create', 'namespace', 'shop');
    const inShop = (...args: readonly string[]) => kubectl('--namespace=shop', ...args);

    await inShop('create', 'configmap', 'prices', '--from-literal=apple=1');
    await inShop('patch', 'configmap', 'prices', '--patch={"data":{"pear":"2"}}');
    expect(await inShop('get', 'configmap', 'prices', '-o=jsonpath={.data}')).toBe(
      '{"apple":"1","pear":"2"}',
    );
    await inShop('delete', 'configmap', 'prices');
    await expect(inShop('get', 'configmap', 'prices')).rejects.toThrow('not found');

    await first.ok('POST', '/apis/apiextensions.k8s.io/v1/customresourcedefinitions', FRUITS);
    await kubectl('wait', '--for=condition=Established', 'crd/fruits.shop.example');
    const fruits = '/apis/shop.example/v1/namespaces/shop/fruits';
    for (const name of ['apple', 'pear']) {
      const fruit = { apiVersion: 'shop.example/v1', kind: 'Fruit', metadata: { name } };
      await first.ok('POST', fruits, { ...fruit, spec: { price: 1 } });
    }
    expect(await inShop('get', 'fruits', '-o=name')).toBe(
      'fruit.shop.example/apple\nfruit.shop.example/pear\n',
    );

    await inShop('create', 'deployment', 'till', '--image=till', '--replicas=3');
    const pods = () => first.ok('GET', '/api/v1/namespaces/shop/pods');
    await until('pods', async () => names(await pods()).length === 3, 60_000);
    await kubectl('delete', 'namespace', 'shop', '--timeout=60s');
    expect(names(await pods())).toEqual([]);
    expect(names(await first.ok('GET', fruits))).toEqual([]);
  });

  it('accepts the StatefulSet example, and the pods that the controller makes of it', async () => {
    const controllers = await first.startControllers();
    onTestFinished(() => controllers.close());
    await createNamespace('store');
    const kubectl = (...args: readonly string[]) => first.kubectl('--namespace=store', ...args);
    await kubectl('apply', '--validate=strict', '--filename=examples/statefulset/etcd.yaml');
    // Without a kubelet no pod becomes ready, so this also shows that they start in parallel.
    await expect
      .poll(() => kubectl('get', 'pods', '-o=name'), { timeout: 90_000, interval: 500 })
      .toBe('pod/etcd-0\npod/etcd-1\npod/etcd-2\n');
  });

  it("each apiserver reports every change in order, and lists the other's writes", async () => {
    const path = await createNamespace('changes');
    const { resourceVersion } = (await first.ok('GET', path)).metadata;
    const seen = [
      await watch(first, path, resourceVersion),
      await watch(second, path, resourceVersion),
    ];

    const stories = Array.from({ length: WRITERS }, async (_, writer) => {
      const name = `writer-${writer}`;
      const [here, there] = writer % 2 === 0 ? [first, second] : [second, first];
      const story: string[] = [];
      for (let round = 0; round < ROUNDS; round++) {
        const made = await here.ok('POST', path, configMap(name, 'new'));
        const { resourceVersion: old } = made.metadata;
        const kept = await there.ok('PUT', `${path}/${name}`, configMap(name, 'kept', old));
        const late = await here.call('PUT', `${path}/${name}`, configMap(name, 'late', old));
        expect(late.status).toBe(409);
        const { items = [] } = await here.ok('GET', path);
        expect(items.map(revisionOf)).toContain(revisionOf(kept));
        await here.ok('DELETE', `${path}/${name}`);
        expect(names(await there.ok('GET', path))).not.toContain(name);
        story.push(`ADDED ${revisionOf(made)}`, `MODIFIED ${revisionOf(kept)}`, 'DELETED');
      }
      return story;
    });
    const told = await Promise.all(stories);

    const all = 3 * WRITERS * ROUNDS;
    for (const { changes } of seen) {
      await until('all changes', () => changes.length >= all);
      const revisions = changes.map(({ object }) => revisionOf(object));
      expect(revisions).toEqual([...new Set(revisions)].sort((a, b) => a - b));
      const byWriter = told.map((_, writer) =>
        changes
          .filter(({ object }) => object.metadata.name === `writer-${writer}`)
          .map(({ type, object }) => (type === 'DELETED' ? type : `${type} ${revisionOf(object)}`)),
      );
      expect(byWriter).toEqual(told);
    }
    expect(seen[0]?.changes).toEqual(seen[1]?.changes);
    const reads = 'apiserver_watch_cache_consistent_read_total';
    for (const apiserver of [first, second]) {
      expect(await apiserver.metric(reads, 'fallback="false"')).toBeGreaterThan(WRITERS * ROUNDS);
      expect(await apiserver.metric(reads, 'fallback="true"')).toBe(0);
      expect(await apiserver.metric('etcd_request_errors_total')).toBe(0);
    }
  });

  it('a paginated list stays at one revision until that is compacted', async () => {
    const path = await createNamespace('pages');
    const uncached = await start('192.0.2.3', '--watch-cache=false');
    onTestFinished(() => uncached.close());
    const all = Array.from({ length: OBJECTS }, (_, i) => `n${String(i).padStart(5, '0')}`);
    await Promise.all(all.map((name) => first.ok('POST', path, configMap(name, 'old'))));
    const begun = await Promise.all(
      [first, second, uncached].map(async (reader) => {
        return { reader, pages: [await reader.ok('GET', `${path}?limit=${PAGE}`)] };
      }),
    );
    const revision = Math.min(...begun.flatMap(({ pages }) => pages.map(revisionOf)));
    const [changed = '', deleted] = all.slice(-2);
    await first.ok('PUT', `${path}/${changed}`, configMap(changed, 'new'));
    await first.ok('DELETE', `${path}/${deleted}`);
    await first.ok('POST', path, configMap('n99999', 'new'));

    for (const { reader, pages } of begun) {
      for (let next = pages[0]?.metadata.continue; next; next = pages.at(-1)?.metadata.continue) {
        pages.push(await reader.ok('GET', `${path}?limit=${PAGE}&continue=${next}`));
      }
      expect(pages.flatMap(names)).toEqual(all);
      expect(pages.at(-1)?.items?.at(-2)?.data).toEqual({ value: 'old' });
      expect(new Set(pages.map(revisionOf)).size).toBe(1);
      const left = pages.map(({ metadata }) => metadata.remainingItemCount ?? 0);
      expect(left).toEqual(pages.map((_, i) => pages.slice(i + 1).flatMap(names).length));
      expect(names(await reader.ok('GET', path)).slice(-2)).toEqual([changed, 'n99999']);
    }

    const { metadata } = await uncached.ok('GET', `${path}?limit=${PAGE}`);
    const next = `${path}?limit=${PAGE}&continue=${metadata.continue}`;
    const nextIsGone = async () => {
      const answer = await uncached.call('GET', next);
      return answer.status === 200 ? null : answer;
    };
    const gone = await until('a compaction', nextIsGone, 4 * COMPACTION_SECONDS * 1000);
    expect(gone).toMatchObject({ status: 410, body: { reason: 'Expired' } });
    // From before the changes: a watch of what follows the compacted revision would be in time.
    const late = await watch(uncached, path, String(revision));
    await until('the end of a watch', () => late.isOver());
    expect(late.changes).toMatchObject([{ type: 'ERROR', object: { code: 410 } }]);
    expect(uncached.takeErrors()).toEqual([]);
  });

  it('an event expires with its lease', async () => {
    await createNamespace('events');
    const path = '/api/v1/namespaces/events/events';
    const { resourceVersion } = (await first.ok('GET', path)).metadata;
    const { changes } = await watch(second, path, resourceVersion);
    const involvedObject = { kind: 'Namespace', name: 'events', namespace: 'events' };
    const createdAt = performance.now();
    await first.ok('POST', path, { metadata: { name: 'party' }, involvedObject });
    await until('the end', () => changes.length === 2, 4 * EVENT_SECONDS * 1000);
    expect(performance.now() - createdAt).toBeGreaterThan(EVENT_SECONDS * 1000);
    expect(changes.map(({ type }) => type)).toEqual(['ADDED', 'DELETED']);
    expect(names(await first.ok('GET', path))).toEqual([]);
  });

  it('a killed apiserver is removed from the endpoints until it restarts', async () => {
    const path = await createNamespace('endpoints');
    const endpoints = async () => {
      const { subsets } = await first.ok('GET', ENDPOINTS);
      return String(subsets?.flatMap(({ addresses }) => addresses.map(({ ip }) => ip)));
    };
    const expectEndpoints = async (expected: readonly string[]) => {
      const areThere = async () => (await endpoints()) === String(expected);
      await until(`endpoints ${expected}`, areThere, ENDPOINT_MS_MAX);
    };
    await first.ok('POST', path, configMap('kept', 'by etcd'));
    await expectEndpoints(ADDRESSES);
    await second.stop('SIGKILL');
    await expectEndpoints([ADDRESSES[0]]);
    second = await start(ADDRESSES[1]);
    await expectEndpoints(ADDRESSES);
    expect((await second.ok('GET', `${path}/kept`)).data).toEqual({ value: 'by etcd' });
  });

  it('apiservers survive a kill of etcd, and miss no change', async () => {
    const path = await createNamespace('killed');
    const { resourceVersion } = (await first.ok('GET', path)).metadata;
    const seen = [
      await watch(first, path, resourceVersion),
      await watch(second, path, resourceVersion),
    ];
    const made: string[] = [];
    let isOver = false;
    const writers = [first, second].map(async (apiserver, writer) => {
      for (let i = 0; !isOver; i++) {
        const name = `writer-${writer}-${i}`;
        // A request that the kill interrupted has an unknown outcome.
        const { status } = await apiserver.call('POST', path, configMap(name, 'new'));
        if (status === 201) made.push(name);
      }
    });
    const moreAreMade = async () => {
      const enough = made.length + 100;
      await until('writes', () => made.length >= enough, 30_000);
    };
    for (let kill = 0; kill < KILLS; kill++) {
      await moreAreMade();
      await etcd.kill();
      await etcd.start();
    }
    await moreAreMade();
    isOver = true;
    await Promise.all(writers);

    for (const [i, apiserver] of [first, second].entries()) {
      const found = names(await apiserver.ok('GET', path));
      expect(found).toEqual(expect.arrayContaining(made));
      const { changes = [] } = seen[i] ?? {};
      await until('all changes', () => changes.length >= found.length);
      expect(changes.map(({ object }) => object.metadata.name).sort()).toEqual(found);
      const others = apiserver.takeErrors().filter((line) => !line.includes('code = Unavailable'));
      expect(others).toEqual([]);
    }
  });

  it("an apiserver's cache follows a restore without options", async () => {
    const path = await createNamespace('restored');
    const cached = async () => names(await first.ok('GET', `${path}?resourceVersion=0`));
    const backup = join(dir, 'backup.db');
    await first.ok('POST', path, configMap('before', 'new'));
    await run('etcdctl', `--endpoints=${etcd.url}`, 'snapshot', 'save', backup);
    for (let i = 0; i < 300; i++) await gatewayPut(etcd, 'busy');
    await first.ok('POST', path, configMap('lost', 'new'));
    await expect.poll(cached).toEqual(['before', 'lost']);

    await etcd.kill();
    await etcd.wipe();
    const target = [`--data-dir=${etcd.dataDir}`, ...MEMBER_FLAGS];
    await run('etcdutl', 'snapshot', 'restore', backup, ...target);
    await etcd.start();
    await expect.poll(cached, { timeout: 60_000 }).toEqual(['before']);
    for (const apiserver of [first, second]) apiserver.takeErrors();
  });
});

const FRUITS = {
  apiVersion: 'apiextensions.k8s.io/v1',
  kind: 'CustomResourceDefinition',
  metadata: { name: 'fruits.shop.example' },
  spec: {
    group: 'shop.example',
    scope: 'Namespaced',
    names: { plural: 'fruits', singular: 'fruit', kind: 'Fruit' },
    versions: [
      {
        ...{ name: 'v1', served: true, storage: true },
        schema: {
          openAPIV3Schema: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true },
        },
      },
    ],
  },
};
