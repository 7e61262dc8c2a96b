/** Derives events and past states from the acknowledged writes, without the server's code. */

import { expect } from 'vitest';
import type { SeenEvent } from '../../support/watch-streams.ts';

export interface Span {
  readonly from: string;
  readonly to: string;
}

export type Write = { readonly revision: number } & (
  | { readonly kind: 'put'; readonly pairs: ReadonlyMap<string, string>; readonly lease: bigint }
  | { readonly kind: 'delete'; readonly span: Span }
  | { readonly kind: 'revoke'; readonly lease: bigint }
);

const isIn = (key: string, { from, to }: Span): boolean => from <= key && key < to;

export class Model {
  readonly #events: SeenEvent[] = [];
  readonly #keys = new Map<string, { readonly value: string; readonly lease: bigint }>();

  constructor(writes: readonly Write[]) {
    // A revocation without keys reports the revision of an earlier write, and so comes after it.
    const rank = ({ revision, kind }: Write): number => revision + (kind === 'revoke' ? 0.5 : 0);
    for (const write of writes.toSorted((a, b) => rank(a) - rank(b))) this.#apply(write);
    const revisions = [...new Set(this.#events.map(({ revision }) => revision))];
    expect(revisions, 'every revision has a write').toEqual(revisions.map((_, i) => i + 2));
  }

  eventsIn(span: Span, startRevision: number): SeenEvent[] {
    return this.#events.filter(({ key, revision }) => revision >= startRevision && isIn(key, span));
  }

  /** Returns the keys and values in `span` at a revision, in key order. */
  pairsAt(span: Span, at: number): [string, string][] {
    const pairs = new Map<string, string>();
    for (const { key, value, revision } of this.eventsIn(span, 0)) {
      if (revision > at) break;
      if (value === null) pairs.delete(key);
      else pairs.set(key, value);
    }
    return [...pairs].sort(([a], [b]) => (a < b ? -1 : 1));
  }

  #apply(write: Write): void {
    const record = (key: string, value: string | null): void => {
      const previous = this.#keys.get(key)?.value ?? null;
      this.#events.push({ revision: write.revision, key, value, previous });
    };
    if (write.kind === 'put') {
      for (const [key, value] of write.pairs) {
        record(key, value);
        this.#keys.set(key, { value, lease: write.lease });
      }
      return;
    }
    const deleted = [...this.#keys].filter(([key, { lease }]) =>
      write.kind === 'delete' ? isIn(key, write.span) : lease === write.lease,
    );
    for (const key of deleted.map(([key]) => key).sort()) {
      record(key, null);
      this.#keys.delete(key);
    }
  }
}
