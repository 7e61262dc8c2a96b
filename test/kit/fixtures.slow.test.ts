// One test file gives the same results under the real Jest, Vitest and node:test.
import { beforeAll, describe, expect, it } from 'vitest';
import { JEST, runnerProject, VITEST } from '../support/runners.ts';

const COMMON = `import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { afterEach, describe, it } from 'node:test';
import { Etcd3 } from 'etcd3';
import { clusterTest, test } from 'etcd-node/node-test';
const manual = { time: 'manual' };
const events = [];
let stop;

describe('hooks', () => {
  test.beforeEach(async ({ etcd }) => {
    if (etcd === undefined) return;
    const client = new Etcd3({ hosts: etcd.clientUrls });
    const lease = client.lease(600);
    await lease.put('service').value('up');
    stop = () => lease.revoke().finally(() => client.close());
    events.push('started');
  });
  test.afterEach(async ({ etcd }) => void (etcd && events.push(await etcd.client.get('a'))));
  it('ok: takes no fixtures', () => {});
  test('ok: has a service', { seed: { a: '1' }, dataDir: 'kept' }, () => void events.push('tested'));
  afterEach(stopService);
});
test('ok: follows the hooks', async ({ etcd }) => {
  assert.deepEqual(await etcd.dump(), {});
  assert.deepEqual(events.slice(0, 2), ['started', 'tested']);
  // Vitest runs the afterEach hooks of a suite in reverse order.
  assert.deepEqual(events.slice(2).sort(), ['1', 'stopped']);
});
describe('a failing set-up', () => {
  test.beforeEach(() => assert.fail('in beforeEach'));
  test('bad: set-up', ({ etcd }) => {});
});
describe('a failing teardown', () => {
  test.afterEach(() => assert.fail('in afterEach'));
  test('bad: teardown', { keepAlive: true }, ({ etcd }) => {});
});

let earlier;
clusterTest('ok: has options', { ...manual, size: 2, timeout: 60000 }, ({ cluster, client }) => {
  assert.deepEqual([cluster.names.length, typeof cluster.orderSeed], [2, 'number']);
  earlier = cluster;
  stop = () => client.put('a', '1');
});
it('ok: finds the last cluster closed', () => assert.rejects(earlier.leader(), /is closed/));
test('bad: misspelt', { behavesAs: '3.7' }, ({ etcd }) => {});
test('bad: unhit', manual, ({ etcd, client }) => {
  etcd.fail();
  stop = () => client.put('a', '1');
});
test('ok: is healed for its cleanup', async ({ etcd, client }) => {
  etcd.fail({ method: 'put', times: 2 });
  await assert.rejects(client.put('a', '1'));
  stop = () => client.put('a', '1');
});
clusterTest('bad: asserts', manual, async ({ cluster, client }) => {
  await cluster.crash((await cluster.leader()).name);
  await cluster.leader();
  await cluster.advance('5s');
  assert.equal(await client.get('missing'), 'there', 'the key is missing');
});
test('bad: hangs', manual, ({ etcd, client }) => {
  etcd.fail({ method: 'put' });
  stop = () => client.put('a', '1').then(() => events.push('healed'));
  return new Promise((resolve) => setTimeout(resolve, 4000));
}, 2000);
it('ok: has healed after the timeout', () => assert.ok(events.includes('healed')));
test.skip('skipped', manual, () => assert.fail());
test.todo('to do');
assert.throws(() => test('late options', () => {}, manual), /options/);

afterEach(stopService);
async function stopService() {
  const stopping = stop?.();
  stop = undefined;
  if (stopping !== undefined) await stopping.then(() => events.push('stopped'));
}
`;

const TABLES = `
test.each([['a', '1']])('ok: a row', { seed: { a: '1' } }, async (key, value, { client }) => {
  assert.equal(await client.get(key), value);
});
test.each([{ key: 'a' }])('bad: a row', async ({ key }, { client }) => assert.ok(await client.get(key)));
test.each([1])('ok: a row alone', (n) => assert.equal(n, 1));
test.each\`
  key
  \${'a'}\`('ok: a template', ({ key }, { client }) => client.put(key, ''));
describe('concurrent tests', () => {
  let arrive;
  const other = new Promise((resolve) => { arrive = resolve; });
  test.concurrent('ok: waits', { seed: { a: '1' } }, async ({ client }) => {
    assert.deepEqual([await other, await client.get('a')], ['2', '1']);
  });
  test.concurrent.each(['a'])('ok: arrives', { seed: { a: '2' } }, async (key, { client }) => {
    arrive(await client.get(key));
  });
});`;

const DIRECTORY = `
test('ok: removes its directory', { dataDir: 'data' }, async ({ client }) => {
  await client.put('a', '1');
  stop = () => rmSync('data', { recursive: true });
});
`;

