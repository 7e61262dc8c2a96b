// The rules of the house that neither the compiler nor the linter checks: who may import whom, what
// the pure modules may not touch, how wide lines may get, and what documents promise.
// It reads files as text and syntax trees, and runs nothing. Each rule is broken here once, too.
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, extname, join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type ESTree, parseSync } from 'rolldown/utils';
import { describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const COLUMNS_MAX = 100;

/**
 * The rooms of each floor, the lowest first, as ARCHITECTURE.md draws them. A file imports from its
 * own room and from lower floors.
 */
const FLOORS: readonly (readonly string[])[] = readFileSync(join(ROOT, 'ARCHITECTURE.md'), 'utf8')
  .split('\n')
  .filter((line) => /^\| \d+ \|/.test(line))
  .map((line) =>
    [...(line.split('|')[2] ?? '').matchAll(/`([^`]+)`/g)].map(([, room = '']) => room),
  )
  .reverse();
/** Rooms whose files may share types with each other, though nothing that runs. */
const PURE = ['raft/', 'mvcc/', 'lease/', 'auth/', 'wal/', 'bbolt/'];

/** All that `dev/` may import from the layer below it: what the package exports too. */
const KIT = ['src/embed/member.ts', 'src/embed/cluster.ts', 'src/embed/options.ts'];

/** Every package that the product uses, and the only place that imports it. */
const PACKAGES: Readonly<Record<string, string>> = {
  '@grpc/grpc-js': 'src/client/channel.ts',
  bcrypt: 'src/credentials/passwords.ts',
  'classic-level': 'src/storage/',
  'cross-spawn': 'src/platform/child.ts',
  diff: 'src/ui/value.tsx',
  pg: 'src/lab/sql.ts',
  pino: 'src/log/lines.ts',
  preact: 'src/ui/',
  'prom-client': 'src/metrics/',
  vitest: 'src/vitest.ts',
  ws: 'src/server/http/websocket.ts',
  yaml: 'src/config/yaml.ts',
};
/** Those that are a part of the built files and need not be installed. */
const BUNDLED = ['diff', 'preact'];
/** Packages that serve tests, scripts and benchmarks, never the product. */
const TEST_PACKAGES = [
  '@grpc/proto-loader',
  'playwright-core',
  'protobufjs',
  'typescript',
  'vitest',
];

/** The same calls have the same effects on every member: no time, no chance, no outside world. */
const DETERMINISTIC = [
  'src/raft/',
  'src/lease/',
  'src/mvcc/',
  'src/auth/',
  'src/replica/auth-apply.ts',
  'src/replica/state-machine.ts',
  'src/replica/txn.ts',
  'src/replica/alarms.ts',
  'src/replica/entry.ts',
];
/** Nothing may happen between the beginning and the end of a call. */
const SYNCHRONOUS = [
  'src/raft/',
  'src/lease/',
  'src/auth/',
  'src/replica/auth-apply.ts',
  'src/replica/state-machine.ts',
  'src/replica/txn.ts',
];
/** What the state is made of, with all that writes to it. */
const STATE = ['StateMachine', 'KvStore', 'Lessor', 'AuthStore', 'WatchHub', 'Members', 'Alarms'];
/** Of all that Node has without an import, what deterministic modules may use. */
const PURE_GLOBALS = new Set([
  ...[
    'undefined',
    'Array',
    'ArrayBuffer',
    'BigInt',
    'Buffer',
    'DataView',
    'Error',
    'JSON',
    'Map',
    'Math',
  ],
  ...['Number', 'Object', 'Promise', 'RegExp', 'Set', 'SharedArrayBuffer', 'String'],
  ...['TextDecoder', 'Uint8Array'],
  'Uint32Array',
  ...['Int32Array', 'Float64Array', 'WebAssembly'],
  // As types: a caller's signal, and the store's own events.
  ...['AbortSignal', 'Event'],
]);
/** Node modules whose answers depend on their arguments alone, as they are used there. */
const PURE_IMPORTS = ['src/replica/members.ts: node:crypto'];
/**
 * Timers are the clock's; everyone else counts ticks or is called by its owner. A command that does
 * one thing and ends has no other clock, nor has the page in its browser.
 */
const TIMERS = ['setTimeout', 'setInterval', 'setImmediate', 'AbortSignal.timeout'];
const TIMER_MODULES = /^(node:)?timers\b/;
const TIMER_OWNERS = [
  'src/simulation/escapes.ts',
  'src/simulation/globals.ts',
  'src/log/write-queue.ts',
  'src/platform/',
  'src/commands/srv.ts',
  'src/etcdctl/',
  'src/lab/',
  'src/ui/',
];

const TEST_FUNCTION = /^(it|test|describe|suite)\b/;
const TEST_SWITCHES = ['skip', 'only', 'todo', 'fails', 'retry'];

interface Source {
  /** Relative to the project, with forward slashes. */
  readonly path: string;
  readonly text: string;
  readonly isTest: boolean;
  readonly imports: Import[];
  /** Names that are values or types, not properties of something else but of the global object. */
  readonly names: Mark[];
  readonly waits: Mark[];
  readonly waysAround: Mark[];
}

interface Mark {
  readonly name: string;
  readonly start: number;
}

interface Import {
  readonly specifier: string;
  /** Nothing of it is left when the types are gone. */
  readonly typeOnly: boolean;
}

function filesUnder(folder: string, extensions: readonly string[]): string[] {
  return readdirSync(join(ROOT, folder), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && extensions.includes(extname(entry.name)))
    .map((entry) => relative(ROOT, join(entry.parentPath, entry.name)))
    .sort();
}

/** Everything that the rules ask about a file, so that each tree is walked once. */
function read(path: string, text = readFileSync(join(ROOT, path), 'utf8')): Source {
  const isTest = path.startsWith('test/') || path.endsWith('.test.ts');
  const source: Source = {
    ...{ path, text, isTest },
    ...{ imports: [], names: [], waits: [], waysAround: [] },
  };
  const { program, errors } = parseSync(path, text);
  expect(errors, path).toEqual([]);
  walk(program, program, (node, parent) => {
    const { start } = node;
    const imported = importOf(node);
    if (imported !== null) source.imports.push(imported);
    const name = nameOf(node, parent);
    if (name !== null) source.names.push({ name, start });
    if (isWait(node)) source.waits.push({ name: 'async', start });
    const around = wayAround(node, text);
    if (around !== null) source.waysAround.push({ name: around, start });
  });
  return source;
}

type Visit = (node: ESTree.Node, parent: ESTree.Node) => void;

function walk(node: ESTree.Node, parent: ESTree.Node, visit: Visit): void {
  visit(node, parent);
  for (const value of Object.values(node) as unknown[]) {
    for (const child of Array.isArray(value) ? value : [value]) {
      if (typeof child?.type === 'string') walk(child, node, visit);
    }
  }
}

function importOf(node: ESTree.Node): Import | null {
  switch (node.type) {
    case 'ImportDeclaration': {
      const { importKind, specifiers, source } = node;
      const types = specifiers.filter((one) => 'importKind' in one && one.importKind === 'type');
      const typeOnly = specifiers.length > 0 && types.length === specifiers.length;
      return { specifier: source.value, typeOnly: importKind === 'type' || typeOnly };
    }
    case 'ExportAllDeclaration':
    case 'ExportNamedDeclaration':
      if (node.source === null) return null;
      return { specifier: node.source.value, typeOnly: node.exportKind === 'type' };
    case 'TSImportType':
      return { specifier: node.source.value, typeOnly: true };
    case 'ImportExpression':
      return { specifier: textOf(node.source) ?? '(computed)', typeOnly: false };
    default:
      return null;
  }
}

function textOf(node: ESTree.Node): string | null {
  return node.type === 'Literal' && typeof node.value === 'string' ? node.value : null;
}

/** `Date` for itself and for `globalThis.Date`; `Math.random` for whatever may be that. */
function nameOf(node: ESTree.Node, parent: ESTree.Node): string | null {
  if (node.type === 'MemberExpression') {
    const { object, property, computed } = node;
    if (object.type !== 'Identifier') return null;
    const member = !computed && property.type === 'Identifier' ? property.name : textOf(property);
    if (['globalThis', 'global'].includes(object.name)) return member;
    return `${object.name}.${member ?? 'random'}`;
  }
  if (node.type !== 'Identifier') return null;
  if (parent.type === 'MemberExpression' && parent.property === node && !parent.computed)
    return null;
  if (parent.type === 'TSQualifiedName' && parent.right === node) return null;
  if ('key' in parent && parent.key === node && !('computed' in parent && parent.computed))
    return null;
  if (node.name === 'Math' && parent.type !== 'MemberExpression') return 'Math.random';
  return node.name;
}

function isWait(node: ESTree.Node): boolean {
  if (node.type === 'AwaitExpression') return true;
  return ('async' in node && node.async === true) || ('await' in node && node.await === true);
}

function wayAround(node: ESTree.Node, text: string): string | null {
  const isTestFunction = ({ start, end }: ESTree.Node) =>
    TEST_FUNCTION.test(text.slice(start, end));
  switch (node.type) {
    case 'TSAnyKeyword':
      return 'any';
    case 'TSNonNullExpression':
      return 'non-null assertion';
    case 'TSEnumDeclaration':
      return 'enum';
    case 'ExportDefaultDeclaration':
      return 'default export';
    case 'ExportSpecifier':
      return text.slice(node.exported.start, node.exported.end) === 'default'
        ? 'default export'
        : null;
    case 'CatchClause':
      // A comment that says why is something.
      return /^\{\s*\}$/.test(text.slice(node.body.start, node.body.end)) ? 'empty catch' : null;
    case 'MemberExpression': {
      const { object, property } = node;
      const name = property.type === 'Identifier' ? property.name : (textOf(property) ?? '');
      return TEST_SWITCHES.includes(name) && isTestFunction(object) ? `.${name}` : null;
    }
    case 'CallExpression': {
      if (!isTestFunction(node.callee)) return null;
      const options = node.arguments.flatMap((one) =>
        one.type === 'ObjectExpression' ? one.properties : [],
      );
      const names = options.map((one) =>
        'key' in one ? text.slice(one.key.start, one.key.end) : '',
      );
      return names.find((name) => TEST_SWITCHES.includes(name)) ?? null;
    }
    default:
      return null;
  }
}

function packageOf(specifier: string): string | null {
  if (specifier.startsWith('.') || specifier.startsWith('node:')) return null;
  const parts = specifier.split('/');
  return specifier.startsWith('@') ? parts.slice(0, 2).join('/') : (parts[0] ?? null);
}

function roomOf(path: string): string {
  const [, first = '', ...rest] = path.split('/');
  return rest.length === 0 ? first : `${first}/`;
}

function floorOf(room: string): number {
  return FLOORS.findIndex((rooms) => rooms.includes(room));
}

function within(path: string, places: readonly string[]): boolean {
  return places.some((place) => (place.endsWith('/') ? path.startsWith(place) : path === place));
}

const programs = ['src', 'test', 'bench', 'scripts'].flatMap((folder) =>
  filesUnder(folder, ['.ts', '.tsx', '.mjs']),
);
const sources = programs
  .filter((path) => !within(path, ['src/codec/gen/', 'test/fixtures/']))
  .map((path) => read(path));
const byPath = new Map(sources.map((source) => [source.path, source]));
const product = sources.filter(isProduct);
const documents = [
  ...filesUnder('docs', ['.md']),
  ...readdirSync(ROOT).filter((name) => /\.(md|json|ts)$/.test(name)),
  '.ci/run',
];

function isProduct({ path, isTest }: Source): boolean {
  return path.startsWith('src/') && !isTest;
}

/** Deterministic modules and all that runs in them. */
const deterministic = new Set(
  product.map(({ path }) => path).filter((path) => within(path, DETERMINISTIC)),
);
for (const path of deterministic) {
  for (const { specifier, typeOnly } of byPath.get(path)?.imports ?? []) {
    if (!typeOnly && specifier.startsWith('.')) deterministic.add(join(dirname(path), specifier));
  }
}

// It sizes buffers from a value read at startup, which no result of an entry depends on.
deterministic.delete('src/base/memory-limit.ts');

/** What a file has against each rule. */
const RULES: Readonly<Record<string, (source: Source) => readonly string[]>> = {
  'imports go from upper floors to lower ones': (source) => {
    if (!isProduct(source)) return [];
    const room = roomOf(source.path);
    const wrong = source.imports.filter(({ specifier, typeOnly }) => {
      if (!specifier.startsWith('.')) return false;
      const target = join(dirname(source.path), specifier);
      if (source.path === 'src/base/version.ts' && target === 'package.json') return false;
      const other = roomOf(target);
      if (!target.startsWith('src/') || target.endsWith('.test.ts')) return true;
      if (room === 'dev/' && floorOf(other) === floorOf('embed/')) return !KIT.includes(target);
      if (other === room || floorOf(other) < floorOf(room)) return false;
      return !(typeOnly && PURE.includes(room) && PURE.includes(other));
    });
    return wrong.map(({ specifier }) => `${room} must not import ${specifier}`);
  },
  'each package is imported at one place': (source) => {
    if (!isProduct(source)) return [];
    const packages = source.imports.map(({ specifier }) => packageOf(specifier) ?? '');
    return packages
      .filter((name) => name !== '' && !within(source.path, [PACKAGES[name] ?? '']))
      .map((name) => `${name} is imported in ${PACKAGES[name] ?? 'no file'}`);
  },
  'deterministic modules know no time, no chance and no outside world': (source) => {
    if (!deterministic.has(source.path)) return [];
    const names = source.names.filter(
      ({ name }) => name === 'Math.random' || (name in globalThis && !PURE_GLOBALS.has(name)),
    );
    const modules = source.imports.filter(
      ({ specifier }) =>
        specifier.startsWith('node:') && !PURE_IMPORTS.includes(`${source.path}: ${specifier}`),
    );
    return [...shown(source, names), ...modules.map(({ specifier }) => specifier)];
  },
  'the state machine and what it consists of do not wait': (source) =>
    isProduct(source) && within(source.path, SYNCHRONOUS) ? shown(source, source.waits) : [],
  'who stands above the replica reads the state through a view': (source) => {
    const isAbove = isProduct(source) && floorOf(roomOf(source.path)) > floorOf('replica/');
    // Where no member runs, there is no replica to ask.
    if (!isAbove || source.path.startsWith('src/etcdutl/')) return [];
    return shown(
      source,
      source.names.filter(({ name }) => STATE.includes(name)),
    );
  },
  'timers and chance are left to the platform': (source) => {
    if (!isProduct(source) || within(source.path, TIMER_OWNERS)) return [];
    const modules = source.imports.filter(({ specifier }) => TIMER_MODULES.test(specifier));
    const names = source.names.filter(({ name }) => [...TIMERS, 'Math.random'].includes(name));
    return [...shown(source, names), ...modules.map(({ specifier }) => specifier)];
  },
  'lines fit on a screen': ({ text }) =>
    text.split('\n').flatMap((line, i) => {
      const columns = [...line].length;
      return columns > COLUMNS_MAX ? [`${i + 1}: ${columns} columns`] : [];
    }),
  'a file says at its head what it is': ({ path, text }) => {
    const isNamedByItsNeighbour = !path.startsWith('test/') && /\.test\.\w+$/.test(path);
    return isNamedByItsNeighbour || /^(#!.*\n)?(\/\*\*|\/\/ )/.test(text) ? [] : ['no comment'];
  },
  'there is no way around the compiler, the linter or the tests': (source) =>
    shown(source, source.waysAround),
  'there is no unfinished business and no check is switched off': ({ text }) => {
    const marks = ['TO' + 'DO', 'FIX' + 'ME', 'XX' + 'X', 'HA' + 'CK'].map(
      (mark) => `\\b${mark}\\b`,
    );
    const switches = ['@ts-', 'biome-', 'eslint-'].map(
      (tool) => `${tool}(?:ignore|expect|disable|no)`,
    );
    return linesMatching(text, new RegExp([...marks, ...switches].join('|')));
  },
};

function shown({ text }: Source, marks: readonly Mark[]): readonly string[] {
  return marks.map(({ name, start }) => `${text.slice(0, start).split('\n').length}: ${name}`);
}

function linesMatching(text: string, pattern: RegExp): readonly string[] {
  return text
    .split('\n')
    .flatMap((line, i) => (pattern.test(line) ? [`${i + 1}: ${line.trim().slice(0, 120)}`] : []));
}

function expectNone(problems: readonly string[]): void {
  expect(problems.join('\n')).toBe('');
}

describe('in all sources', () => {
  it.each(Object.entries(RULES))('%s', (_, rule) => {
    expectNone(sources.flatMap((source) => rule(source).map((one) => `${source.path}: ${one}`)));
  });
});

describe('a rule notices', () => {
  const HEAD = '// What this is.\n';

  it.each([
    ['imports', 'src/raft/raft.ts', `import { a } from '../server/a.ts';`],
    ['imports', 'src/h2/a.ts', `type A = import('../server/a.ts').A;`],
    ['imports', 'src/h2/a.ts', `export * from '../../test/support/a.ts';`],
    ['imports', 'src/h2/a.ts', `await import('./a.test.ts');`],
    ['imports', 'src/proxy/a.ts', `import { a } from '../etcdctl/a.ts';`],
    ['imports', 'src/lab/a.ts', `import type { A } from '../embed/a.ts';`],
    ['imports', 'src/simulation/a.ts', `import { a } from '../embed/time/time.ts';`],
    ['imports', 'src/dev/a.ts', `import { Host } from '../embed/group/host.ts';`],
    ['imports', 'src/dev/a.ts', `import { a } from '../etcdctl/a.ts';`],
    ['each package', 'src/h2/a.ts', `import { parse } from 'yaml';`],
    ['each package', 'src/h2/a.ts', `import { readFileSync } from 'fs';`],
    ['deterministic', 'src/raft/raft.ts', 'Date.now();'],
    ['deterministic', 'src/raft/raft.ts', 'globalThis.Date.now();'],
    ['deterministic', 'src/raft/raft.ts', `globalThis['Date'].now();`],
    ['deterministic', 'src/raft/raft.ts', 'const { Date: D } = globalThis;'],
    ['deterministic', 'src/raft/raft.ts', 'const { random } = Math;'],
    ['deterministic', 'src/raft/raft.ts', `Math['random']();`],
    ['deterministic', 'src/raft/raft.ts', `console.log('a');`],
    ['deterministic', 'src/raft/raft.ts', `import { now } from 'node:os';`],
    ['deterministic', 'src/base/types.ts', 'performance.now();'],
    ['the state machine', 'src/raft/raft.ts', 'const f = async () => {};'],
    ['the state machine', 'src/raft/raft.ts', 'class A { async f() {} }'],
    ['who stands', 'src/server/a.ts', `import type { KvStore } from '../mvcc/store.ts';`],
    ['timers', 'src/h2/a.ts', 'globalThis.setTimeout(f, 1);'],
    ['timers', 'src/h2/a.ts', `import timers from 'node:timers/promises';`],
    ['timers', 'src/h2/a.ts', 'AbortSignal.timeout(1);'],
    ['timers', 'src/h2/a.ts', 'Math.random();'],
    ['lines', 'src/h2/a.ts', `'${'a'.repeat(COLUMNS_MAX)}';`],
    ['there is no way', 'src/h2/a.ts', 'let a: any;'],
    ['there is no way', 'src/h2/a.ts', 'a!.b;'],
    ['there is no way', 'src/h2/a.ts', 'enum A {}'],
    ['there is no way', 'src/h2/a.ts', 'export default 1;'],
    ['there is no way', 'src/h2/a.ts', 'const a = 1; export { a as default };'],
    ['there is no way', 'src/h2/a.ts', 'try { f(); } catch {}'],
    ['there is no way', 'src/h2/a.ts', 'try { f(); } catch (error) {\n}'],
    ['there is no way', 'src/h2/a.test.ts', `it.${'skip'}('a', f);`],
    ['there is no way', 'src/h2/a.test.ts', `describe.each([1]).${'only'}('a', f);`],
    ['there is no way', 'src/h2/a.test.ts', `it('a', { retry: 2 }, f);`],
    ['there is no unfinished', 'src/h2/a.ts', `// ${'TO' + 'DO'}: more`],
    ['there is no unfinished', 'src/h2/a.ts', `// @ts-${'expect'}-error`],
  ])('%s: %s: %s', (name, path, text) => {
    const broken = Object.entries(RULES)
      .filter(([, rule]) => rule(read(path, HEAD + text)).length > 0)
      .map(([rule]) => rule);
    expect(broken).toContainEqual(expect.stringMatching(`^${name}`));
  });

  it('a file without a head', () => {
    const rule = RULES['a file says at its head what it is'];
    expect(rule?.(read('src/h2/a.ts', 'export {};'))).toEqual(['no comment']);
  });
});

