/** Renders a value as JSON, text or a hex dump, and the diff between two values. */

import { diffLines } from 'diff';
import { useMemo, useState } from 'preact/hooks';
import { type Bytes, textOf } from './bytes.ts';
import { indented, tokensOf } from './json.ts';

export type Form = 'json' | 'text' | 'bytes';

/** Limit: the characters rendered until the user clicks "Show all". */
const SHOWN_MAX = 64 * 1024;
/** Limit: the JSON format is not offered for values with more characters than this. */
const JSON_MAX = 256 * 1024;
const BYTES_PER_LINE = 16;
const HEX_BYTES_MAX = 4096;
/** Limit: the changed lines in a diff. Beyond it, only the new value is shown. */
const EDITS_MAX = 2000;

/** Returns the formats in which the value can be shown, most readable first. */
export function formsOf(value: Bytes): readonly Form[] {
  const text = textOf(value);
  if (text === null) return ['bytes'];
  return text.length > JSON_MAX || indented(text) === null
    ? ['text', 'bytes']
    : ['json', 'text', 'bytes'];
}

export function Value({ value, form }: { value: Bytes; form: Form }) {
  const [isWhole, setWhole] = useState(false);
  const whole = useMemo(() => (form === 'bytes' ? value : readable(value, form)), [value, form]);
  const max = form === 'bytes' ? HEX_BYTES_MAX : SHOWN_MAX;
  const part = isWhole ? whole : whole.slice(0, max);
  return (
    <>
      <pre class="value" data-form={form}>
        {value === '' && <span class="dim">empty</span>}
        {form === 'bytes' ? hexOf(part) : form === 'json' ? <Json text={part} /> : part}
      </pre>
      {part.length < whole.length && (
        <button type="button" onClick={() => setWhole(true)}>
          Show all {sizeOf(value.length)}
        </button>
      )}
    </>
  );
}

function Json({ text }: { text: string }) {
  return (
    <>
      {tokensOf(text).map(({ kind, text: token }) =>
        kind === null ? token : <span class={`json-${kind}`}>{token}</span>,
      )}
    </>
  );
}

export function Difference({ before, after }: { before: Bytes; after: Bytes }) {
  const form = formsOf(before)[0] === formsOf(after)[0] ? formsOf(after)[0] : 'text';
  const [a, b] = [before, after].map((value) => `${readable(value, form ?? 'text')}\n`);
  const parts = useMemo(() => diffLines(a ?? '', b ?? '', { maxEditLength: EDITS_MAX }), [a, b]);
  if (parts === undefined) return <Value value={after} form={form ?? 'text'} />;
  return (
    <pre class="value">
      {parts.map(({ value, added = false, removed = false }) => {
        if (!added && !removed) return <Unchanged lines={value} />;
        const mark = added ? '+ ' : '− ';
        const lines = value.slice(0, SHOWN_MAX).replace(/^(?=.|\n)/gm, mark);
        return added ? <ins>{lines}</ins> : <del>{lines}</del>;
      })}
    </pre>
  );
}

const CONTEXT_LINES = 3;

/** Renders the unchanged lines of a diff, collapsing the middle of a long run. */
function Unchanged({ lines }: { lines: string }) {
  const all = lines.split('\n').slice(0, -1);
  const hidden = all.length - 2 * CONTEXT_LINES;
  const text = (some: readonly string[]) => some.map((line) => `  ${line}\n`).join('');
  if (hidden <= 1) return <>{text(all)}</>;
  return (
    <>
      {text(all.slice(0, CONTEXT_LINES))}
      <span class="dim">{`  ⋯ ${hidden} lines\n`}</span>
      {text(all.slice(-CONTEXT_LINES))}
    </>
  );
}

function readable(value: Bytes, form: Form): string {
  const text = textOf(value);
  if (text === null) return hexOf(value);
  return form === 'json' ? (indented(text) ?? text) : text;
}

function hexOf(bytes: Bytes): string {
  const lines: string[] = [];
  for (let at = 0; at < bytes.length; at += BYTES_PER_LINE) {
    const line = bytes.slice(at, at + BYTES_PER_LINE);
    const hex = [...line].map((byte) => byte.charCodeAt(0).toString(16).padStart(2, '0')).join(' ');
    const place = at.toString(16).padStart(6, '0');
    lines.push(`${place}  ${hex.padEnd(3 * BYTES_PER_LINE)} ${line.replace(/[^ -~]/g, '·')}`);
  }
  return lines.join('\n');
}

export function sizeOf(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  const size = bytes / 1024 ** power;
  return `${size >= 100 || power === 0 ? Math.round(size) : size.toPrecision(3)} ${units[power]}`;
}
