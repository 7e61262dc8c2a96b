/** Records a run as a hash of all its events, and keeps its last lines and its counters. */

import { crc32c } from '../../base/crc32c.ts';

const LINES_KEPT = 4000;
const FNV_PRIME = 0x0100_0193;

/** Extra text for a timeline line, excluded from the hash. A function builds the text lazily. */
export type Detail = string | (() => string);

interface Note {
  readonly atMs: number;
  readonly text: string;
  readonly detail: Detail | undefined;
  /** Whether the event is routine, like a call. A failure's message shows only the last few. */
  readonly isRoutine: boolean;
}

export class Trace {
  readonly #isVerbose: boolean;
  readonly counts = new Map<string, number>();
  /** The last lines of a verbose run, including Raft messages. */
  readonly lines: string[] = [];
  /** The most recent events of the user-facing timeline. */
  readonly notes: Note[] = [];
  #a = 0x811c_9dc5;
  #b = 0x1234_5677;

  constructor(isVerbose: boolean) {
    this.#isVerbose = isVerbose;
  }

  get hash(): string {
    const hex = (word: number): string => (word >>> 0).toString(16).padStart(8, '0');
    return hex(this.#a) + hex(this.#b);
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  add(nowMs: number, text: string): void {
    this.mix(nowMs * 1000);
    for (let i = 0; i < text.length; i++) this.mix(text.charCodeAt(i));
    if (this.#isVerbose) keep(this.lines, `${nowMs.toFixed(3)} ${text}`);
  }

  /** Records a frequent event by hashing `bytes`. `text` is called only in a verbose run. */
  addBytes(nowMs: number, bytes: Uint8Array, text: () => string): void {
    this.mix(nowMs * 1000);
    this.mix(crc32c(bytes));
    if (this.#isVerbose) keep(this.lines, `${nowMs.toFixed(3)} ${text()}`);
  }

  note(atMs: number, text: string, isRoutine = false, detail?: Detail): void {
    this.add(atMs, text);
    keep(this.notes, { atMs, text, detail, isRoutine });
  }

  /** Adds the low 32 bits of `word` to the hash. */
  mix(word: number): void {
    this.#a = Math.imul(this.#a ^ word, FNV_PRIME);
    this.#b = Math.imul(this.#b ^ (this.#a >>> 15), FNV_PRIME);
  }
}

function keep<T>(list: T[], item: T): void {
  if (list.push(item) >= 2 * LINES_KEPT) list.splice(0, LINES_KEPT);
}
