// Projects of other people: the packed package is installed, six stories are compiled by a strict
// compiler that also checks our declarations, and run in Vitest, Jest, node:test and a program.
// Expects a fresh build, and npm's registry.
import { execFile } from 'node:child_process';
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { stories } from './projects/stories.ts';

const run = promisify(execFile);
const INSTALL_MS_MAX = 600_000;
const RUN_MS_MAX = 120_000;
const TOOLS = ['typescript@5.9.3', '@types/node@26.6.13', 'vitest@5.1.2', 'jest@30.5.2'];
const STRICT = ['--strict', '--exactOptionalPropertyTypes', '--skipLibCheck', 'false'];

const names = stories.map(({ name }) => name);
let folder = '';

const project = (kind: string, ...path: string[]) => join(folder, kind, ...path);

async function compiled(kind: 'module' | 'commonjs'): Promise<void> {
  await mkdir(project(kind));
  await writeFile(project(kind, 'package.json'), JSON.stringify({ type: kind, private: true }));
  const source = await readFile(new URL('projects/stories.ts', import.meta.url), 'utf8');
  const own = source.replace("'../../../src/index.ts'", "'etcd-node'");
  await writeFile(project(kind, 'stories.ts'), own);
  await writeFile(
    project(kind, 'main.ts'),
    `import { startEtcd } from 'etcd-node';
    import { stories } from './stories.js';
    async function main(): Promise<void> {
      for (const { name, options, run } of stories) {
        const etcd = await startEtcd(options);
        await run({ etcd, client: etcd.client });
        await etcd.close();
        console.log(name);
      }
    }
    void main();`,
  );
  const tsc = join(folder, 'node_modules/typescript/bin/tsc');
  const target = ['--module', 'node16', '--target', 'es2022', '--types', 'node'];
  const words = [tsc, ...STRICT, ...target, 'main.ts'];
  await run(process.execPath, words, { cwd: project(kind) }).catch(({ stdout }) => {
    throw new Error(`it does not compile: ${stdout}`);
  });
}

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'etcd-projects-'));
  // The build is there already; packing must not make it anew under the other tests.
  const pack = ['pack', '--ignore-scripts', '--silent', '--pack-destination', folder];
  const filename = (await run('npm', pack)).stdout.trim();
  await writeFile(join(folder, 'package.json'), '{"private":true}');
  const install = ['install', '--prefer-offline', '--no-audit', '--no-fund', '--no-save'];
  await run('npm', [...install, `./${filename}`, ...TOOLS], { cwd: folder });
  await Promise.all([compiled('module'), compiled('commonjs')]);
}, INSTALL_MS_MAX);

afterAll(() => rm(folder, { recursive: true, force: true }));

it.each(['module', 'commonjs'])(
  'the sample tests pass without a test runner in a %s project, and the process exits',
  async (kind) => {
    const options = { cwd: project(kind), timeout: RUN_MS_MAX };
    const { stdout, stderr } = await run(process.execPath, ['main.js'], options);
    expect([stdout.trim().split('\n'), stderr]).toEqual([names, '']);
  },
  RUN_MS_MAX,
);

it(
  'the sample tests pass under node:test',
  async () => {
    const test = `import { test } from 'etcd-node/node-test';
    import { stories } from './stories.js';
    for (const { name, options, run } of stories) test(name, options, run);`;
    await writeFile(project('module', 'node.mjs'), test);
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
    const words = ['--test-reporter=tap', 'node.mjs'];
    const { stdout } = await run(process.execPath, words, { cwd: project('module'), env });
    expect([...stdout.matchAll(/^ok \d+ - (.*)$/gm)].map(([, name]) => name)).toEqual(names);
  },
  RUN_MS_MAX,
);

it(
  'the sample tests pass under Vitest',
  async () => {
    const test = `import { describe } from 'vitest';
    import { test } from 'etcd-node/vitest';
    import { stories } from './stories.js';
    for (const { name, options, run } of stories) {
      const withOptions = test.extend({ etcdOptions: options });
      withOptions(name, ({ etcd, client }) => run({ etcd, client }));
    }`;
    await writeFile(project('module', 'stories.test.js'), test);
    const vitest = join(folder, 'node_modules/vitest/vitest.mjs');
    const words = [vitest, 'run', '--reporter=json'];
    expect(await passedIn(words, 'module')).toEqual(names);
  },
  RUN_MS_MAX,
);

it(
  'the sample tests pass under Jest, in CommonJS',
  async () => {
    const test = `const { test } = require('etcd-node/jest');
    const { stories } = require('./stories.js');
    for (const { name, options, run } of stories) test(name, options, run);`;
    await writeFile(project('commonjs', 'stories.test.js'), test);
    const jest = join(folder, 'node_modules/jest/bin/jest.js');
    expect(await passedIn([jest, '--json', '--testTimeout=30000'], 'commonjs')).toEqual(names);
  },
  RUN_MS_MAX,
);

/** Both runners report in the same format. A runner that does not exit fails the test. */
async function passedIn(words: readonly string[], kind: string): Promise<readonly string[]> {
  const { VITEST: _, ...env } = process.env;
  const options = { cwd: project(kind), env, timeout: RUN_MS_MAX };
  const args = [...words, '--outputFile=results.json'];
  const { stderr } = await run(process.execPath, args, options).catch((error) => error);
  expect(stderr).not.toMatch(/did not exit|open handle/);
  const { testResults } = JSON.parse(await readFile(project(kind, 'results.json'), 'utf8'));
  return testResults[0].assertionResults.map(
    ({ title, status, failureMessages }: Record<string, string>) =>
      status === 'passed' ? title : `${title}: ${failureMessages}`,
  );
}
