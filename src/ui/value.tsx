/** Renders a value as JSON, text or a hex dump, and the diff between two values. */

import { useMemo, useState } from 'preact/hooks';
import { type Bytes, textOf } from './bytes.ts';
import { copy } from './clipboard.ts';
import { hunksOf } from './difference.ts';
import { indented, tokensOf } from './json.ts';

type Form = 'json' | 'text' | 'bytes';

/** Limit: the characters rendered until the user clicks "Show all". */
const SHOWN_MAX = 64 * 1024;
/** Limit: the JSON format is not offered for values with more characters than this. */
const JSON_MAX = 256 * 1024;
const BYTES_PER_LINE = 16;
const HEX_BYTES_MAX = 4096;

/** Returns the formats in which the value can be shown, most readable first. */
function formsOf(value: Bytes): readonly Form[] {
  const text = textOf(value);
  if (text === null) return ['bytes'];
  return text.length > JSON_MAX || indented(text) === null
    ? ['text', 'bytes']
    : ['json', 'text', 'bytes'];
}

/** Shows a value, with a choice of its formats. Copy takes it as it is stored. */
export function Forms({ value }: { value: Bytes }) {
  const forms = useMemo(() => formsOf(value), [value]);
  const [wanted, setWanted] = useState<Form | null>(null);
  const form = wanted !== null && forms.includes(wanted) ? wanted : (forms[0] ?? 'text');
  const [copied, setCopied] = useState<Bytes | null>(null);
  return (
    <>
      <nav class="forms" aria-label="Format">
        {forms.length > 1 &&
          forms.map((one) => (
            <button type="button" aria-pressed={one === form} onClick={() => setWanted(one)}>
              {one}
            </button>
          ))}
        <button type="button" class="copy" onClick={() => setCopied(copy(value) ? value : null)}>
          {copied === value ? 'Copied' : 'Copy'}
          {!forms.includes('text') && ' as base64'}
        </button>
      </nav>
      <Value value={value} form={form} />
    </>
  );
}

function Value({ value, form }: { value: Bytes; form: Form }) {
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

/** Null stands for a key that does not exist. */
export function Difference({ before, after }: Record<'before' | 'after', Bytes | null>) {
  const [isWhole, setWhole] = useState(false);
  const hunks = useMemo(() => hunksOf(...comparable(before, after)), [before, after]);
  return (
    <>
      {before === after && <p class="dim">The value did not change.</p>}
      <pre class="value">
        {hunks.map(({ kind, text }) => {
          const part =
            isWhole || text.length <= SHOWN_MAX ? text : `${text.slice(0, SHOWN_MAX)}…\n`;
          return kind === 'same' ? part : kind === 'added' ? <ins>{part}</ins> : <del>{part}</del>;
        })}
      </pre>
      {!isWhole && hunks.some(({ text }) => text.length > SHOWN_MAX) && (
        <button type="button" onClick={() => setWhole(true)}>
          Show the whole difference
        </button>
      )}
    </>
  );
}

/** Renders both values in their most readable common format that does not hide the change. */
function comparable(before: Bytes | null, after: Bytes | null): [string | null, string | null] {
  const values = [before, after].filter((value) => value !== null);
  const [one = [], other = one] = values.map(formsOf);
  for (const form of one.filter((each) => other.includes(each))) {
    const [a = null, b = null] = [before, after].map((value) => value && readable(value, form));
    if (a !== b) return [a, b];
  }
  const same = after && readable(after, one[0] ?? 'text');
  return [same, same];
}

function readable(value: Bytes, form: Form): string {
  const text = form === 'bytes' ? null : textOf(value);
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
