/** Tracks the data that a salvage has lost, or has found to be uncertain. */

import type { Key, LeaseId } from '../../../base/types.ts';

/** The kinds of data that a WAL entry can change. */
const KINDS = [
  'key',
  'lease',
  'user',
  'role',
  'member',
  'alarm',
  'auth',
  'v2 key',
  'compaction',
  'version',
] as const;
export type Kind = (typeof KINDS)[number];

export interface Loss {
  readonly kind: Kind;
  /** The item's name in latin1, or `null` for an unknown number of items whose names are lost. */
  readonly name: string | null;
  /** A `lost` item is unreadable. An `uncertain` one may be readable but outdated or deleted. */
  readonly state: 'lost' | 'uncertain';
  readonly reason: string;
}

/**
 * Marks a key that is known to be deleted, although its tombstone is unreadable. The key is
 * removed, and is not reported as a loss.
 */
export const DELETED = { state: 'lost', reason: 'it was deleted' } as const;

const OTHER_AUTH = /^(v2 users|auth(User|Role)\w+ at index \d+)$/;

export class Losses {
  /** Keys whose current state is unknown. Replaying a later write removes a key from here. */
  readonly keys = new Map<Key, Pick<Loss, 'state' | 'reason'>>();
  /** Lost keys whose names were read from damaged records and could not be confirmed. */
  readonly guessedKeys = new Set<Key>();
  /** Leases that may or may not exist. */
  readonly doubtfulLeases = new Set<LeaseId>();
  /** Whether some revisions are missing, in which case past revisions must not be served. */
  isHistoryBroken = false;
  readonly #others = new Map<string, Loss>();
  readonly #kinds = new Set<Kind>();

  loseKey(key: Key, reason: string): void {
    this.keys.set(key, { state: 'lost', reason });
  }

  doubtKey(key: Key, reason: string): void {
    // Ignore the record with an empty key that `snapshot restore --bump-revision` writes.
    if (key === '') return;
    if (this.keys.get(key) === DELETED) this.loseKey(key, reason);
    else if (!this.keys.has(key)) this.keys.set(key, { state: 'uncertain', reason });
  }

  /** Records a lost or uncertain item. For a key with a known name, use `loseKey` or `doubtKey`. */
  add(kind: Kind, name: string | null, reason: string, state: Loss['state'] = 'lost'): void {
    this.#others.set(`${kind}\0${name ?? reason}`, { kind, name, state, reason });
    this.#kinds.add(kind);
  }

  /** Marks every kind of data as uncertain, for entries whose content is unknown. */
  doubtEveryKind(reason: string): void {
    for (const kind of KINDS) this.add(kind, null, reason, 'uncertain');
  }

  /** Whether the v3 auth on/off setting is lost or uncertain; `null` if it is known. */
  get authEnabled(): Loss['state'] | null {
    const found = [...this.#others.values()].filter(
      ({ kind, name }) => kind === 'auth' && (name === null || !OTHER_AUTH.test(name)),
    );
    if (found.length === 0) return null;
    return found.some(({ state }) => state === 'lost') ? 'lost' : 'uncertain';
  }

  /** Whether `add` recorded a loss of this kind. Keys with known names are in `keys` instead. */
  has(kind: Kind): boolean {
    return this.#kinds.has(kind);
  }

  list(): readonly Loss[] {
    const keys = [...this.keys].map(([name, loss]): Loss => ({ kind: 'key', name, ...loss }));
    keys.sort((a, b) => ((a.name as string) < (b.name as string) ? -1 : 1));
    return [...keys, ...this.#others.values()];
  }
}
