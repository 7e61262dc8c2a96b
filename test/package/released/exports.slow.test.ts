// The package keeps every entry point, program, export, type and option that was released.
import { spawnSync } from 'node:child_process';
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
import { expect, it } from 'vitest';
import { RELEASES } from '../../support/releases.mjs';
import { recordedSurface, unpack } from './recordings.ts';
import { exportsOf, IMPORTS, manifestOf } from './surface.ts';

const ROOT = join(import.meta.dirname, '../../..');
const TIMEOUT = { timeout: 600_000 };
const TYPE_ARGUMENTS: Readonly<Record<string, string>> = {
  Operation: '<string>',
  Outcome: '<[], []>',
};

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

const before = recordedSurface();

it('every release has a recorded list of its exports', () => {
  expect(before.releases, 'npm run record-releases').toEqual(RELEASES);
});

it('the package keeps the programs and entry points of earlier releases', () => {
  const now = manifestOf(ROOT);
  expect(now.bin).toMatchObject(before.bin);
  expect(Object.values(now.bin).filter((path) => !existsSync(join(ROOT, path)))).toEqual([]);
  expect(Object.keys(now.exports)).toEqual(expect.arrayContaining([...before.entryPoints]));
});

it.each(IMPORTS)('the entry point %s has every export that earlier releases had', (expression) => {
  const released = before.exports[expression] ?? {};
  expect(released).toHaveProperty('startEtcd', 'function');
  expect(exportsOf(ROOT, expression)).toMatchObject(released);
});

// etcd-node/vitest loads only inside vitest: see test/package/projects.slow.test.ts.
it.each([
  `import('etcd-node/jest')`,
  `require('etcd-node/jest')`,
  `import('etcd-node/node-test')`,
  `require('etcd-node/node-test')`,
])('the entry point %s exports test(), as in earlier releases', (expression) => {
  expect(exportsOf(ROOT, expression)).toHaveProperty('test', 'function');
});

it(
  'the current type declarations keep the types and options of release 0.2.0',
  TIMEOUT,
  async () => {
    const release = await unpack('declarations');
    symlinkSync(join(ROOT, 'node_modules'), join(release, 'node_modules'));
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
  },
);
