// A user's project with a copy of this build, whose tests run under Jest, Vitest or node:test.
import { execFile } from 'node:child_process';
import { cp, mkdir, mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import manifest from '../../package.json' with { type: 'json' };
import { cached } from './cache.mjs';

const run = promisify(execFile);

export const JEST = 'jest@30.5.2';
export const VITEST = `vitest@${manifest.devDependencies.vitest}`;
export const RUNNERS = ['node-test', JEST, VITEST];

/** Returns a cached node_modules directory with these packages. */
export async function installed(...packages: string[]): Promise<string> {
  const directory = await cached(`etcd-runners-${packages.join('-')}`, async (cwd) => {
    await mkdir(cwd);
    await writeFile(join(cwd, 'package.json'), '{}');
    const flags = ['--ignore-scripts', '--no-audit', '--prefer-offline', '--legacy-peer-deps'];
    await run('npm', ['install', ...flags, ...packages], { cwd });
  });
  return join(directory, 'node_modules');
}

const TIMEOUT = '--testTimeout=60000';
const REPORTER = `export default async function* (events) {
  const assertionResults = [];
  for await (const { type, data } of events) {
    if (!/^test:(pass|fail)/.test(type) || data.details.type === 'suite') continue;
    const status = data.skip || data.todo ? 'skipped' : type.slice(5) + 'ed';
    const failureMessages = [String(data.details.error?.cause ?? '')];
    assertionResults.push({ title: data.name, status, failureMessages });
  }
  yield JSON.stringify({ testResults: [{ assertionResults }] });
}`;
/** Each command prints its usual report, and writes Jest's format to results.json. */
const COMMANDS = {
  'node-test':
    '--test-reporter=spec --test-reporter-destination=stdout --test-reporter=./reporter.mjs --test-reporter-destination=results.json a.test.js',
  jest: `node_modules/jest/bin/jest.js ${TIMEOUT} -i --cacheDirectory=cache --json --outputFile=results.json`,
  vitest: `node_modules/vitest/vitest.mjs run ${TIMEOUT} --hookTimeout=60000 --reporter=default --reporter=json --outputFile=results.json`,
};

/** Rewrites a module for node:test as one for the runner. Every line keeps its number. */
function adapt(source: string, name: string): string {
  const text = source.replace(/'etcd-node\/(node-test|jest|vitest)'/, `'etcd-node/${name}'`);
  if (name === 'node-test') return text;
  const hooks = text.replace(/^import (.*) from 'node:test';/m, (_, names) => {
    const from = name === 'jest' ? '@jest/globals' : name;
    return `import ${names.replace(/\b(before|after)\b/g, '$1All as $1')} from '${from}';`;
  });
  if (name === 'vitest') return hooks;
  return hooks
    .replace(/(?<=^test\('.*', )\{ timeout: \w+ \}, /gm, '')
    .replace(
      /^import (.*) from ('.*?');/gm,
      (_, names, from) => `const ${names.replaceAll(' as ', ': ')} = require(${from});`,
    )
    .replace(/^export (async function (\w+))/gm, 'exports.$2 = $1');
}

/** `runner` is `node-test`, or a package with its version. `files` has the test as a.test.js. */
export async function runnerProject(runner: string, files: Readonly<Record<string, string>>) {
  const name = runner.replace(/@.*/, '') as keyof typeof COMMANDS;
  const root = await mkdtemp(join(tmpdir(), 'etcd-runner-'));
  const cwd = join(root, 'project');
  await symlink(resolve('node_modules'), join(root, 'node_modules'));
  for (const part of ['dist', 'package.json']) {
    await cp(part, join(cwd, 'node_modules/etcd-node', part), { recursive: true });
  }
  if (name !== 'node-test') {
    const peers = name === 'vitest' ? ['vite@7'] : [];
    const modules = runner === VITEST ? resolve('node_modules') : await installed(runner, ...peers);
    await symlink(join(modules, name), join(cwd, 'node_modules', name));
  }
  const settings = name === 'jest' ? { jest: { transform: {} } } : { type: 'module' };
  await writeFile(join(cwd, 'package.json'), JSON.stringify(settings));
  await writeFile(join(cwd, 'reporter.mjs'), REPORTER);
  for (const [path, text] of Object.entries(files))
    await writeFile(join(cwd, path), adapt(text, name));

  return {
    cwd,
    adapt: (source: string): string => adapt(source, name),
    /** Rejects unless the runner exits by itself. */
    async run(variables: NodeJS.ProcessEnv = {}) {
      const { VITEST: _, FORCE_COLOR: __, ...inherited } = process.env;
      const options = { cwd, env: { ...inherited, ...variables, NO_COLOR: '1' }, timeout: 200_000 };
      const {
        stdout,
        stderr,
        code = 0,
      } = await run(process.execPath, COMMANDS[name].split(' '), options).catch((error) => {
        if (error.code === 1 && !error.killed) return error;
        throw error;
      });
      const report = await readFile(join(cwd, 'results.json'), 'utf8').catch(() => '');
      const tests: { title: string; status: string; failureMessages: string[] }[] =
        report === '' ? [] : JSON.parse(report).testResults[0].assertionResults;
      const titles = (wanted: string) =>
        tests.flatMap(({ title, status }) => (status === wanted ? [title] : []));
      return {
        code,
        output: `${stdout}${stderr}`,
        passed: titles('passed'),
        failed: titles('failed'),
        skipped: [...titles('skipped'), ...titles('pending')],
        messages: Object.fromEntries(
          tests.map((each) => [each.title, each.failureMessages.join()]),
        ),
      };
    },
    [Symbol.asyncDispose]: () => rm(root, { recursive: true }),
  };
}
