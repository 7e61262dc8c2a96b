/**
 * The only reader of PEM. It follows Go's encoding/pem: a block begins at a marker that starts a
 * line, so a block that is commented out does not exist. Unlike Go, it first undoes what editors and
 * shells do to a file: another encoding, other line endings, indentation and lost line breaks.
 *
 * Safety: OpenSSL has rules of its own, so it gets only what `writePem` wrote.
 */

import { encodingOf } from './text-file.ts';

export interface PemBlock {
  readonly label: string;
  /** Lines such as `Proc-Type: 4,ENCRYPTED`. */
  readonly headers?: readonly string[];
  readonly bytes: Buffer;
}

export interface Pem {
  readonly blocks: readonly PemBlock[];
  /** The labels of BEGIN markers that yield no block, except in lines that start with `#`. */
  readonly damaged: readonly string[];
}

const BEGIN = '-----BEGIN ';
const END = '-----END ';
const DASHES = '-----';
/** Whole blocks at the start of a line, as `echo $CERT` prints them. */
const FOLDED = /(-----BEGIN [^-]+-----)([A-Za-z\d+/= ]*)(-----END [^-]+-----) */gy;
/** What `cat` makes of two files if the first has no final newline. */
const JOINED = /^(-----END [^-]+-----) *(?=-----BEGIN )/;
const BASE64 = /^[A-Za-z\d+/]*={0,2}$/;

export function readPem(input: Buffer | string): Pem {
  const blocks: PemBlock[] = [];
  const damaged: string[] = [];
  let open: { label: string; lines: string[] } | null = null;
  for (const line of linesOf(input)) {
    if (open !== null && line.startsWith(END)) {
      const block = line === END + open.label + DASHES ? blockOf(open.label, open.lines) : null;
      if (block !== null) {
        blocks.push(block);
        damaged.pop();
      }
      open = null;
    }
    const begin = line.lastIndexOf(BEGIN);
    if (begin < 0) {
      open?.lines.push(line);
      continue;
    }
    const rest = line.slice(begin + BEGIN.length);
    const isMarker = begin === 0 && rest.endsWith(DASHES);
    open = isMarker ? { label: rest.slice(0, -DASHES.length), lines: [] } : null;
    // A block counts as damaged until its END line.
    if (!line.startsWith('#')) damaged.push(rest.replace(/-.*/, ''));
  }
  return { blocks, damaged };
}

function linesOf(input: Buffer | string): readonly string[] {
  return textOf(input)
    .split(/\r\n?|\n/)
    .map((line) => line.replace(/\s/g, ' ').trim())
    .flatMap((line) => line.replace(JOINED, '$1\n').split('\n'))
    .flatMap((line) => line.replace(FOLDED, '$1\n$2\n$3\n').split('\n'));
}

function textOf(input: Buffer | string): string {
  if (typeof input === 'string') return input;
  const encoding = encodingOf(input);
  // Comments between blocks may be in any encoding, so invalid bytes are not an error.
  return encoding === 'utf-32' ? '' : new TextDecoder(encoding).decode(input);
}

function blockOf(label: string, lines: readonly string[]): PemBlock | null {
  const start = lines.findIndex((line) => !line.includes(':'));
  if (start < 0) return lines.length === 0 ? { label, bytes: Buffer.alloc(0) } : null;
  const body = lines.slice(start).join('').replaceAll(' ', '');
  // Node's decoder would skip other characters, such as the `#` of a comment.
  if (body.length % 4 !== 0 || !BASE64.test(body)) return null;
  const bytes = Buffer.from(body, 'base64');
  return start === 0 ? { label, bytes } : { label, headers: lines.slice(0, start), bytes };
}

export function writePem({ label, headers, bytes }: PemBlock): string {
  const head = headers ? `${headers.join('\n')}\n\n` : '';
  const body = bytes.toString('base64').replace(/.{1,64}/g, '$&\n');
  return `${BEGIN}${label}${DASHES}\n${head}${body}${END}${label}${DASHES}\n`;
}

/**
 * The blocks of `input` and nothing else, for OpenSSL. It is a buffer because Node takes an empty
 * string for an option that is not set.
 */
export function normalizePem(input: Buffer | string): Buffer {
  return Buffer.from(readPem(input).blocks.map(writePem).join(''));
}
