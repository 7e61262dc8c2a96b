/**
 * Implements `Engine` on LevelDB. It serves rows from the current database (a generation), and
 * switches to a new one when all rows are replaced, as by a snapshot. `docs/internals/storage.md` describes
 * the files and how damage is detected.
 */

import { resolve } from 'node:path';
import { assert } from '../base/assert.ts';
import type {
  EngineSnapshot,
  Replacement,
  Row,
  RowRange,
  RowSummary,
  RowWrite,
} from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';
import type { RowSource } from './bulk-load.ts';
import { DamagedBackend } from './damaged-backend.ts';
import type { Database } from './database.ts';
import { type EngineError, engineError, isCorrupt } from './errors.ts';
import { readGeneration, removeGeneration, switchGeneration } from './format.ts';
import {
  buildGeneration,
  type Generation,
  type GenerationOptions,
  openCurrent,
} from './generations.ts';
import type { RepairableEngine } from './repairable.ts';
import type { LostValue, OnLost, Pace, ViewFiles } from './view.ts';

export { hasDatabase } from './format.ts';

export interface LevelEngineOptions extends Partial<GenerationOptions> {
  /**
   * Called for the first damage found since the engine opened or `forgetDamage` was called. The
   * read that found the damage still throws.
   */
  readonly onDamage?: (error: EngineError) => void;
  readonly onClosed?: () => Promise<void>;
}

type Options = LevelEngineOptions &
  GenerationOptions & { readonly findings: Map<string, EngineError> };

/** The maximum number of distinct corruption errors that are remembered. */
const FINDINGS_MAX = 1000;

export class LevelEngine implements RepairableEngine {
  readonly #path: string;
  readonly #options: Options;
  #current: Generation;
  #lastNumber: number;
  #isReplacing = false;
  /** All open databases, including an uncommitted replacement and replaced ones still in use. */
  readonly #open: Set<Database>;
  #removing: Promise<void> = Promise.resolve();
  #failure: Error | null = null;

  private constructor(path: string, options: Options, current: Generation) {
    this.#path = path;
    this.#options = options;
    this.#current = current;
    this.#lastNumber = current.number;
    this.#open = new Set([current.database]);
  }

  /**
   * Opens the backend, after creating it if it is missing or migrating it if its format is old.
   * Rejects with an `EngineError`.
   */
  static async open(directory: string, given: LevelEngineOptions = {}): Promise<LevelEngine> {
    const path = resolve(directory);
    const findings = new Map<string, EngineError>();
    let isOpen = false;
    const onDamage = (error: EngineError): void => {
      if (!isOpen || findings.size >= FINDINGS_MAX) return;
      const isFirst = findings.size === 0;
      findings.set(error.message, error);
      if (isFirst) given.onDamage?.(error);
    };
    const options = { syncs: true, ...given, onDamage, findings };
    try {
      const current = await openCurrent(path, options);
      isOpen = true;
      return new LevelEngine(path, options, current);
    } catch (error) {
      throw engineError(path, error, 'unreadable');
    }
  }

  get(key: RowKey): Uint8Array | null {
    return this.#current.database.get(key);
  }

  readAhead(key: RowKey, isSorted = false): Uint8Array | null {
    return this.#current.database.readAhead(key, isSorted);
  }

  describe(key: RowKey): RowSummary | null {
    return this.#current.database.describe(key);
  }

  async write(batch: Iterable<RowWrite>): Promise<void> {
    if (this.#failure !== null) throw this.#failure;
    await this.#current.database.write(batch);
  }

  scan(range: RowRange): Promise<readonly Row[]> {
    return this.#current.database.scan(range);
  }

  snapshot(): EngineSnapshot {
    return this.#current.database.snapshot();
  }

  /**
   * Keeps a view's files on disk until `read` settles, so that another process can read them. If
   * `read` throws a corruption error, the engine records it as damage and rethrows it.
   */
  withView<T>(read: (files: ViewFiles) => Promise<T>): Promise<T> {
    return this.#current.database.withView(read);
  }

  async scrub(pace: Pace, onLost?: OnLost): Promise<void> {
    await this.#current.database.scrub(pace, onLost);
    await readGeneration(this.#path).catch((error: unknown) => {
      if (isCorrupt(error)) this.#options.onDamage(error);
      throw error;
    });
  }

  completeDigests(pace: Pace): Promise<void> {
    return this.#current.database.completeDigests(pace);
  }

  stillLost(lost: readonly LostValue[]): Promise<readonly LostValue[]> {
    return this.#current.database.stillLost(lost);
  }

  async replaceValues(rows: readonly Row[]): Promise<void> {
    if (this.#failure !== null) throw this.#failure;
    await this.#current.database.replaceValues(rows);
  }

  remains(): Promise<DamagedBackend | null> {
    return DamagedBackend.open(this.#path);
  }

  get findings(): readonly EngineError[] {
    return [...this.#options.findings.values()];
  }

  forgetDamage(): void {
    this.#options.findings.clear();
  }

  async beginReplacement(rows: RowSource = []): Promise<Replacement> {
    assert(!this.#isReplacing, 'one replacement at a time');
    this.#isReplacing = true;
    const next = await buildGeneration(this.#path, ++this.#lastNumber, rows, this.#options).catch(
      (error: unknown) => {
        this.#isReplacing = false;
        throw error;
      },
    );
    const { number, database } = next;
    this.#open.add(database);
    const end = (): void => {
      assert(this.#isReplacing && this.#lastNumber === number, 'a replacement ends once');
      assert(!database.isWriting, 'no batch is under way when a replacement ends');
      this.#isReplacing = false;
    };
    return {
      get: (key) => database.get(key),
      readAhead: (key, isSorted) => database.readAhead(key, isSorted),
      describe: (key) => database.describe(key),
      write: (batch) => database.write(batch),
      scan: (range) => database.scan(range),
      snapshot: () => database.snapshot(),
      commit: async (switched) => {
        end();
        await this.#switchTo(next, switched);
      },
      discard: async () => {
        end();
        await this.#remove(next);
      },
    };
  }

  async compact(): Promise<void> {
    await this.#removing;
    await this.#current.database.compact();
  }

  sizeOnDisk(): Promise<number> {
    return this.#current.database.sizeOnDisk();
  }

  async close(): Promise<void> {
    await Promise.all([...this.#open].map((database) => database.close()));
    await this.#removing;
    await this.#options.onClosed?.();
  }

  async #switchTo(next: Generation, switched: () => void): Promise<void> {
    const former = this.#current;
    assert(!former.database.isWriting, 'no batch is under way at the switch');
    try {
      await switchGeneration(this.#path, next.number, this.#options.syncs);
    } catch (error) {
      // FORMAT may now name either generation, so refuse further writes: they could be lost.
      this.#failure = engineError(next.database.path, error, 'failed');
      throw this.#failure;
    }
    assert(!former.database.isWriting, 'no batch is under way at the switch');
    this.#current = next;
    switched();
    former.database.retire(() => {
      this.#removing = this.#removing
        .then(() => this.#remove(former))
        .catch((error: unknown) => {
          this.#failure ??= engineError(former.database.path, error, 'failed');
        });
    });
  }

  async #remove({ number, database }: Generation): Promise<void> {
    await database.close();
    this.#open.delete(database);
    await removeGeneration(this.#path, number, this.#options.syncs);
  }
}
