// The package keeps every entry point, program, export, type and option that was released.
import { execFileSync, spawnSync } from 'node:child_process';
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { builtRelease, RELEASES } from '../../support/releases.mjs';

const ROOT = join(import.meta.dirname, '../../..');
const TIMEOUT = { timeout: 600_000 };
const TYPE_ARGUMENTS: Readonly<Record<string, string>> = {
  Operation: '<string>',
  Outcome: '<[], []>',
};

function manifestOf(checkout: string): { bin: Record<string, string>; exports: object } {
  return JSON.parse(readFileSync(join(checkout, 'package.json'), 'utf8'));
}

/** The kind of each export, by name, as a program in the checkout gets it from `expression`. */
function exportsOf(checkout: string, expression: string): object {
  const script = `Promise.resolve(${expression}).then((all) => console.log(JSON.stringify(
    Object.entries(all).map(([name, value]) => [name, typeof value]))))`;
  const options = { cwd: checkout, encoding: 'utf8', timeout: 60_000 } as const;
  return Object.fromEntries(JSON.parse(execFileSync(process.execPath, ['-e', script], options)));
}

/** What the compiler reports about lines in which `Old` is the release and `New` this build. */
function compile(release: string, lines: readonly string[]): string {
  const cwd = mkdtempSync(join(tmpdir(), 'etcd-types-'));
  mkdirSync(join(cwd, 'node_modules'));
  symlinkSync(join(ROOT, 'node_modules/@types'), join(cwd, 'node_modules/@types'));
  symlinkSync(ROOT, join(cwd, 'node_modules/new'));
  copyFileSync(join(import.meta.dirname, 'lost.ts'), join(cwd, 'lost.mts'));
  const head = [
    // By path: the compiler merges two packages that have the same name and version.
    `import * as Old from ${JSON.stringify(join(release, 'dist/esm/index.js'))};`,
    `import * as New from 'new';`,
    `import type { Lost } from './lost.mjs';`,
    'declare function none<T extends never>(): T;',
  ];
  writeFileSync(join(cwd, 'check.mts'), [...head, ...lines].join('\n'));
  const args = '--noEmit --strict --skipLibCheck --module nodenext --types node --pretty false';
  const tsc = join(ROOT, 'node_modules/.bin/tsc');
  return spawnSync(tsc, [...args.split(' '), 'check.mts'], { cwd, encoding: 'utf8', ...TIMEOUT })
    .stdout;
}

describe.each(RELEASES)('since %s', TIMEOUT, (commit) => {
  it('keeps its programs and entry points', async () => {
    const [before, now] = [manifestOf(await builtRelease(commit)), manifestOf(ROOT)];
    expect(now.bin).toMatchObject(before.bin);
    expect(Object.values(now.bin).filter((path) => !existsSync(join(ROOT, path)))).toEqual([]);
    expect(Object.keys(now.exports)).toEqual(expect.arrayContaining(Object.keys(before.exports)));
  });

  it.each([`import('etcd-node')`, `require('etcd-node')`])('keeps %s', async (expression) => {
    const before = exportsOf(await builtRelease(commit), expression);
    expect(before).toHaveProperty('startEtcd', 'function');
    expect(exportsOf(ROOT, expression)).toMatchObject(before);
  });
});

// etcd-node/vitest loads only inside vitest: see test/package/projects.slow.test.ts.
it.each([
  `import('etcd-node/jest')`,
  `require('etcd-node/jest')`,
  `import('etcd-node/node-test')`,
  `require('etcd-node/node-test')`,
])('keeps %s', (expression) => {
  expect(exportsOf(ROOT, expression)).toHaveProperty('test', 'function');
});

it('keeps the types and options of 50064bc', TIMEOUT, async () => {
  const release = await builtRelease('50064bc');
  const reference = readFileSync(join(release, 'docs/api.md'), 'utf8');
  const names = reference.match(/(?<=^(?:interface|type|class) )\w+/gm) ?? [];
  expect(names).toHaveLength(50);
  const report = compile(release, [
    `none<Lost<typeof Old, typeof New, 'exports'>>();`,
    ...names.map((name) => {
      const type = name + (TYPE_ARGUMENTS[name] ?? '');
      return `none<Lost<Old.${type}, New.${type}, '${name}'>>();`;
    }),
    // Catches an option that became required.
    ...names
      .filter((name) => /(Options|Fault)$/.test(name))
      .map((name) => `({}) as { [K in keyof Old.${name}]: never } satisfies New.${name};`),
    // A deliberate loss shows that the comparison works.
    `none<Lost<Old.EtcdOptions, Omit<New.EtcdOptions, 'dataDir'>, 'control'>>();`,
  ]);
  expect(report.trim().split('\n')).toEqual([expect.stringContaining('"control.dataDir"')]);
});