/** One cycle for each import that leads back to a file still being visited. Types count. */
function importCycles(files: readonly Source[]): readonly string[] {
  const unvisited = new Map(files.map(({ path, imports }) => [path, imports]));
  const visit = (path: string, trail: readonly string[]): string[] => {
    if (trail.includes(path)) return [[...trail.slice(trail.indexOf(path)), path].join(' > ')];
    const imports = unvisited.get(path) ?? [];
    unvisited.delete(path);
    return imports.flatMap(({ specifier }) =>
      visit(join(dirname(path), specifier), [...trail, path]),
    );
  };
  return files.flatMap(({ path }) => visit(path, []));
}

describe('an import cycle', () => {
  it('is nowhere', () => {
    expectNone(importCycles(programs.map((path) => byPath.get(path) ?? read(path))));
  });

  it.each([
    `import { a } from '../a.ts';`,
    `import type { A } from '../a.ts';`,
    `export type { A } from '../a.ts';`,
    `type A = import('../a.ts').A;`,
    `await import('../a.ts');`,
  ])('is found when it closes with %s', (text) => {
    const files = [
      read('src/main.ts', `import './a.ts'; import './b.ts';`),
      read('src/a.ts', `import './b.ts';`),
      read('src/b.ts', `import './c/c.ts';`),
    ];
    expect(importCycles([...files, read('src/c/c.ts', '')])).toEqual([]);
    expect(importCycles([...files, read('src/c/c.ts', text)])).toEqual([
      'src/a.ts > src/b.ts > src/c/c.ts > src/a.ts',
    ]);
  });
});

