/** Tells the user what the check lacks before any cluster starts, and how to supply it. */

import { programName } from '../../../base/program-name.ts';
import type { Call, Flag } from '../../../cli/commands/command.ts';
import { listIn } from '../../config/options.ts';
import type { Caveat } from '../../scenario/result.ts';
import type { Reading } from '../classes.ts';

type Finding = Caveat & Partial<Reading>;

const quoted = (word: string): string =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

const idsOf = (findings: readonly Finding[]): string[] => [
  ...new Set(findings.map(({ id }) => id)),
];

/** Returns the arguments that supply what the findings lack, and the IDs that need `--accept`. */
function additionsFor(findings: readonly Finding[]) {
  // --allow-commands would also run a backup tool, which fails in the sandbox.
  const hasTool = findings.some(({ rule }) => rule === 'backup-tool');
  const isByHand = ({ rule, words = [], needsEdit }: Finding): boolean =>
    (words.length === 0 && !needsEdit) || (hasTool && rule === 'command');
  const words = findings.filter((one) => !isByHand(one)).flatMap((one) => one.words ?? []);
  return { added: [...new Set(words)], byHand: idsOf(findings.filter(isByHand)) };
}

/** Returns the user's command line with further arguments and accepted IDs. */
function commandFor(call: Call, flags: readonly Flag[], added: string[], byHand: string[]): string {
  const accepted = [...listIn(call, 'accept'), ...byHand];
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
  const all = [...counted, ...others];
  if (all.length === 0) return '';
  const defects = open.filter(({ status }) => status === 'failed');
  const edited = idsOf([...defects, ...all.filter(({ needsEdit }) => needsEdit)]);
  const { added, byHand } = additionsFor(all);
  const steps = [
    edited.length > 0 && `Edit your files as these findings say: ${edited.join(', ')}.`,
    added.length + byHand.length > 0 &&
      `${edited.length > 0 ? 'Then' : 'To resolve them,'} run the command below.`,
    added.some((word) => /[A-Z]/.test(word)) &&
      'Replace its words in capitals with your own values.',
    byHand.length > 0 && 'Before you run it, verify that each finding in --accept is harmless.',
  ];
  const lines = [
    counted.length > 0 &&
      `The check cannot pass while these settings are untested: ${idsOf(counted).join(', ')}.`,
    others.length > 0 &&
      `These matter only to the scenarios that --only leaves out: ${idsOf(others).join(', ')}.`,
    steps.filter(Boolean).join(' '),
    added.length + byHand.length > 0 && `  ${commandFor(call, flags, added, byHand)}`,
    counted.length > 0 &&
      call.isSet('run') &&
      'The check tries the scenarios anyway, because they may still find lost commits.',
  ];
  return `${lines.filter(Boolean).join('\n')}\n`;
}
