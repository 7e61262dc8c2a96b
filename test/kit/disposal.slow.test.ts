// A test that fails inside an `await using` of an etcd, whose disposal then rejects with a verdict.
import { expect, it } from 'vitest';
import { startEtcd } from '../../src/index.ts';
import { RUNNERS, runnerProject } from '../support/runners.ts';

// A runner quotes the source, so the messages must not be in it literally.
const SUITE = `import { it } from 'node:test';
import { startCluster, startEtcd, startEtcdInThread } from 'etcd-node';
const fails = (name, start) => it(name, async () => {
  await using etcd = await start();
  await etcd.fail({ key: name });
  throw new Error(name + ' is wrong');
});
fails('member', startEtcd);
fails('cluster', () => startCluster(1));
fails('thread', startEtcdInThread);`;

for (const name of ['member', 'cluster', 'thread']) {
  // The first verdict changes the whole process, so only one kind is in each run.
  const source = SUITE.replace(RegExp(`^fails\\('(?!${name}).*`, 'gm'), '');
  it.each(RUNNERS)(`%s shows both errors of a ${name}`, async (runner) => {
    await using project = await runnerProject(runner, { 'a.test.js': source });
    const { code, failed, output } = await project.run();
    expect([code, failed], output).toEqual([1, [name]]);
    expect(output).toContain(`fail({"key":"${name}"}) was never hit`);
    expect(output).toContain(`${name} is wrong`);
  });
}

it('another SuppressedError has no cause until it is given one', async () => {
  const etcd = await startEtcd();
  etcd.fail();
  await expect(etcd[Symbol.asyncDispose]()).rejects.toThrow('never hit');
  const other = new SuppressedError(new Error('a'), new Error('b'));
  expect(other.cause).toBeUndefined();
  other.cause = 'c';
  expect(other.cause).toBe('c');
});