it('every room has its floor', () => {
  const rooms = new Set(product.map(({ path }) => roomOf(path)));
  expect(FLOORS.flat().toSorted()).toEqual([...rooms].toSorted());
});

it('packages are asked for where they are needed', () => {
  const imports = product.flatMap((source) => source.imports);
  const used = new Set(imports.flatMap(({ specifier }) => packageOf(specifier) ?? []));
  const manifest = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'));
  const needed = { ...manifest.dependencies, ...manifest.peerDependencies };
  expect([...Object.keys(needed), ...BUNDLED].sort()).toEqual([...used].sort());
  expect(Object.keys(manifest.devDependencies)).toEqual(
    expect.arrayContaining([...BUNDLED, ...TEST_PACKAGES]),
  );
});

describe('documents', () => {
  const texts = documents.map((path) => ({ path, text: readFileSync(join(ROOT, path), 'utf8') }));
  const pages = texts.filter(({ path }) => path.endsWith('.md'));

  function found(files: readonly { path: string; text: string }[], pattern: RegExp): string[] {
    return files.flatMap(({ path, text }) =>
      linesMatching(text, pattern).map((line) => `${path}:${line}`),
    );
  }

  it('and sources name no place on a particular machine', () => {
    const places = /(?<![\w.$])\/(?:work|root|home|Users)\/|\/tmp\/(?:lab|bash)/;
    expectNone(found([...sources, ...texts], places));
  });

  it('lock packages without the address they came from', () => {
    expectNone(found(texts, /"resolved":/));
  });

  it('speak of sources that exist', () => {
    // Decisions and changes tell of what there was.
    const current = pages.filter(({ path }) => !/decisions\/|CHANGELOG/.test(path));
    expectNone(
      current.flatMap(({ path, text }) =>
        [...text.matchAll(/`([\w-]+\/[\w./-]+\.(?:tsx?|mjs))`/g)]
          .filter(([, name]) => !programs.some((program) => `/${program}`.endsWith(`/${name}`)))
          .map(([, name]) => `${path}: ${name}`),
      ),
    );
  });

  it('show every known difference from etcd with a test', () => {
    const { text } = must(
      pages.find(({ path }) => path === 'docs/compat.md'),
      'the list',
    );
    const tables = text.split('\n\n').filter((block) => block.startsWith('| id |'));
    const rows = tables.flatMap((table) => table.trim().split('\n').slice(2));
    expect(rows.length).toBeGreaterThan(10);
    const ids = rows.map((row) => row.split('|')[1]?.trim() ?? '');
    expectNone(ids.filter((id, i) => !/^[A-Z]\d+$/.test(id) || ids.indexOf(id) !== i));
    const problems = rows.flatMap((row, i) => {
      const tests = row.split('|').at(-2)?.split(',') ?? [];
      return tests
        .map((name) => name.trim())
        .filter((name) => !byPath.has(/^`(.+\.test\.ts)`$/.exec(name)?.[1] ?? ''))
        .map((name) => `${ids[i]}: ${name} is no test`);
    });
    expectNone(problems);
  });
});
