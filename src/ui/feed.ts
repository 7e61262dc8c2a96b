/** The watch view's model: the latest changes, and a note wherever some may be missing. */

import { type Bytes, preview, type Span } from './bytes.ts';
import { Code, nullIf } from './failure.ts';
import type { Change, Gateway, KeyValue } from './gateway.ts';

/** Limit: the number of entries kept. */
const ENTRIES_MAX = 300;
const VALUE_SHOWN_MAX = 400;

export type Entry = { readonly id: number; readonly time: string } & Content;

type Content =
  | { readonly kind: 'gap' | 'note'; readonly text: string }
  | {
      readonly kind: Change['kind'];
      readonly key: Bytes;
      readonly revision: number;
      readonly text: string;
    };

/** How far the watch of one range has come. */
interface Cursor {
  /** The first revision that has not been received, or 0 before the first connection. */
  next: number;
  lastPut: KeyValue | null;
}

export class Feed {
  /** Newest first. Their IDs count up from 0, so the last one's is the number dropped. */
  entries: readonly Entry[] = [];
  readonly #gateway: Gateway;
  readonly #cursors = new Map<Bytes, Cursor>();

  constructor(gateway: Gateway) {
    this.#gateway = gateway;
  }

  /** Watches `span` from where the last call ended, until the watch fails. */
  async follow(span: Span, onChange: () => void, signal: AbortSignal): Promise<never> {
    const cursor = this.#cursors.get(span.from) ?? { next: 0, lastPut: null };
    this.#cursors.set(span.from, cursor);
    if (cursor.next > 0) await this.#resume(span, cursor, signal);
    const created = (revision: number): void => {
      cursor.next ||= revision + 1;
      onChange();
    };
    const changes = (more: readonly Change[]): void => {
      // The header's revision would skip events, because it is ahead while the watch catches up.
      cursor.next = (more.at(-1)?.at.revision ?? 0) + 1;
      cursor.lastPut = more.findLast(({ kind }) => kind === 'put')?.at ?? cursor.lastPut;
      this.#add(more.map(contentOf));
      onChange();
    };
    for (;;) {
      const kept = await this.#gateway.watch(span, cursor.next, { created, changes }, signal);
      const range = `${cursor.next.toLocaleString()} to ${(kept - 1).toLocaleString()}`;
      this.#note('gap', `Changes may be missing: revisions ${range} were compacted.`);
      cursor.next = kept;
    }
  }

  /** Checks that the store is still the same one. A restart of `dev`, or a restore, replaces it. */
  async #resume(span: Span, cursor: Cursor, signal: AbortSignal): Promise<void> {
    const { lastPut, next } = cursor;
    const { revision } = await this.#gateway.get(span.from);
    const then =
      lastPut &&
      (await this.#gateway.get(lastPut.key, lastPut.revision).catch(nullIf(Code.OUT_OF_RANGE)));
    signal.throwIfAborted();
    const isOther = then !== null && JSON.stringify(then.found) !== JSON.stringify(lastPut);
    if (revision < next - 1 || isOther) {
      const now = revision.toLocaleString();
      this.#note(
        'gap',
        `Changes may be missing: the store was replaced, and is at revision ${now}.`,
      );
      cursor.next = revision + 1;
      cursor.lastPut = null;
    } else if (then === null && this.entries[0]?.kind !== 'gap') {
      const from = next.toLocaleString();
      this.#note('note', `Reconnected from revision ${from}, assuming that the store is the same.`);
    }
  }

  #note(kind: 'gap' | 'note', text: string): void {
    if (this.entries[0]?.text !== text) this.#add([{ kind, text }]);
  }

  #add(contents: readonly Content[]): void {
    const time = new Date().toLocaleTimeString();
    const first = (this.entries[0]?.id ?? -1) + 1;
    const added = contents.map((content, i) => ({ ...content, id: first + i, time }));
    this.entries = [...added.reverse(), ...this.entries].slice(0, ENTRIES_MAX);
  }
}

function contentOf({ kind, at: { key, revision, value } }: Change): Content {
  return { kind, key, revision, text: preview(value, VALUE_SHOWN_MAX) };
}
