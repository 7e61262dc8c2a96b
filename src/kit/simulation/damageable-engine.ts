/**
 * An in-memory engine in which individual rows can be damaged. As on a real disk, damage goes
 * unnoticed until the row is read. The read then fails, and the engine reports the damage.
 */

import { crc32c } from '../../base/crc32c.ts';
import { limits } from '../../base/limits.ts';
import type { PackedRows } from '../../base/packed-rows.ts';
import type {
  DurableRows,
  EngineSnapshot,
  Replacement,
  Row,
  RowRange,
  RowSummary,
  RowWrite,
} from '../../base/ports.ts';
import type { RowKey } from '../../base/types.ts';
import { DamagedBackend } from '../../storage/damaged-backend.ts';
import { Digests } from '../../storage/digests.ts';
import { corrupt, type EngineError } from '../../storage/errors.ts';
import type { MemoryEngine } from '../../storage/memory-engine.ts';
import type { StoredRecord } from '../../storage/metadata.ts';
import {
  encodePointer,
  encodeRecord,
  Keys,
  POINTER,
  type Pointer,
  storedKey,
} from '../../storage/record.ts';
import type { RepairableEngine } from '../../storage/repairable.ts';
import { valueChecksum, valueFilePath } from '../../storage/value-reader.ts';
import { ALL_ROWS, type LostValue, type OnLost, type Pace } from '../../storage/view.ts';

/** `value` damages only the value, as if it were in a value file. `record` loses the whole row. */
export type RowDamage = 'value' | 'record';
type Damages = Map<RowKey, RowDamage>;

/** The state that survives a restart. Replacing all rows starts a new `damages` map. */
export interface DamageableRows {
  readonly engine: MemoryEngine;
  damages: Damages;
}

type Report = (key: RowKey, kind: RowDamage, foundIn: Damages) => Error;

const EVERYTHING = { ...ALL_ROWS, limit: Number.POSITIVE_INFINITY } as RowRange;

export class DamageableEngine implements RepairableEngine {
  readonly #stored: DamageableRows;
  readonly #engine: MemoryEngine;
  readonly #findings = new Map<RowKey, EngineError>();
  readonly #report: Report;
  #rows: CheckedRows;

