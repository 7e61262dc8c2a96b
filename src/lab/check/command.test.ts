import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { helpOf } from '../../cli/commands/usage.ts';
import { flag } from '../config/options.ts';
import { runCommand } from '../scenario/command.ts';
import { CLASSES } from './classes.ts';
import { checkCommand } from './command.ts';

it('the help shows no default that the command does not use', () => {
  const lab = {
    use: 'patroni',
    short: '',
    sharedFlags: [flag('dir', 'string', 'patroni-lab', '')],
  };
  for (const command of [checkCommand, runCommand]) {
    expect(helpOf([lab, command]).match(/--dir string|patroni-lab/g)).toEqual(['--dir string']);
  }
  expect(helpOf([lab, checkCommand])).not.toMatch(/--(dcs|members) .*\(default/);
});

/** The rules whose findings have another ID, and how the reference lists that ID. */
const LISTED_AS: Readonly<Record<string, string>> = {
  'ignored-setting': "the setting's path",
  'ignored-harmless': "the setting's path",
  'unknown-setting': "the setting's path",
  'left-out': "the setting's path",
  command: '`callbacks`',
  'backup-tool': '`archive_command`',
  'archive-untested': '`archive-error`',
  'confined-error': '`logged-error`',
};

it.each([
  ['failed', 'Defects'],
  ['unknown', 'Untested settings'],
  ['conditional', 'Conditions'],
])('the reference lists each ID of the class %s under "%s"', (status, heading) => {
  const sections = readFileSync('docs/reference/patroni-check.md', 'utf8').split('\n## ');
  const section = sections.find((one) => one.startsWith(`${heading}\n`));
  const listed = section?.match(/^\|[^|]*/gm)?.join() ?? '';
  const ids = Object.entries(CLASSES).flatMap(([rule, own]) =>
    own.status === status ? (LISTED_AS[rule] ?? `\`${rule}\``) : [],
  );
  expect(ids.filter((id) => !listed.includes(id))).toEqual([]);
});
