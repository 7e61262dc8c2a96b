// Every flag of a command, and every feature gate, is read by the code that it is declared for, or
// listed here as having no effect. The sources are read as syntax trees; no command is run.
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type ESTree, parseSync } from 'rolldown/utils';
import { expect, it } from 'vitest';
import { type Command, nameOf } from '../cli/commands/command.ts';
import { text } from '../cli/commands/flags.ts';
import { etcdctl } from '../cli/etcdctl/program.ts';
import { program as etcdctlV2 } from '../cli/etcdctl/v2/program.ts';
import { etcdutl } from '../cli/etcdutl/commands.ts';
import { proxies } from '../cli/proxy/commands.ts';
import { featureGateNames } from './kinds.ts';

const SRC = fileURLToPath(new URL('..', import.meta.url));
const DECLARING = ['text', 'isSet', 'int', 'duration'];

interface Place {
  readonly file: string;
  readonly node: ESTree.Node;
}

const files = readdirSync(SRC, { recursive: true, encoding: 'utf8' })
  .map((file) => file.replaceAll('\\', '/'))
  .filter((file) => /(?<!\.test)\.ts$/.test(file) && !file.startsWith('codec/'));
const trees = new Map(
  files.map((file) => [file, parseSync(file, readFileSync(join(SRC, file), 'utf8')).program]),
);

/** Visits a node and, unless `visit` returns false, everything below it. */
function walk(node: unknown, visit: (node: ESTree.Node) => boolean | undefined): void {
  if (typeof node !== 'object' || node === null) return;
  if ('type' in node && visit(node as ESTree.Node) === false) return;
  for (const child of Object.values(node)) walk(child, visit);
}

const textOf = (node: ESTree.Node | null | undefined): unknown =>
  node?.type === 'Literal' && node.value;
const identifierOf = (node: ESTree.Node): string => (node.type === 'Identifier' ? node.name : '');

function propertyOf(node: ESTree.Node, name: string): ESTree.Node | undefined {
  if (node.type !== 'ObjectExpression') return undefined;
  const properties = node.properties.filter((each) => each.type === 'Property');
  return properties.find(({ key }) => identifierOf(key) === name)?.value;
}

/** The top-level declaration that a name in a file refers to. */
function declarationOf(file: string, name: string): Place | undefined {
  for (const statement of trees.get(file)?.body ?? []) {
    const node = statement.type === 'ExportNamedDeclaration' ? statement.declaration : statement;
    if (node?.type === 'ImportDeclaration') {
      if (!node.specifiers.some(({ local }) => local.name === name)) continue;
      return declarationOf(join(dirname(file), node.source.value).replaceAll('\\', '/'), name);
    }
    const declared = node?.type === 'VariableDeclaration' ? node.declarations : [node];
    const found = declared.find(
      (one) => one && 'id' in one && one.id && identifierOf(one.id) === name,
    );
    if (found) return { file, node: found };
  }
  return undefined;
}

function declaresFlag(node: ESTree.Node): boolean {
  if (node.type !== 'CallExpression') return Boolean(propertyOf(node, 'usage'));
  return DECLARING.includes(identifierOf(node.callee)) && node.arguments.length > 1;
}

/** The strings in calls and lists of the code at these places, and of code that it refers to. */
function stringsPassed(places: readonly Place[]): ReadonlySet<unknown> {
  const strings = new Set<unknown>();
  const reached = new Map(places.map(({ node, file }) => [node, file]));
  const seen = new Set<string>();
  for (const [root, file] of reached) {
    walk(root, (node) => {
      if (declaresFlag(node)) return false;
      if (node.type === 'CallExpression')
        for (const each of node.arguments) strings.add(textOf(each));
      if (node.type === 'ArrayExpression')
        for (const each of node.elements) strings.add(textOf(each));
      if (node.type !== 'Identifier' || seen.has(`${file} ${node.name}`)) return true;
      seen.add(`${file} ${node.name}`);
      const found = declarationOf(file, node.name);
      if (found) reached.set(found.node, found.file);
      return true;
    });
  }
  return strings;
}

const definitions: (Place & { readonly use: unknown; readonly shorts: unknown[] | null })[] = [];
for (const [file, tree] of trees) {
  if (!/^cli\/(etcdctl|etcdutl|proxy)\//.test(file)) continue;
  walk(tree, (node) => {
    const [use, short] = [textOf(propertyOf(node, 'use')), propertyOf(node, 'short')];
    const shorts = short?.type === 'BinaryExpression' ? null : [textOf(short)];
    if (use) definitions.push({ file, node, use, shorts });
    if (node.type === 'CallExpression')
      definitions.push({ file, node, use: null, shorts: node.arguments.map(textOf) });
    return true;
  });
}

/** The object that defines a command or, if a function builds it, the call with its summary. */
function definitionsOf(directory: string, command: Command): readonly Place[] {
  return definitions.filter(
    ({ file, use, shorts }) =>
      (use ?? command.use) === command.use &&
      (shorts?.includes(command.short) ?? true) &&
      dirname(file) === `cli/${directory}`,
  );
}

function unreadFlags(directory: string, command: Command, above: readonly Place[] = []): string[] {
  const own = definitionsOf(directory, command);
  const places = own.length > 0 ? own : above;
  const flags = [...(command.flags ?? []), ...(command.sharedFlags ?? [])];
  const strings = flags.length > 0 ? stringsPassed(places) : new Set();
  return [
    ...flags.filter(({ name }) => !strings.has(name)).map(({ name }) => `--${name}`),
    ...(command.commands ?? []).flatMap((each) =>
      unreadFlags(directory, each, places).map((flag) => `${nameOf(each)} ${flag}`),
    ),
  ];
}

it.each<[string, Command, readonly string[]]>([
  ['etcdctl', etcdctl, []],
  ['etcdctl/v2', etcdctlV2, ['--no-sync']],
  ['etcdutl', etcdutl, []],
  ['proxy', proxies, []],
])(
  "every flag that a command of %s declares is read by that command's code",
  (directory, program, withoutEffect) => {
    expect(unreadFlags(directory, program)).toEqual(withoutEffect);
  },
);

it('the unread-flag check reports a flag that one command declares and only another command reads', () => {
  const commands = etcdctl.commands?.filter((command) => nameOf(command) === 'put') ?? [];
  const flags = ['lease', 'sort-by'].map((name) => text(name, '', ''));
  expect(commands.flatMap((put) => unreadFlags('etcdctl', { ...put, flags }))).toEqual([
    '--sort-by',
  ]);
});

/** Parsing, validating and logging a setting do not give it an effect. */
const WITHOUT_EFFECT =
  /^config\/(flags|command-line|file|options|validate)\.ts$|^(cli\/lab|kit\/(embed|dev)|ui)\//;

it('the server reads all feature gates except AllAlpha, AllBeta and three unused ones', () => {
  const read = new Set<unknown>();
  for (const [file, tree] of trees) {
    if (WITHOUT_EFFECT.test(file) || /^config\/(kinds|removed-flags)\.ts$/.test(file)) continue;
    walk(tree, (node) => void read.add(textOf(node)));
  }
  expect(featureGateNames.filter((name) => !read.has(name))).toEqual([
    ...['AllAlpha', 'AllBeta'],
    ...['LeaseCheckpointPersist', 'PriorityRequest', 'TxnModeWriteWithSharedBuffer'],
  ]);
});
