/** Compares two texts by line, and shortens what they have in common. */

import { diffLines } from 'diff';
import { CR_MARK } from './notation.ts';

/** Limit: the changed lines that are matched up. Beyond it, all lines count as replaced. */
const EDITS_MAX = 2000;
const CONTEXT_LINES = 3;
const CONTEXT_CHARACTERS = 200;
/** A common start or end of replaced lines is left out if it is longer than this. */
const COMMON_CHARACTERS_MAX = 2000;

export interface Hunk {
  readonly kind: 'same' | 'removed' | 'added';
  /** Whole lines, each with its sign. */
  readonly text: string;
}

const SIGNS = { same: '  ', removed: '− ', added: '+ ' } as const;

/** Null stands for a key that does not exist. */
export function hunksOf(before: string | null, after: string | null): readonly Hunk[] {
  const [a = '', b = ''] = [before, after].map((text) => (text === null ? '' : `${text}\n`));
  const parts = diffLines(a, b, { maxEditLength: EDITS_MAX }) ?? [
    { value: a, removed: true, added: false },
    { value: b, removed: false, added: true },
  ];
  return parts.flatMap(({ value, added, removed }, i) => {
    if (value === '') return [];
    const kind = added ? 'added' : removed ? 'removed' : 'same';
    const other = parts[added ? i - 1 : i + 1];
    const isReplaced = kind !== 'same' && (other?.added || other?.removed);
    const text = isReplaced ? withoutCommonEnds(value, other.value) : value;
    const lines = text.replaceAll('\r', CR_MARK).split('\n').slice(0, -1);
    const kept = kind === 'same' ? withoutMiddle(lines) : lines;
    return { kind, text: kept.map((line) => `${SIGNS[kind]}${line}\n`).join('') };
  });
}

function withoutMiddle(lines: readonly string[]): readonly string[] {
  const hidden = lines.length - 2 * CONTEXT_LINES;
  if (hidden <= 1) return lines;
  return [...lines.slice(0, CONTEXT_LINES), `⋯ ${hidden} lines`, ...lines.slice(-CONTEXT_LINES)];
}

/** Brings the change within a long line into view. */
function withoutCommonEnds(text: string, other: string): string {
  const length = Math.min(text.length, other.length);
  let head = 0;
  while (head < length && text[head] === other[head]) head++;
  let tail = 0;
  while (head + tail < length && text.at(-1 - tail) === other.at(-1 - tail)) tail++;
  const [start = 0, end = 0] = [head, tail].map((common) =>
    common > COMMON_CHARACTERS_MAX ? common - CONTEXT_CHARACTERS : 0,
  );
  return [
    start > 0 ? `⋯ ${start} equal characters ⋯` : '',
    text.slice(start, text.length - end),
    end > 0 ? `⋯ ${end - 1} equal characters ⋯\n` : '',
  ].join('');
}
