// docs/reference/flags.md is made here, from the table of settings that also makes `--help`. With
// `-u` this test writes the page, without it says whether the page is up to date.
import { expect, it } from 'vitest';
import { flagsText } from '../../src/config/command-line.ts';
import {
  type FlagName,
  flagGroups,
  flagNames,
  inertFlags,
  specOf,
} from '../../src/config/flags.ts';

const HEAD = `# Server flags

This page lists every setting of the server, in the order of \`etcd-node --help\`. They are those of etcd 3.7, and
[some extensions](#extensions-that-etcd-does-not-have). \`--version\` prints the version.

Each flag is also an environment variable (\`ETCD_DATA_DIR\`), a camelCase option
(\`startEtcd({ dataDir })\`) and a key in the configuration file. In the test kit, \`--log-level\`, \`--ext-behave-as\` and
\`--ext-order-seed\` are \`log\`, \`behaveAs\` and \`orderSeed\`.

Most flags of etcd 3.4 to 3.6 that 3.7 removed are translated or ignored, with a warning. Those
that ask for v2 discovery or the v2 proxy [fail the start](compat.md#configuration).

## Configuration file

\`--config-file\` reads up to 1 MiB of YAML or JSON, in UTF-8, or in UTF-16 with a BOM. With it, flags and variables are ignored.
A key is the name of its flag, as in \`data-dir: /var/lib/etcd\`, unless the tables below give another. A dot in a key stands for a nested block:

\`\`\`yaml
client-transport-security:
  cert-file: /etc/etcd/server.crt
\`\`\`

A text setting keeps its spelling, so \`name: 1.10\` is not read as the number 1.1. As in
etcd, \`n\`, \`yes\`, \`on\` and \`off\` are booleans, so quote them in a name. Unknown and repeated settings log a warning, or stop the start if they concern access, backups or the audit log.

A member without data also refuses to start if \`data-dir\`, \`initial-cluster\`, \`discovery-srv\`, \`discovery-endpoints\` or \`ext-join\` is given in a form that is ignored, and nothing else sets it.
Such forms are a misspelled key or variable, and a flag or variable beside \`--config-file\`.
`;

function table(title: string, head: readonly string[], rows: readonly string[][]): string {
  const line = (cells: readonly string[]) =>
    `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |\n`;
  return `## ${title}\n\n${line(head)}|${'---|'.repeat(head.length)}\n${rows.map(line).join('')}`;
}

const code = (text: unknown): string => (text === '' ? '' : `\`${text}\``);

function rowOf(name: FlagName): string[] {
  const { kind, default: value, help, yaml = name } = specOf(name);
  const sentences = [help];
  if (inertFlags.has(name)) sentences.push('It has no effect in this server.');
  if (yaml === null) sentences.push('A file cannot set it.');
  else if (yaml !== name) sentences.push(`In a file, it is ${code(yaml)}.`);
  return [code(`--${name}`), code(kind.show(value)), sentences.join(' ')];
}

function generatePage(): string {
  const groups = flagGroups.map(({ title, names }) =>
    table(title, ['flag', 'default', 'description'], names.map(rowOf)),
  );
  const gates = [...flagsText().matchAll(/(\w+)=true\|false \((\w+) - default=(\w+)\)/g)].map(
    ([, name, stage = '', value]) => [code(name), code(value), stage.toLowerCase()],
  );
  const fileOnly = flagNames
    .filter((name) => specOf(name).fileOnly)
    .map((name) => [code(specOf(name).yaml), specOf(name).help]);
  const inert = [...inertFlags].sort().map((name) => code(`--${name}`));
  return [
    HEAD,
    ...groups,
    `## Flags without effect\n\nThese only log a warning: ${inert.join(', ')}.\n`,
    table('Feature gates', ['name in `--feature-gates`', 'default', 'stage'], gates),
    table('Keys without a flag', ['key', 'description'], fileOnly),
  ].join('\n');
}

it('the flags page is up to date', async () => {
  await expect(generatePage()).toMatchFileSnapshot('../../docs/reference/flags.md');
});

it('the flags page names every setting, and the feature gates', () => {
  const page = generatePage();
  const names = flagNames.map((name) => (specOf(name).fileOnly ? specOf(name).yaml : `--${name}`));
  expect(names).toContain('--data-dir');
  expect([...names, 'InitialCorruptCheck'].filter((name) => !page.includes(code(name)))).toEqual(
    [],
  );
});
