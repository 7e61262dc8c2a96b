// The rules of ARCHITECTURE.md that neither the compiler nor Biome can check: imports go down the
// layers, the state machine is deterministic, and no line is packed to get past the formatter.
import { readdirSync, readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { type ESTree, parseSync } from 'rolldown/utils';
import { expect, it } from 'vitest';

const SRC = join(import.meta.dirname, '../../src');

/** The layer of each module, from the table in ARCHITECTURE.md. Paths are relative to src/. */
const LAYERS = new Map(
  [
    ...readFileSync(join(SRC, '../ARCHITECTURE.md'), 'utf8').matchAll(/^\| (\d+) \| `(.+?)` \|/gm),
  ].flatMap(([, layer, modules = '']) => modules.split('` `').map((name) => [name, Number(layer)])),
);
/** These may import each other's types. */
const PURE = ['raft/', 'mvcc/', 'lease/', 'auth/', 'wal/', 'bbolt/'];
/** The test kit's API and its options, which are all that `kit/dev/` may import from the kit's layer. */
const KIT = [
  'kit/embed/member.ts',
  'kit/embed/cluster.ts',
  'kit/embed/options.ts',
  'kit/embed/ignored-options.ts',
  'kit/embed/unhit-fault-error.ts',
];
/** Classes that can change the replicated state. Layers above the replica get a read-only view. */
const STATE = ['StateMachine', 'KvStore', 'Lessor', 'AuthStore', 'WatchHub', 'Members', 'Alarms'];

/** These must not yield to the event loop. */
const SYNCHRONOUS = [
  'raft/',
  'lease/',
  'auth/',
  'replica/apply/auth-apply.ts',
  'replica/apply/state-machine.ts',
  'replica/apply/txn.ts',
];
/** The same calls must have the same effect on every member, here and in all that these import. */
const DETERMINISTIC = [
  ...SYNCHRONOUS,
  'mvcc/',
  'replica/apply/alarms.ts',
  'replica/apply/entry.ts',
];
const PURE_GLOBALS = `undefined Array ArrayBuffer BigInt Buffer DataView Error JSON Map Math Number
  Object Promise RegExp Set SharedArrayBuffer String TextDecoder Uint8Array Uint32Array Int32Array
  Float64Array AbortSignal Event SuppressedError`.split(/\s+/);
/** Used only for hashes. */
const PURE_IMPORTS = ['base/crc32c.ts: node:zlib', 'replica/apply/members.ts: node:crypto'];
/** Everything else uses the `Clock` and `Random` ports, so that it can be simulated. */
const TIMER_OWNERS = [
  'kit/simulation/escapes.ts',
  'kit/simulation/globals.ts',
  'log/write-queue.ts',
  'platform/',
  'cli/commands/srv.ts',
  'cli/etcdctl/',
  'lab/',
  'ui/',
];
/** The places for which a rule below makes an exception. */
const SPECIAL = {
  memoryLimit: 'base/memory-limit.ts',
  version: 'base/version.ts',
  dev: 'kit/dev/',
  kit: 'kit/embed/',
  simulator: 'kit/simulation/',
  warnings: 'kit/embed/warnings.ts',
  replica: 'replica/',
  offlineTools: 'cli/etcdutl/',
};
const TIMERS = /^(set(Timeout|Interval|Immediate)$|AbortSignal.timeout$|Math.random$|node:timers)/;

interface Source {
  readonly path: string;
  /** The source files that it imports. */
  readonly imports: { readonly path: string; readonly typeOnly: boolean }[];
  /** Identifiers, `Object.property` pairs and imported packages; `await` if anything is async. */
  readonly names: string[];
  /** The code for which `isPacked` holds. */
  readonly packed: string[];
}

function parse(path: string, text = readFileSync(join(SRC, path), 'utf8')): Source {
  const source: Source = { path, imports: [], names: [], packed: [] };
  const codeOf = (node: ESTree.Span | null) => (node ? text.slice(node.start, node.end) : '');
  const visit = (node: ESTree.Node, parent: ESTree.Node): void => {
    const from = 'source' in node && node.source ? textOf(node.source) : null;
    const name = from ?? nameOf(node, parent);
    if (from?.startsWith('.')) {
      source.imports.push({ path: posix.join(path, '..', from), typeOnly: isTypeOnly(node) });
    } else if (name !== null) source.names.push(name);
    if (isPacked(node, codeOf)) source.packed.push(codeOf(node));
    for (const child of Object.values(node).flat()) {
      if (typeof child?.type === 'string') visit(child, node);
    }
  };
  const { program, errors } = parseSync(path, text);
  expect(errors, path).toEqual([]);
  visit(program, program);
  return source;
}

/** Whether `node` builds a literal only to take it apart again. A swap has a reason to. */
function isPacked(node: ESTree.Node, codeOf: (node: ESTree.Span | null) => string): boolean {
  if (node.type === 'SpreadElement') {
    return ['ArrayExpression', 'ObjectExpression'].includes(uncast(node.argument)?.type ?? '');
  }
  if (node.type !== 'VariableDeclarator' && node.type !== 'AssignmentExpression') return false;
  const targets = 'id' in node ? node.id : node.left;
  const values = uncast('id' in node ? node.init : node.right);
  if (targets.type !== 'ArrayPattern' || values?.type !== 'ArrayExpression') return false;
  if (values.elements.some((value) => value?.type === 'SpreadElement')) return false;
  const assigned = targets.elements.map(codeOf);
  return !values.elements.every((value) => assigned.includes(codeOf(uncast(value))));
}

function uncast(node: ESTree.Node | null): ESTree.Node | null {
  const isWrapper = node?.type === 'TSAsExpression' || node?.type === 'ParenthesizedExpression';
  return isWrapper ? uncast(node.expression) : node;
}

function isTypeOnly(node: ESTree.Node): boolean {
  if ('importKind' in node) return node.importKind === 'type';
  return 'exportKind' in node ? node.exportKind === 'type' : node.type === 'TSImportType';
}

function textOf(node: ESTree.Node): string | null {
  return node.type === 'Literal' && typeof node.value === 'string' ? node.value : null;
}

/** `globalThis.Date` counts as `Date`, and any indirect use of `Math` as `Math.random`. */
function nameOf(node: ESTree.Node, parent: ESTree.Node): string | null {
  if (node.type === 'AwaitExpression' || ('async' in node && node.async)) return 'await';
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

const within = (path: string, places: readonly string[]) =>
  places.some((place) => path.startsWith(place));
const moduleOf = (path: string) => [...LAYERS.keys()].find((name) => path.startsWith(name)) ?? path;
const layerOf = (path: string) => LAYERS.get(moduleOf(path)) ?? Number.NaN;

const sources = readdirSync(SRC, { recursive: true, encoding: 'utf8' })
  .map((path) => path.replaceAll('\\', '/'))
  .filter((path) => /(?<!\.test)\.tsx?$/.test(path) && !path.startsWith('codec/gen/'))
  .map((path) => parse(path));

const deterministic = new Set(
  sources.map(({ path }) => path).filter((path) => within(path, DETERMINISTIC)),
);
for (const importer of deterministic) {
  for (const { path, typeOnly } of sources.find(({ path }) => path === importer)?.imports ?? []) {
    if (!typeOnly) deterministic.add(path);
  }
}
// It sizes buffers from a value read at startup, which no result of an entry depends on.
deterministic.delete(SPECIAL.memoryLimit);

function mayImport(from: string, { path, typeOnly }: Source['imports'][number]): boolean {
  if (path === '../package.json') return from === SPECIAL.version;
  if (path.endsWith('.test.ts')) return false;
  if (moduleOf(from) === SPECIAL.dev && layerOf(path) === layerOf(SPECIAL.kit))
    return KIT.includes(path);
  // The test kit and the simulator share a warning that appears only once.
  if (moduleOf(from) === SPECIAL.simulator && path === SPECIAL.warnings) return true;
  if (moduleOf(path) === moduleOf(from) || layerOf(path) < layerOf(from)) return true;
  return typeOnly && within(from, PURE) && within(path, PURE);
}

function mayUse(path: string, name: string): boolean {
  if (name === 'await') return !within(path, SYNCHRONOUS);
  // The offline tools have no replica.
  if (STATE.includes(name))
    return layerOf(path) <= layerOf(SPECIAL.replica) || moduleOf(path) === SPECIAL.offlineTools;
  if (!deterministic.has(path)) return !TIMERS.test(name) || within(path, TIMER_OWNERS);
  if (name.startsWith('node:')) return PURE_IMPORTS.includes(`${path}: ${name}`);
  return name in globalThis ? PURE_GLOBALS.includes(name) : !TIMERS.test(name);
}

function violations({ path, imports, names }: Source): string[] {
  return [
    ...imports.filter((one) => !mayImport(path, one)).map((one) => `${path} imports ${one.path}`),
    ...names.filter((name) => !mayUse(path, name)).map((name) => `${path} uses ${name}`),
  ];
}

it('the table of layers lists every module', () => {
  expect(new Set(sources.map(({ path }) => moduleOf(path)))).toEqual(new Set(LAYERS.keys()));
});

/** The places that no longer name any source file, so that a rule about them checks nothing. */
const missing = (places: readonly string[]) =>
  places.filter((place) => !sources.some(({ path }) => path.startsWith(place)));

it('the architecture rules name only files, directories and classes that exist', () => {
  const importers = PURE_IMPORTS.map((entry) => entry.split(':')[0] ?? entry);
  const lists = [PURE, KIT, DETERMINISTIC, TIMER_OWNERS, importers, Object.values(SPECIAL)];
  expect(missing(lists.flat())).toEqual([]);
  expect(STATE.filter((name) => !sources.some(({ names }) => names.includes(name)))).toEqual([]);
  expect(missing(['replica/txn.ts', 'replica/apply/txn.ts'])).toEqual(['replica/txn.ts']);
});

it('modules import only from lower layers, and the state machine uses no nondeterministic API', () => {
  expect(sources.flatMap(violations)).toEqual([]);
});

it.each([
  ['raft/raft.ts', `import type { A } from '../server/a.ts';`],
  ['raft/raft.ts', 'async function f() {}'],
  ['raft/raft.ts', `import 'node:os';`],
  ['base/types.ts', 'Date.now();'],
  ['server/a.ts', 'let store: KvStore;'],
  ['kit/simulation/a.ts', `import '../embed/member.ts';`],
  ['h2/a.ts', 'setTimeout(f);'],
])('the architecture check reports a violation if %s contains `%s`', (path, text) => {
  expect(violations(parse(path, text))).toHaveLength(1);
});

it('the source has no literal that is immediately destructured or spread', () => {
  const found = sources.flatMap(({ path, packed }) => packed.map((code) => `${path}: ${code}`));
  expect(found).toEqual([]);
});

it.each([
  'const [a, b] = [x, y];',
  'const [a, b] = [x, y] as const;',
  '[a, b] = [[], 0];',
  'f({ ...{ a, b }, c });',
  'f([...[a, b], c]);',
])('the style check reports the immediately destructured or spread literal in `%s`', (text) => {
  expect(parse('a.ts', text).packed).toHaveLength(1);
});

it.each([
  '[a[i], a[j]] = [a[j] as T, a[i] as T];',
  'const [first, second] = [...set];',
  'f([...(c ? [a, b] : []), ...[a, b].map(g)]);',
])('the check for needlessly destructured or spread literals accepts `%s`', (text) => {
  expect(parse('a.ts', text).packed).toEqual([]);
});

it("the server's tests start the kit through test/support/kit.ts, which pins the shipped behaviour", () => {
  const root = join(SRC, '..');
  const direct =
    /^import \{[^}]*\bstart(Etcd|Cluster|EtcdInThread)\b[^}]*\} from '\.[^']*\/(index|embed\/.*)\.ts'/m;
  const importers = ['src', 'test']
    .flatMap((top) =>
      readdirSync(join(root, top), { recursive: true }).map((path) => `${top}/${path}`),
    )
    .filter((path) => /^test\/.*\.ts$|\.test\.ts$/.test(path))
    .filter((path) => direct.test(readFileSync(join(root, path), 'utf8')));
  expect(importers).toContain('test/kit/options.test.ts');
  expect(
    importers.filter((path) => !/^(src\/kit|test\/kit|test\/package\/projects)\//.test(path)),
  ).toEqual([]);
});
