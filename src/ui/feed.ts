/** The watch view's model: the latest changes, and a note wherever some may be missing. */

import { type Bytes, preview, type Span } from './bytes.ts';
import { Code, nullIf } from './failure.ts';
import type { Change, Gateway, KeyValue } from './gateway.ts';

/** Limit: the changes kept. */
export const CHANGES_MAX = 300;
/** Limit: the gaps kept, and the other notes. A gap outlasts the changes around it. */
const NOTES_MAX = 100;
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

export interface Snapshot {
  /** Newest first. */
  readonly entries: readonly Entry[];
  /** The number of changes and of gaps so far, including those that are no longer kept. */
  readonly changes: number;
  readonly gaps: number;
}

/** How far the watch of one range has come. */
interface Cursor {
  /** The first revision that has not been received, or 0 before the first connection. */
  next: number;
  lastPut: KeyValue | null;
}

export class Feed {
  snapshot: Snapshot = { entries: [], changes: 0, gaps: 0 };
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
    const progress = (revision: number): void => {
      cursor.next = Math.max(cursor.next, revision + 1);
    };
    for (;;) {
      const listener = { created, changes, progress };
      const kept = await this.#gateway.watch(span, cursor.next, listener, signal);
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
    } else if (then === null && this.snapshot.entries[0]?.kind !== 'gap') {
      const from = next.toLocaleString();
      this.#note('note', `Reconnected from revision ${from}, assuming that the store is the same.`);
    }
  }

  #note(kind: 'gap' | 'note', text: string): void {
    if (this.snapshot.entries[0]?.text !== text) this.#add([{ kind, text }]);
  }

  #add(contents: readonly Content[]): void {
    const time = new Date().toLocaleTimeString();
    const { entries, changes, gaps } = this.snapshot;
    const first = (entries[0]?.id ?? -1) + 1;
    const added = contents.map((content, i) => ({ ...content, id: first + i, time }));
    this.snapshot = {
      entries: limited([...added.toReversed(), ...entries]),
      changes: changes + added.filter((entry) => 'key' in entry).length,
      gaps: gaps + added.filter(({ kind }) => kind === 'gap').length,
    };
  }
}

function limited(entries: readonly Entry[]): readonly Entry[] {
  const count = { changes: 0, gaps: 0, notes: 0 };
  return entries.filter(({ kind }) => {
    if (kind === 'gap') return ++count.gaps <= NOTES_MAX;
    if (kind === 'note') return count.changes < CHANGES_MAX && ++count.notes <= NOTES_MAX;
    return ++count.changes <= CHANGES_MAX;
  });
}

function contentOf({ kind, at: { key, revision, value } }: Change): Content {
  return { kind, key, revision, text: preview(value, VALUE_SHOWN_MAX) };
}
