/** The built package under real Jest and Vitest, with fake timers and DOM environments. */

/** @module-tag ci-long */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { afterEach, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { installed, JEST, VITEST } from '../support/runners.ts';

const run = promisify(execFile);

let modules = '';
let project = '';

beforeAll(async () => {
  modules = await installed(
    JEST,
    'jest-environment-jsdom@30.5.2',
    'happy-dom@21.0.4',
    VITEST,
    'vite@8',
  );
}, 300_000);

beforeEach(async () => {
  project = await mkdtemp(join(tmpdir(), 'etcd-runners-'));
  await symlink(modules, join(project, 'node_modules'));
  await writeFile(join(project, 'seed.yaml'), 'seeded: "yes"\n');
});

afterEach(() => rm(project, { recursive: true }));

/** Uses every dependency of the package. `timers` is `jest` or `vi`. */
const SCENARIOS = `
  it('on disk', async () => {
    timers.useFakeTimers();
    const options = { dataDir: 'data', seed: 'seed.yaml', tls: true, auth: true, log: 'fatal' };
    const etcd = await api.startEtcd(options);
    const lock = await etcd.client.lock('lock');
    timers.advanceTimersByTime(3_600_000);
    const watcher = etcd.client.watch('a', { signal: new AbortController().signal });
    await watcher.ready();
    await etcd.client.put('a', new Uint8Array(2000).fill(98));
    expect((await watcher[Symbol.asyncIterator]().next()).value.value).toBe('b'.repeat(2000));
    expect(await etcd.history('a')).toHaveLength(1);
    expect(lock.signal.aborted).toBe(false);
    expect(await (await etcd.metricsRegistry()).metrics()).toContain('etcd_server_has_leader 1');
    let bytes = 0;
    for await (const chunk of etcd.client.maintenance.snapshot()) bytes += chunk.length;
    expect(bytes).toBeGreaterThan(2000);
    await (await etcd.fork()).close();
    await etcd.reset();
    expect(await etcd.dump()).toEqual({ seeded: 'yes' });
    await etcd.close();
  });
  it('in a cluster', async () => {
    timers.useFakeTimers();
    const cluster = await api.startCluster(3, { time: 'manual', skippedOutages: 'ignore' });
    await cluster.crash('m1');
    await cluster.leader();
    const lease = await (await cluster.link()).client.lease(60);
    await cluster.advance('65s');
    expect(lease.signal.aborted).toBe(true);
    await cluster.close();
  });
  it('in a thread', async () => {
    const etcd = await api.startEtcdInThread({ seed: { a: '1' } });
    expect(await etcd.client.get('a')).toBe('1');
    await etcd.close();
  });`;
const PASSED = { 'on disk': 'passed', 'in a cluster': 'passed', 'in a thread': 'passed' };
const TIMEOUT = '--testTimeout=60000';

const built = (file: string): string => JSON.stringify(resolve('dist', file));

/** The status of each test by name, or its failure. The runner must exit by itself. */
async function results(runner: string, ...flags: string[]): Promise<Record<string, string>> {
  const options = { cwd: project, timeout: 200_000 };
  const report = join(project, 'results.json');
  await rm(report, { force: true });
  await run(
    process.execPath,
    [join(modules, runner), TIMEOUT, '--outputFile=results.json', ...flags],
    options,
  ).catch((error) => {
    if (error.code !== 1 || !existsSync(report)) throw error;
  });
  const [{ assertionResults, message }] = JSON.parse(await readFile(report, 'utf8')).testResults;
  expect(assertionResults, message).not.toEqual([]);
  const tests: { title: string; status: string; failureMessages: string[] }[] = assertionResults;
  return Object.fromEntries(
    tests.map((test) => [test.title, test.failureMessages[0] ?? test.status]),
  );
}

async function jest(config: object, source: string): Promise<Record<string, string>> {
  const jest = { transform: {}, cacheDirectory: join(project, 'cache'), ...config };
  await writeFile(join(project, 'package.json'), JSON.stringify({ jest }));
  await writeFile(join(project, 'a.test.js'), source);
  return results('jest/bin/jest.js', '--json', '--runInBand');
}

it.each(['node', 'jsdom'])(
  "embedded members work in Jest's %s environment with fake timers enabled globally",
  async (name) => {
    const source = `const [api, timers] = [require(${built('index.js')}), jest];${SCENARIOS}`;
    const config = { testEnvironment: name, fakeTimers: { enableGlobally: true } };
    expect(await jest(config, source)).toEqual(PASSED);
  },
);

it.each(['happy-dom', 'jsdom'])(
  "embedded members work in Vitest's %s environment with fake timers",
  async (name) => {
    const source = `import { createRequire } from 'node:module';
    const [api, timers] = [createRequire(${built('.')})(${built('index.js')}), vi];${SCENARIOS}`;
    await writeFile(join(project, 'a.test.mjs'), source);
    const flags = ['--run', '--globals', '--no-cache', '--reporter=json', `--environment=${name}`];
    expect(await results('vitest/vitest.mjs', ...flags)).toEqual(PASSED);
  },
);

it('the Jest fixture supports skip, only and timeouts, and closes the store after a timeout', async () => {
  const source = `const { test } = require(${built('jest.cjs')});
    test('other', async () => {});
    test.skip('skipped', async () => {});
    test.only('hangs', { keepAlive: true }, () => new Promise(() => {}), 123);`;
  expect(await jest({}, source)).toEqual({
    other: 'pending',
    skipped: 'pending',
    hangs: expect.stringContaining('timeout of 123 ms'),
  });
});

it('clusterTest works in a Jest test that is an ES module', async () => {
  const source = `import { clusterTest } from ${built('jest.mjs')};
    import { ValueError } from ${built('index.mjs')};
    clusterTest('throws', async ({ cluster }) => expect(() => cluster.member('')).toThrow(ValueError));`;
  await writeFile(join(project, 'package.json'), '{"type":"module","jest":{"transform":{}}}');
  await writeFile(join(project, 'a.test.js'), source);
  vi.stubEnv('NODE_OPTIONS', '--experimental-vm-modules');
  onTestFinished(() => void vi.unstubAllEnvs());
  const flags = ['--json', '--runInBand', '--cacheDirectory=cache'];
  expect(await results('jest/bin/jest.js', ...flags)).toEqual({ throws: 'passed' });
});

it('the test kit works if Vitest inlines the package', async () => {
  const source = `import * as api from ${built('index.mjs')}; const timers = vi;${SCENARIOS}`;
  await writeFile(join(project, 'a.test.mjs'), source);
  const config = 'export default { test: { server: { deps: { inline: true } } } };';
  await writeFile(join(project, 'vitest.config.mjs'), config);
  const flags = ['--run', '--globals', '--no-cache', '--reporter=json'];
  expect(await results('vitest/vitest.mjs', ...flags)).toEqual(PASSED);
});