  constructor(stored: DamageableRows, path: string, onDamage: (error: Error) => void) {
    this.#stored = stored;
    this.#engine = stored.engine;
    this.#report = (key, kind, foundIn) => {
      const error = corrupt(kind === 'value' ? valueFilePath(path, 1) : path, 'injected damage');
      // Damage is not reported if an old view finds it in rows that have since been replaced.
      if (foundIn !== stored.damages) return error;
      const isFirst = this.#findings.size === 0;
      this.#findings.set(key, error);
      if (isFirst) onDamage(error);
      return error;
    };
    this.#rows = checked(stored.engine, stored.damages, this.#report);
  }

  readonly get = (key: RowKey): Uint8Array | null => this.#rows.get(key);
  readonly describe = (key: RowKey): RowSummary | null => this.#rows.describe(key);
  readonly write = (batch: Iterable<RowWrite>): Promise<void> => this.#rows.write(batch);
  readonly scan = (range: RowRange): Promise<readonly Row[]> => this.#rows.scan(range);
  readonly snapshot = (): EngineSnapshot => this.#rows.snapshot();
  readonly compact = (): Promise<void> => this.#engine.compact();
  readonly sizeOnDisk = (): Promise<number> => this.#engine.sizeOnDisk();
  readonly close = (): Promise<void> => this.#engine.close();
  readonly remains = (): Promise<DamagedBackend> => damagedBackendOf(this.#stored);
  readonly forgetDamage = (): void => this.#findings.clear();

  get findings(): readonly EngineError[] {
    return [...this.#findings.values()];
  }

  async beginReplacement(given?: AsyncIterable<PackedRows>): Promise<Replacement> {
    const replacement = await this.#engine.beginReplacement(given);
    const damages: Damages = new Map();
    const rows = checked(replacement, damages, this.#report);
    return {
      ...rows,
      discard: () => replacement.discard(),
      commit: (switched) =>
        replacement.commit(() => {
          this.#stored.damages = damages;
          this.#rows = rows;
          switched();
        }),
    };
  }

  async scrub(pace: Pace, onLost?: OnLost): Promise<void> {
    await pace(await this.sizeOnDisk());
    for (const { key, value } of await this.#engine.scan(EVERYTHING)) {
      const kind = this.#stored.damages.get(key);
      if (kind === 'value' && onLost !== undefined) onLost({ key, pointer: pointerTo(value, 0) });
      else if (kind !== undefined) throw this.#report(key, kind, this.#stored.damages);
    }
  }

  async stillLost(lost: readonly LostValue[]): Promise<readonly LostValue[]> {
    return lost.filter(({ key }) => this.#stored.damages.has(key));
  }

  async replaceValues(rows: readonly Row[]): Promise<void> {
    for (const { key, value } of rows) {
      const original = this.#engine.get(key);
      if (original !== null && Buffer.compare(original, value) === 0)
        this.#stored.damages.delete(key);
    }
  }
}

type CheckedRows = DurableRows & Required<Pick<DurableRows, 'describe'>>;

function checked(rows: DurableRows, damages: Damages, report: Report): CheckedRows {
  const check = (key: RowKey, needsValue: boolean): void => {
    const kind = damages.get(key);
    if (kind === 'record' || (kind === 'value' && needsValue)) throw report(key, kind, damages);
  };
  const checkAll = <T extends Iterable<Row>>(found: T, needsValues = true): T => {
    if (damages.size > 0) for (const { key } of found) check(key, needsValues);
    return found;
  };
  return {
    get(key) {
      const value = rows.get(key);
      if (value !== null) check(key, true);
      return value;
    },
    describe(key) {
      const value = rows.get(key);
      if (value !== null) check(key, false);
      return value && { bytes: value.length };
    },
    write(batch) {
      // Overwriting a row repairs it, but only once the write is durable. The engine iterates the
      // batch at that point, so this generator clears the damage then.
      function* healing(): Generator<RowWrite> {
        for (const row of batch) {
          damages.delete(row.key);
          yield row;
        }
      }
      return rows.write(healing());
    },
    scan: (range) => rows.scan(range).then(checkAll),
    snapshot() {
      const view = rows.snapshot();
      return {
        scan: (range) => view.scan(range).then(checkAll),
        async *walk(range) {
          for await (const step of view.walk(range)) yield checkAll(step, range.outlines !== true);
        },
        close: () => view.close(),
      };
    },
  };
}

/** Builds what a repair could read from a real backend: all digests, and the undamaged data. */
export async function damagedBackendOf(stored: DamageableRows): Promise<DamagedBackend> {
  const damages = new Map(stored.damages);
  const rows = await stored.engine.copy().scan(EVERYTHING);
  const digests = new Digests();
  const records: StoredRecord[] = [];
  for (const [at, { key, value }] of rows.entries()) {
    const keySum = crc32c(storedKey(key));
    const record =
      damages.get(key) === 'value' || value.length >= limits.largeValueBytesMin
        ? encodeRecord(keySum, encodePointer(pointerTo(value, at)), POINTER)
        : encodeRecord(keySum, value);
    digests.add(key, keySum, record);
    if (damages.get(key) !== 'record') records.push([Keys.ROW + key, record]);
  }
  return new DamagedBackend({
    digests,
    records(from, to) {
      const first = from.toString('latin1');
      const end = to.toString('latin1');
      return records.filter(([key]) => key >= first && key < end);
    },
    async value({ offset }) {
      const row = rows[offset];
      return row === undefined || damages.has(row.key) ? null : Buffer.from(row.value);
    },
  });
}

function pointerTo(value: Uint8Array, offset: number): Pointer {
  return { file: 1, offset, length: value.length, checksum: valueChecksum(value) };
}
