// A suite with `useEtcd` and `useCluster` keeps its own hooks under the real Jest, Vitest and node:test.
import { beforeAll, describe, expect, it } from 'vitest';
import { JEST, runnerProject, VITEST } from '../support/runners.ts';

const COMMON = `import assert from 'node:assert/strict';
import { afterEach, before, beforeEach, describe, it } from 'node:test';
import { useCluster, useEtcd } from 'etcd-node/node-test';
const stores = [];
let stops = 0;

describe('a service', () => {
  const kit = useEtcd({ seed: { mode: 'fast' }, keepAlive: true });
  assert.throws(() => kit.etcd, /has no etcd now/);
  let service;
  beforeEach(() => {
    const { etcd, client } = kit;
    stores.push(etcd);
    service = { isBatching: false, save(key) { return this.isBatching || client.put(key, '1'); } };
  });
  afterEach(async () => {
    await kit.client.delete('service');
    stops++;
  });
  const saves = async () => {
    assert.deepEqual(await kit.etcd.dump(), { mode: 'fast' });
    await service.save('a');
    assert.equal(await kit.client.get('a'), '1', 'the write is lost');
  };
  it('ok: saves', saves);
  describe('with batching, which loses every write', () => {
    before(() => assert.throws(() => kit.client, /has no etcd now/));
    beforeEach(() => void (service.isBatching = true));
    it('bad: saves', saves);
  });
  it('bad: unhit', () => void kit.etcd.fail({ method: 'txn' }));
  within(100, 'bad: hangs', () => new Promise((resolve) => setTimeout(resolve, 2000)));
  it('ok: saves again', saves);
});
it('ok: has run every teardown, and closed every store', async () => {
  assert.deepEqual([new Set(stores).size, stops], [5, 5]);
  for (const store of stores) await assert.rejects(store.dump(), /is closed/);
});
describe('a cluster', () => {
  const kit = useCluster({ size: 2, time: 'manual', unhitFaults: 'ignore' });
  it('ok: has options', async () => {
    await kit.client.put('a', '1');
    assert.deepEqual([kit.cluster.names.length, await kit.cluster.dump()], [2, { a: '1' }]);
    kit.cluster.fail();
  });
});
describe('a cleanup', () => {
  const kit = useEtcd();
  let link;
  let cleanups = 0;
  describe('in a nested hook', () => {
    beforeEach(async () => {
      link = await kit.etcd.link();
      await link.client.get('state');
    });
    afterEach(async () => {
      await link.client.put('state', 'stopped');
      cleanups++;
    });
    it('bad: fault for the cleanup', () => void kit.etcd.fail({ method: 'put' }));
    it('bad: delay for the cleanup', () => void link.delay('1h'));
    it('ok: leaves a black hole', async () => {
      link.blackHole();
      await assert.rejects(link.client.get('state', { timeoutMs: 500 }));
    });
    within(500, 'bad: hangs in a black hole', () => {
      link.blackHole();
      return link.client.get('state').then(() => new Promise(() => {}));
    });
  });
  describe('afterwards', () => {
    it('ok: has met no fault', () => assert.equal(cleanups, 4));
  });
});
describe('a restart', () => {
  const kit = useEtcd({ downtime: '1h' });
  within(1000, 'bad: times out', () => kit.etcd.restart());
});
describe('failing hooks', () => {
  useEtcd({ keepAlive: true });
  describe('before', () => {
    beforeEach(() => assert.fail('in beforeEach'));
    it('bad: set-up', () => {});
  });
  describe('after', () => {
    afterEach(() => assert.fail('in afterEach'));
    it('bad: teardown', () => {});
  });
  it('ok: follows them', () => {});
});
describe('a misspelt option', () => {
  useEtcd({ behavesAs: '3.7' });
  it('bad: misspelt', () => {});
});
describe('a hook that precedes the call', () => {
  beforeEach(() => void kit.etcd);
  const kit = useEtcd();
  it('bad: early', () => {});
  it('bad: early again', () => {});
});
`;

const FOR_NODE = `
function within(timeout, name, body) { it(name, { timeout }, body); }
describe('concurrent tests', { concurrency: true }, () => {
  const kit = useEtcd();
  it('bad: concurrent too', () => kit.client.put('a', '1'));
  it('bad: concurrent', () => kit.client.put('a', '1'));
});
describe('contexts', () => {
  const kit = useEtcd({ keepAlive: true });
  it('skips itself', (t) => t.skip());
  it('ok: shares its etcd', async (t) => {
    t.after(() => kit.client.get('a'));
    await t.test('ok: a subtest', () => kit.client.put('a', '1'));
    assert.equal(await kit.client.get('a'), '1');
  });
});`;

const FOR_OTHERS = `
function within(timeout, name, body) { it(name, body, timeout); }
describe('concurrent tests', () => {
  const kit = useEtcd();
  it('ok: first', () => kit.client.put('a', '1'));
  it.concurrent('bad: concurrent', async () => kit.client.put('a', '1'));
});`;

const CASES = [
  { runner: 'node-test', own: FOR_NODE, tags: [] },
  { runner: JEST, own: FOR_OTHERS, tags: [] },
  { runner: VITEST, own: FOR_OTHERS, tags: [] },
  { runner: 'jest@29.7.0', own: FOR_OTHERS, tags: ['ci-long'] },
  { runner: 'vitest@2.1.9', own: FOR_OTHERS, tags: ['ci-long'] },
  { runner: 'vitest@3.2.4', own: FOR_OTHERS, tags: ['ci-long'] },
  { runner: 'vitest@4.1.12', own: FOR_OTHERS, tags: ['ci-long'] },
];

for (const { runner, own, tags } of CASES) {
  describe(`useEtcd under ${runner}`, { tags }, () => {
    const source = COMMON + own;
    let result: { output: string; passed: string[]; failed: string[] };
    beforeAll(async () => {
      await using project = await runnerProject(runner, { 'a.test.js': source });
      result = await project.run();
    }, 400_000);

    it('passes the valid tests of a sample suite, and fails the broken ones', () => {
      expect(result.failed.sort(), result.output).toEqual(source.match(/bad: [^']+/g)?.sort());
      expect(result.passed.sort()).toEqual(source.match(/ok: [^']+/g)?.sort());
    });

    it('prints the calls of each failed test once, and those of no other', () => {
      const reported = result.output.match(/(?<=^The test ")(?!bad: early|bad: concurrent)[^"]+/gm);
      expect(reported).toEqual(
        [
          'saves',
          'unhit',
          'hangs',
          'fault for the cleanup',
          'delay for the cleanup',
          'hangs in a black hole',
          'times out',
          'set-up',
          'teardown',
        ].map((name) => `bad: ${name}`),
      );
      expect(result.output).toMatch(
        /range "a": OK.*\n(.*\n)?The test "bad: saves" failed: the write is lost/,
      );
    });

    it('names the cause of a refusal', () => {
      expect(result.output).toContain('behavesAs');
      expect(result.output).toMatch(
        /ended during a restart.*\n(.*\n){0,3}The test "bad: times out"/,
      );
      expect(result.output).not.toContain('needs Vitest');
      expect(result.output).toContain('beforeEach hooks that follow the call');
    });
  });
}
