// A user's project made of a release's tests and doc examples, with this build as its etcd-node.
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { cp, mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { delimiter, dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { codeOf } from '../../support/markdown.ts';
import { builtRelease } from '../../support/releases.mjs';
import { CONTRADICTIONS } from './contradictions.ts';
import { movedIn0_6, movedIn0_10 } from './moves.ts';

const ROOT = join(import.meta.dirname, '../../..');
const RUN_MS_MAX = 900_000;

/** Removed, so that no test can pass by running the release's own member or client. */
const IMPLEMENTATION = [
  ...['server', 'member', 'embed', 'client/connection.ts', 'client/transport/connection.ts'],
  ...['cli', 'kit/control', 'kit/dev', 'kit/embed'],
];
const PACKAGE = `export * from 'etcd-node';`;
/** The control API has no export, so this stands in for it with the command that serves it. */
const CONTROL = `import { spawn } from 'node:child_process';
  import { once } from 'node:events';
  import { writeFileSync } from 'node:fs';
  import { createInterface } from 'node:readline';
  export async function startControl({ defaults = { seed: {}, time: 'real' } } = {}) {
    writeFileSync('seed.json', JSON.stringify(defaults.seed));
    const words = ['dist/etcd.js', 'serve', '--control', '--time', defaults.time];
    if (Object.keys(defaults.seed).length > 0) words.push('--seed', 'seed.json');
    const child = spawn(process.execPath, words, { stdio: ['pipe', 'pipe', 'inherit'] });
    const closed = once(child, 'close');
    const { value } = await createInterface(child.stdout)[Symbol.asyncIterator]().next();
    const { ETCD_CONTROL_URL: url, ETCD_CONTROL_TOKEN: token } = JSON.parse(value);
    const close = async () => void (child.stdin.end(), await closed);
    return { url, token, [Symbol.asyncDispose]: close };
  }`;
/** The modules from which the tests import public names. Other modules give them only helpers. */
const PUBLIC_MODULES: Readonly<Record<string, string>> = {
  'index.ts': PACKAGE,
  'client/client.ts': PACKAGE,
  'client/errors.ts': PACKAGE,
  'client/kv/txn.ts': PACKAGE,
  'client/txn.ts': PACKAGE,
  'kit/control/server.ts': CONTROL,
  'kit/embed/cluster.ts': PACKAGE,
  'kit/embed/member.ts': PACKAGE,
  'kit/simulation/options.ts': PACKAGE,
  'kit/simulation/simulate.ts': PACKAGE,
  'simulation/options.ts': PACKAGE,
  'simulation/simulate.ts': PACKAGE,
  'errors.ts': `export { etcdErrors as errors } from 'etcd-node';`,
  'vitest.ts': `export * from 'etcd-node/vitest';`,
};
/** The helpers' branded types, such as `Key`, need the package's brand, which has no export. */
const BRAND = `type Id = Awaited<ReturnType<import('etcd-node').Rpc['leaseGrant']>>['id'];
  type Brand<T, B> = T & Readonly<Record<Exclude<keyof Id, keyof bigint>, B>>;`;
/** The release ran these in a packed copy of itself. */
const STORIES = `import { test } from 'etcd-node/vitest';
  import { stories } from './e2e/projects/stories.ts';
  for (const { name, options, run } of stories) {
    test.extend({ etcdOptions: options })(name, ({ etcd, client }) => run({ etcd, client }));
  }`;

/** Stands in for the imports with which a test runs the release's etcdutl in its own process. */
const ETCDUTL = `import { spawnSync } from 'node:child_process';
  const etcdutl = 'dist/etcdutl.js';
  const execute = async (program: string, words: string[], _output: object) =>
    spawnSync(process.execPath, [program, ...words], { timeout: 100_000 }).status;`;

/** The tests that reach into internals, and what only they use, in files that are otherwise public. */
const INTERNAL_PARTS: Readonly<Record<string, readonly RegExp[]>> = {
  'test/kit/options.test.ts': [
    /^import .*src\/(config|kit)\/.*|^const SOURCES .*/gm,
    /^function codeFrom.*?^it\('uses every flag.*?^\}\);/ms,
    /^ {2}it\('is accepted by exactly the options.*?^ {2}\}\);/ms,
  ],
  'test/kit/rewind.test.ts': [
    /type EmbeddedEtcd, type Etcd, |, vi(?= \})|^const memberOf .*/gm,
    /^it\('compares again after a write.*?^\}\);/ms,
    /^it\.each\(\[false, true\]\)\(\s*'compares again after a write.*?^\);/ms,
    /^ {2}it\('leaves out a key whose lease expires on the way.*?^ {2}\}\);/ms,
    /^ {2}it\('of the store does not matter.*?^ {2}\}\);/ms,
  ],
};

/** A test, an example or a compilation. `failure` is null if it passed. */
export interface Result {
  readonly name: string;
  readonly failure: string | null;
}

export interface Project extends AsyncDisposable {
  readonly dir: string;
  readonly release: string;
  /** The code of each example, by its path in `dir`. */
  readonly examples: ReadonlyMap<string, string>;
}

export async function projectOf(version: string): Promise<Project> {
  const release = await builtRelease(version);
  const dir = await mkdtemp(join(tmpdir(), `etcd-released-${version}-`));
  const copy = (from: string, name: string) =>
    cp(join(from, name), join(dir, name), { recursive: true });
  for (const name of ['src', 'test', 'docs', 'LICENSE', 'tsconfig.json']) await copy(release, name);
  // The package's manifest lets the project import it by name.
  for (const name of ['dist', 'proto', 'package.json']) await copy(ROOT, name);
  await symlink(join(ROOT, 'node_modules'), join(dir, 'node_modules'));
  for (const path of IMPLEMENTATION) {
    await rm(join(dir, 'src', path), { recursive: true, force: true });
  }
  const edit = async (path: string, old: RegExp | string, text: string): Promise<void> => {
    const names = [path, movedIn0_6(path), movedIn0_10(movedIn0_6(path))];
    const file = names.map((name) => join(dir, name)).find(existsSync);
    if (file) await writeFile(file, (await readFile(file, 'utf8')).replace(old, text));
  };
  for (const [path, text] of Object.entries(PUBLIC_MODULES)) {
    if (!existsSync(join(release, 'src', path))) continue;
    await mkdir(dirname(join(dir, 'src', path)), { recursive: true });
    await writeFile(join(dir, 'src', path), text);
  }
  for (const [path, parts] of Object.entries(INTERNAL_PARTS)) {
    for (const part of parts) await edit(path, part, '');
  }
  // 0.5.0 takes these from internals, although the package provides them.
  for (const [old, text] of [
    [/^import \{ errors \}.*/m, `import { etcdErrors as errors } from 'etcd-node';`],
    ['memberOf(etcd).memberId', '(await etcd.client.rpc.status({})).header!.memberId'],
  ] as const) {
    await edit('test/kit/rewind.test.ts', old, text);
  }
  for (const path of ['src/types.ts', 'src/base/types.ts']) {
    await edit(path, /^declare const brand.*\ntype Brand.*/m, BRAND);
  }
  // 0.2.0 expects this path to be refused. A member that accepts it must stay inside `dir`.
  await edit('test/embed.test.ts', /'\/nowhere'/g, `'nowhere'`);
  // 0.1.0 expects some of these to be rejected, but handles that only later.
  await edit('test/embed.test.ts', /await answers\[0\];/, 'void Promise.allSettled(answers); $&');
  // The last part of this file runs the release's own grpc-proxy, which needs its server.
  await edit('test/compat/client-stories.test.ts', /^import \{ startProxy.*/m, '');
  await edit('test/compat/client-stories.test.ts', /^clientStories\(.*/ms, '');
  await edit('test/member/v2.test.ts', /^import \{ execute .*\nimport \{ etcdutl .*/m, ETCDUTL);
  for (const [path, texts] of Object.entries(CONTRADICTIONS[version] ?? {})) {
    for (const [old, text] of Object.entries(texts)) await edit(path, old, text);
  }
  // A seed replays to the millisecond only within one version. The bugs must still be found.
  await edit(
    'test/sim/guide.test.ts',
    /^ *expect\(missingOutput\(.*/m,
    'void [missingOutput, shown];',
  );
  const stories = existsSync(join(dir, 'test/e2e')) ? STORIES : STORIES.replace('e2e', 'package');
  await writeFile(join(dir, 'test/stories.test.ts'), stories);
  await mkdir(join(dir, 'bin'));
  const etcdctl = `#!/bin/sh\nexec node "$(dirname "$0")/../dist/etcdctl.js" "$@"\n`;
  await writeFile(join(dir, 'bin/etcdctl'), etcdctl, { mode: 0o755 });

  const examples = await examplesOf(release);
  await mkdir(join(dir, 'examples'));
  for (const [path, code] of examples) await writeFile(join(dir, path), code);
  return { dir, release, examples, [Symbol.asyncDispose]: () => rm(dir, { recursive: true }) };
}

async function examplesOf(release: string): Promise<Map<string, string>> {
  const examples = new Map<string, string>();
  const files = await readdir(join(release, 'docs'), { recursive: true });
  const pages = files.filter((name) =>
    /^((testing|patroni|operating|reference)\/)?[^/]+\.md$/.test(name),
  );
  for (const page of ['README.md', ...pages]) {
    const text = await readFile(join(release, page === 'README.md' ? '' : 'docs', page), 'utf8');
    for (const [i, code] of codeOf(text, 'js').entries()) {
      // A fragment, which is not a program.
      if (!code.includes(`'etcd-node`)) continue;
      const suffix = /'etcd-node\/(vitest|jest)'/.test(code) ? 'test.mjs' : 'mjs';
      const program = code
        // Vitest stands in for Jest, which is not a dependency.
        .replace(`'@jest/globals'`, `'vitest'`)
        // 0.6.0 cancelled a compacted watch at once as 3.7. As on etcd, a read may now fail first.
        .replace(`method: 'watchEnd', outcome: 'OUT_OF_RANGE'`, `outcome: 'OUT_OF_RANGE'`)
        // Options in a variable need `as const`.
        .replace(/^(const \w+ =) (\{.*\});$/gm, '$1 /** @type {const} */ ($2);')
        .replace(/(?<=const options of )\[.*\]/, '/** @type {const} */ ($&)')
        // grpc-js has no types for a service that it loads at run time.
        .replace(/loadPackageDefinition\(\w+\)/, '/** @type {any} */ ($&)');
      examples.set(
        `examples/${page.replace('.md', '').replace('/', '-')}-${i + 1}.${suffix}`,
        program,
      );
    }
  }
  return examples;
}

/** Never rejects: `failure` has the output of a program that did not exit with 0. */
async function execute(cwd: string, file: string, args: readonly string[], more = {}) {
  const PATH = `${join(cwd, 'bin')}${delimiter}${process.env['PATH']}`;
  const env = { ...more, PATH, TMPDIR: tmpdir() };
  const options = { cwd, env, timeout: RUN_MS_MAX, maxBuffer: 1 << 26 };
  return promisify(execFile)(file, args, options).then(
    ({ stdout }) => ({ stdout, failure: null }),
    (error) => ({ stdout: String(error.stdout), failure: `${error.message}${error.stdout}` }),
  );
}

/** Runs `tests` and the examples that are tests. A file that has no test fails. */
export async function runTests(
  project: Project,
  tests: readonly string[],
  env: NodeJS.ProcessEnv = {},
): Promise<Result[]> {
  const { dir, examples } = project;
  const files = [...tests, ...[...examples.keys()].filter((path) => path.endsWith('.test.mjs'))];
  const args = [join(import.meta.dirname, 'run-vitest.mjs'), ...files];
  const { failure } = await execute(dir, process.execPath, args, env);
  const report = join(dir, 'results.json');
  if (!existsSync(report)) throw new Error(`Vitest left no results: ${failure}`);
  const results: Result[] = JSON.parse(await readFile(report, 'utf8'));
  const empty = files.filter((file) => !results.some(({ name }) => name.startsWith(`${file} >`)));
  return [...results, ...empty.map((name) => ({ name, failure: 'no test ran' }))];
}

/** Each example that is a program must exit with 0, and print what it prints with the release. */
export async function runExamples({ dir, release, examples }: Project): Promise<Result[]> {
  const results: Result[] = [];
  // Ports and the call log's times differ from run to run.
  const stable = (text: string): string => text.replace(/:\d+|(?<=^#\d+) +[\d.]+s/gm, '');
  for (const [name, code] of examples) {
    // The simulations have bugs on purpose. test/sim/guide.test.ts runs them and their fixes.
    if (name.endsWith('.test.mjs') || name.startsWith('examples/simulation-')) continue;
    let { stdout, failure } = await execute(dir, process.execPath, [name]);
    if (failure === null && code.includes('console.log')) {
      const before = await execute(release, process.execPath, ['--input-type=module', '-e', code]);
      const isSame = stable(stdout) === stable(before.stdout);
      failure =
        before.failure ?? (isSame ? null : `printed\n${stdout}instead of\n${before.stdout}`);
    }
    results.push({ name, failure });
  }
  return results;
}

/** Compiles `tests` with the release's settings, and the examples as JavaScript. */
export async function compile(project: Project, tests: readonly string[]): Promise<Result[]> {
  const { dir, examples } = project;
  const results: Result[] = [];
  const javaScript = { checkJs: true, strict: false, module: 'nodenext', target: 'esnext' };
  const common = { noEmit: true, skipLibCheck: true, types: ['node'] };
  for (const [name, config] of Object.entries({
    tests: { extends: './tsconfig.json', files: tests },
    examples: { compilerOptions: { ...javaScript, ...common }, files: [...examples.keys()] },
  })) {
    await writeFile(join(dir, `${name}.json`), JSON.stringify({ ...config, include: [] }));
    const args = ['--project', `${name}.json`, '--pretty', 'false'];
    const { stdout, failure } = await execute(dir, join(ROOT, 'node_modules/.bin/tsc'), args);
    // One result for each error, so that an exception for one hides no other.
    const errors = stdout.match(/^\S.*(?:\n .*)*/gm) ?? [failure];
    results.push(...errors.map((error) => ({ name: `compiling the ${name}`, failure: error })));
  }
  return results;
}
