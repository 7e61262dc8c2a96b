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
  /** The labels of the malformed blocks. A block commented out with `#` is not listed. */
  readonly damaged: readonly string[];
}

const BEGIN = '-----BEGIN ';
const END = '-----END ';
const DASHES = '-----';
/** Matches blocks whose line breaks have become spaces, as after an unquoted `echo $CERT`. */
const FOLDED = /(-----BEGIN [^-]+-----)([A-Za-z\d+/= \t]*)(-----END [^-]+-----)[ \t]*/gy;
/** Matches END and BEGIN on one line, which `cat` produces if a file has no final newline. */
const JOINED = /^(-----END [^-]+-----)[ \t]*(?=-----BEGIN )/;
/** Matches no-break spaces and the BOM, which `cat` can leave in the middle of a file. */
const NO_BREAK_SPACES = /[\u00a0\u2007\u202f\ufeff]/g;
/** Matches the white space between the start of a line and a BEGIN marker. */
const INDENTED = /^\ufeff?[ \t\u00a0\u2007\u202f][ \t\u00a0\u2007\u202f\ufeff]*(?=-----BEGIN )/gm;
const BASE64 = /^[A-Za-z\d+/]*={0,2}$/;

/** Reads trusted CAs. Safety: as in Go, an indented one is retired. It counts as damaged. */
export function readCaPem(input: Buffer | string): Pem {
  return readPem(textOf(input).replace(INDENTED, 'indented '));
}

export function readPem(input: Buffer | string): Pem {
  const blocks: PemBlock[] = [];
  const damaged: string[] = [];
  let open: { label: string; lines: string[] } | null = null;
  let isAbandoned = false;
  for (const line of linesOf(input)) {
    if (open !== null && line.startsWith(END)) {
      // If an END line has a colon and only headers precede it in the block, Go takes it for
      // another header and then ignores the rest of the file. This reader does the same.
      isAbandoned ||= isHeader(line) && open.lines.every(isHeader);
      const isComplete = !isAbandoned && line === END + open.label + DASHES;
      const block = isComplete ? blockOf(open.label, open.lines) : null;
      if (block !== null) {
        blocks.push(block);
        damaged.pop();
      }
      open = null;
    }
    const begin = line.lastIndexOf(BEGIN.trimEnd());
    if (begin < 0) {
      open?.lines.push(line);
      continue;
    }
    const rest = line.slice(begin + BEGIN.length);
    const isMarker = begin === 0 && line.startsWith(BEGIN) && rest.endsWith(DASHES);
    open = isMarker ? { label: rest.slice(0, -DASHES.length), lines: [] } : null;
    // A block counts as damaged until its END line.
    if (!line.startsWith('#')) damaged.push(rest.replace(/-.*/, ''));
  }
  return { blocks, damaged };
}

function linesOf(input: Buffer | string): readonly string[] {
  return textOf(input)
    .split(/\r\n?|\n/)
    .map((line) => trimmed(line.replace(NO_BREAK_SPACES, ' ')))
    .flatMap((line) => line.replace(JOINED, '$1\n').split('\n'))
    .flatMap((line) => line.replace(FOLDED, '$1\n$2\n$3\n').split('\n'));
}

/**
 * Trims only spaces and tabs. `String.trim` would also remove a form feed, for example, and so
 * accept a block that Go ignores.
 */
function trimmed(line: string): string {
  const start = line.search(/[^ \t]/);
  if (start < 0) return '';
  let end = line.length;
  while (line[end - 1] === ' ' || line[end - 1] === '\t') end--;
  return line.slice(start, end);
}

function isHeader(line: string): boolean {
  return line.includes(':');
}

function textOf(input: Buffer | string): string {
  if (typeof input === 'string') return input;
  const encoding = encodingOf(input);
  // Comments between blocks may be in any encoding, so invalid bytes are not an error.
  return encoding === 'utf-32' ? '' : new TextDecoder(encoding).decode(input);
}

function blockOf(label: string, lines: readonly string[]): PemBlock | null {
  const start = lines.findIndex((line) => !isHeader(line));
  if (start < 0) return lines.length === 0 ? { label, bytes: Buffer.alloc(0) } : null;
  const body = lines.slice(start).join('').replace(/[ \t]/g, '');
  // Validate first: `Buffer.from` silently skips non-base64 characters, such as a comment's `#`.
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
 * Re-encodes only the valid blocks of `input`, for OpenSSL. Returns a buffer, because Node treats
 * an empty string as an option that is not set.
 */
export function normalizePem(input: Buffer | string, read = readPem): Buffer {
  return Buffer.from(read(input).blocks.map(writePem).join(''));
}
