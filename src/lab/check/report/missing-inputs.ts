/** Tells the user what the check lacks before any cluster starts, and how to supply it. */

import { programName } from '../../../base/program-name.ts';
import type { Call, Flag } from '../../../cli/commands/command.ts';
import { listIn } from '../../config/options.ts';
import type { Caveat } from '../../scenario/result.ts';
import { CLASSES, type Rule } from '../classes.ts';

type Finding = Caveat & { readonly rule?: Rule };

const quoted = (word: string): string =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

const idsOf = (findings: readonly Finding[]): string[] => [
  ...new Set(findings.map(({ id }) => id)),
];

/** The arguments that supply what a finding lacks. It has none if only `--accept` settles it. */
function wordsFor({ rule }: Finding): readonly string[] {
  const own = rule && CLASSES[rule];
  return own && 'words' in own ? own.words : [];
}

/** Returns the user's command line with what would settle all these findings. */
function commandFor(call: Call, flags: readonly Flag[], findings: readonly Finding[]): string {
  // --allow-commands would also run a backup tool, which fails in the sandbox.
  const hasTool = findings.some(({ rule }) => rule === 'backup-tool');
  const isByHand = (one: Finding): boolean =>
    wordsFor(one).length === 0 || (hasTool && one.rule === 'command');
  const byHand = findings.filter(isByHand);
  const added = [...new Set(findings.filter((one) => !isByHand(one)).flatMap(wordsFor))];
  const accepted = [...listIn(call, 'accept'), ...idsOf(byHand)];
  const isReplaced = (name: string): boolean =>
    name === 'accept' || added.some((word) => word.split('=')[0] === `--${name}`);
  const given = flags
    .filter(({ name }) => call.isGiven(name) && !isReplaced(name))
    .map(({ name, kind }) =>
      kind === 'bool' && call.isSet(name) ? `--${name}` : `--${name}=${call.flag(name)}`,
    );
  const words = [
    ...call.args,
    ...added.filter((word) => !word.startsWith('--')),
    ...given,
    ...added.filter((word) => word.startsWith('--')),
    ...(accepted.length > 0 ? [`--accept=${accepted}`] : []),
  ];
  return `${programName()} lab patroni check ${words.map(quoted).join(' ')}`;
}

/**
 * Describes the untested findings, or returns ''. `open` count in this check, and `skipped` only in
 * the failures that `--only` leaves out.
 */
export function describeMissing(
  call: Call,
  flags: readonly Flag[],
  open: readonly Finding[],
  skipped: readonly Finding[],
): string {
  const [counted = [], others = []] = [open, skipped].map((all) =>
    all.filter(({ status }) => status === 'unknown'),
  );
  if (counted.length + others.length === 0) return '';
  const lines = [
    counted.length > 0 && `These findings rule out exit code 0: ${idsOf(counted).join(', ')}.`,
    others.length > 0 &&
      `These matter only to the scenarios that --only leaves out: ${idsOf(others).join(', ')}.`,
    'To resolve them, run the command below. First replace any words in capitals with your own ' +
      'values, and verify that any finding in --accept is harmless.',
    `  ${commandFor(call, flags, [...counted, ...others])}`,
    counted.length > 0 &&
      call.isSet('run') &&
      'The scenarios run anyway, because they may still find lost commits.',
  ];
  return `${lines.filter(Boolean).join('\n')}\n`;
}