const FOR_NODE = `${DIRECTORY}
test('ok: has a context', { plan: 1 }, async ({ client }, t) => {
  t.after(() => client.put('a', '1'));
  await t.test('ok: a subtest', () => client.get('a'));
});
test('bad: plan', { plan: 1 }, () => {});
test('bad: after', { keepAlive: true }, (_, t) => t.after(() => assert.fail()));
test('bad: done', (_, t, done) => {});`;

const FOR_JEST = `${DIRECTORY}${TABLES}
test.failing('ok: must fail', () => assert.fail());
test.failing('bad: must fail', () => {});
test('bad: done', (_, done) => {});`;

const FOR_VITEST = `${TABLES}
describe('defaults', () => {
  const extended = test.extend({ own: 1 });
  extended.override({ etcdOptions: { seed: { a: '1' }, orderSeed: 1 } });
  extended.runIf(true).for([2])('ok: adds to them', { ...manual, orderSeed: 2 }, async (n, { etcd, own }) => {
    assert.deepEqual([await etcd.dump(), etcd.orderSeed, own], [{ a: '1' }, n, 1]);
  });
});
test.describe('suite options', { ...manual, orderSeed: 1 }, () => {
  test('ok: has those of its suite', ({ etcd }) => assert.equal(etcd.orderSeed, 1));
  test.describe.each([2])('nested', { orderSeed: 2 }, (n) => {
    test('ok: merges all', { seed: { a: '1' } }, async ({ etcd }) => {
      assert.deepEqual([await etcd.dump(), etcd.orderSeed], [{ a: '1' }, n]);
    });
  });
});
test.describe('misspelt', { behavesAs: '3.7' }, () => test('bad: its suite', ({ etcd }) => {}));`;

const TIMEOUT_MS = 400_000;
const CASES = [
  { runner: 'node-test', own: FOR_NODE, tags: [] },
  { runner: JEST, own: FOR_JEST, tags: [] },
  { runner: VITEST, own: FOR_VITEST, tags: [] },
  { runner: 'vitest@4.1.12', own: FOR_VITEST, tags: ['ci-long'] },
];

async function resultOf(runner: string, source: string) {
  await using project = await runnerProject(runner, { 'a.test.js': source });
  return await project.run();
}

for (const { runner, own, tags } of CASES) {
  describe(runner, { tags }, () => {
    const source = COMMON + own;
    let result: Awaited<ReturnType<typeof resultOf>>;
    beforeAll(async () => {
      result = await resultOf(runner, source);
    }, TIMEOUT_MS);

    it('a sample suite that uses the fixtures passes its valid tests and fails its deliberately broken ones', () => {
      expect(result.failed.sort(), result.output).toEqual(source.match(/bad: [^']+/g)?.sort());
      expect(result.passed.sort()).toEqual(source.match(/ok: [^']+/g)?.sort());
    });

    it.each(['misspelt', 'unhit', 'hangs'])(
      'the failure output gives the source line of the broken sample test "%s"',
      (name) => {
        const line = source.split('\n').findIndex((text) => text.includes(`bad: ${name}`)) + 1;
        expect(result.output).toContain(`a.test.js:${line}:`);
        expect(result.output).not.toContain('test at node_modules');
      },
    );

    it('the etcd fixture logs no slow-disk warning when time advances', () => {
      expect(result.output).not.toContain('slow disk');
    });

    it("the failure output shows the failed assertion right after the test's call log", () => {
      expect(result.output).toMatch(
        /range "missing": OK.*\nThe test "bad: asserts" failed: the key is missing/,
      );
    });
  });
}

it.each(['2.1.9', '3.2.4'])(
  'the test() wrapper rejects etcd options after the test name on Vitest %s, and accepts etcdOptions',
  {
    tags: 'ci-long',
    timeout: TIMEOUT_MS,
  },
  async (version) => {
    const { passed, output } = await resultOf(
      `vitest@${version}`,
      `import assert from 'node:assert/strict';
    import { test } from 'etcd-node/vitest';
    const etcdOptions = { seed: { a: '1' } };
    assert.throws(() => test('a', etcdOptions, () => {}), /pass seed in .*etcdOptions/);
    test.extend({ etcdOptions })('b', { retry: 0 }, async ({ client }) => assert.ok(await client.get('a')));
    test.each(['c'])('%s', (key, { client }) => client.put(key, '1'));`,
    );
    expect(passed, output).toEqual(['b', 'c']);
  },
);

it('etcd-node/vitest names the version that it needs under Vitest 1', {
  tags: 'ci-long',
  timeout: TIMEOUT_MS,
}, async () => {
  const source = "import { test } from 'etcd-node/vitest'; test('a', () => {});";
  expect((await resultOf('vitest@1.6.1', source)).output).toContain('needs Vitest 2 or later');
});
