// The kit finds the end of a test's body in the private state of each runner. These suites change
// that state, as a new version of the runner might.
import { expect, it } from 'vitest';
import { JEST, runnerProject, VITEST } from '../support/runners.ts';

/** Only the cleanup hits the fault, so without the kit's check these tests would pass. */
const COMMON = `import { afterEach, before, beforeEach, describe, it } from 'node:test';
import { test, useEtcd } from 'etcd-node/node-test';
const hang = () => new Promise((resolve) => setTimeout(resolve, 2000));
function changed(name, change) {
  describe(name, () => {
    const kit = change(useEtcd);
    describe('with a cleanup', () => {
      afterEach(() => kit.client.put('a', '1').catch(() => {}));
      it(name, () => void kit.etcd.fail({ method: 'put', code: 'INTERNAL' }));
    });
  });
}
describe('an unchanged runner', () => {
  const kit = useEtcd();
  it('ok: has no hook of its own', () => {});
  it.skip('skip: declared', () => kit.etcd.fail());
  within(100, 'bad: times out', hang);
  describe('a set-up', () => {
    beforeEach(() => Promise.reject(new Error('on purpose')));
    it('bad: set-up', () => {});
  });
});
`;

const FOR_NODE = `
function within(timeout, name, body) { it(name, { timeout }, body); }
describe('a late skip', () => {
  useEtcd();
  it('skip: in the body', (t) => t.skip());
  describe('in a hook', () => {
    beforeEach((t) => t.skip());
    it('skip: in the set-up', () => {});
  });
});
changed('unsupported: no outcome', (use) => {
  beforeEach((t) => void Object.defineProperty(t, 'passed', {}));
  return use();
});`;

const FOR_JEST = `
function within(timeout, name, body) { it(name, body, timeout); }
const symbols = Object.getOwnPropertySymbols(globalThis);
const state = globalThis[symbols.find(({ description }) => description === 'JEST_STATE_SYMBOL')];
changed('unsupported: inserted hooks are ignored', (use) => {
  const [kit, block] = [use(), state.currentDescribeBlock];
  before(() => [block, ...block.children].forEach(({ hooks }) => hooks.shift()));
  return kit;
});
changed('unsupported: no list of blocks', (use) => {
  const block = state.currentDescribeBlock;
  const { children } = block;
  delete block.children;
  const kit = use();
  block.children = children;
  return kit;
});`;

const FOR_VITEST = `
function within(timeout, name, body) { it(name, body, timeout); }
const copyResult = ({ task }) => void (task.result = { ...task.result });
describe('a late skip', () => {
  useEtcd();
  it('skip: in the body', ({ skip }) => skip());
  test('skip: with a fixture', ({ etcd, skip }) => skip());
});
describe('a fixture that only the cleanup uses', () => {
  afterEach(({ client }) => client?.get('a'));
  test('ok: needs no etcd', () => {});
});
describe('a second attempt', () => {
  useEtcd();
  let attempts = 0;
  test('ok: is retried', { retry: 1 }, ({ etcd }) => attempts++ || Promise.reject(new Error()));
  test('ok: is repeated', { repeats: 1 }, ({ etcd }) => {});
});
changed('unsupported: a new result', (use) => {
  const kit = use();
  beforeEach(copyResult);
  return kit;
});
test('unsupported: a new result beside a fixture', ({ etcd, task }) => copyResult({ task }));`;

for (const { runner, own, tags } of [
  { runner: 'node-test', own: FOR_NODE, tags: [] },
  { runner: JEST, own: FOR_JEST, tags: [] },
  { runner: VITEST, own: FOR_VITEST, tags: [] },
  { runner: 'jest@29.7.0', own: FOR_JEST, tags: ['ci-long'] },
  { runner: 'vitest@2.1.9', own: FOR_VITEST, tags: ['ci-long'] },
]) {
  it(`only a changed ${runner} is not supported`, { tags }, async () => {
    const source = COMMON + own;
    await using project = await runnerProject(runner, { 'a.test.js': source });
    const { output, passed, skipped, failed, messages } = await project.run();
    const titles = (kind: string) => source.match(RegExp(`(?<=')(${kind}): [^']+`, 'g'));
    expect([passed, skipped, failed], output).toEqual(
      ['ok', 'skip', 'bad|unsupported'].map(titles),
    );
    const refused = failed.filter((title) => messages[title]?.includes('is not supported'));
    expect(refused, output).toEqual(titles('unsupported'));
    expect(skipped.map((title) => messages[title]).join('')).toBe('');
  });
}
