// docs/reference/flags.md is made here, from the table of settings that also makes `--help`. With `-u` this
// test writes the page, without it says whether the page is up to date.
import { expect, it } from 'vitest';
import { type FlagName, flagNames, inertFlags, specOf } from '../../src/config/flags.ts';

const HEAD = `# Server flags

The server takes the flags of etcd 3.7. \`etcd-node --help\` lists them and the feature gates, with
defaults and descriptions; this page has the additions and exceptions.

Each flag is also an environment variable (\`ETCD_DATA_DIR\`), a camelCase option
(\`startEtcd({ dataDir })\`) and a key in the [configuration file](files.md).
With \`--config-file\`, flags and variables are ignored.

Most flags of etcd 3.4 to 3.6 that 3.7 removed are translated or ignored, with a warning. Those
that ask for v2 discovery or the v2 proxy [fail the start](compat.md#configuration).
`;

function table(title: string, head: readonly string[], rows: readonly string[][]): string {
  const line = (cells: readonly string[]) =>
    `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |\n`;
  return `## ${title}\n\n${line(head)}|${'---|'.repeat(head.length)}\n${rows.map(line).join('')}`;
}

const code = (text: unknown): string => (text === '' ? '' : `\`${text}\``);
const flag = (name: FlagName): string => code(`--${name}`);

it('docs/reference/flags.md matches the output of --help', async () => {
  const flags = flagNames.filter(
    (name) => !specOf(name).fileOnly && name !== 'version' && name !== 'config-file',
  );
  const extensions = flags
    .filter((name) => name.startsWith('ext-') || name === 'enable-v2')
    .map((name) => {
      const { kind, default: value, help } = specOf(name);
      return [flag(name), code(kind.show(value)), help];
    });
  const blocks = new Map<string, string[]>();
  for (const { yaml } of flags.map(specOf)) {
    if (typeof yaml !== 'string') continue;
    const at = yaml.lastIndexOf('.');
    const block = yaml.slice(0, at);
    blocks.set(block, [...(blocks.get(block) ?? []), code(yaml.slice(at + 1))]);
  }
  const keys = [...blocks].map(([block, names]) => [code(block), names.join(', ')]);
  const keyless = flags.filter((name) => specOf(name).yaml === null).map(flag);
  const fileOnly = flagNames
    .filter((name) => specOf(name).fileOnly)
    .map((name) => [code(specOf(name).yaml), specOf(name).help]);
  const inert = [...inertFlags].sort().map(flag);
  const page = [
    HEAD,
    table('Flags that etcd 3.7 does not have', ['flag', 'default', 'description'], extensions),
    `## Flags without effect\n\nThese only log a warning: ${inert.join(', ')}.\n`,
    table('Blocks of the configuration file', ['block', 'keys'], keys),
    'For example, `--peer-cert-allowed-cn` is `allowed-cn`, and `--discovery-user` is `username`.',
    `These have no key: ${keyless.join(', ')}.\n`,
    table('Keys without a flag', ['key', 'description'], fileOnly),
  ];
  await expect(page.join('\n')).toMatchFileSnapshot('../../docs/reference/flags.md');
});
