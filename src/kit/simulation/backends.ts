/**
 * The backends on a simulated disk. Each is an in-memory engine, identified by the name of the only
 * file in its directory, so it is renamed, removed or lost together with that directory.
 */

import { assert, must } from '../../base/assert.ts';
import { bucketRange, buckets } from '../../base/buckets.ts';
import type { Disk } from '../../base/ports.ts';
import type { RowKey } from '../../base/types.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';
import type { Backends } from '../../member/ports.ts';
import { finishReplacement, isDatabaseMissing } from '../../member/take-over.ts';
import type { MemoryDisk } from '../../platform/memory-disk.ts';
import { parseDigest } from '../../replica/apply/state-digest.ts';
import { corrupt } from '../../storage/errors.ts';
import { MemoryEngine } from '../../storage/memory-engine.ts';
import {
  DamageableEngine,
  type DamageableRows,
  damagedBackendOf,
  type RowDamage,
} from './damageable-engine.ts';
import type { SimProcess } from './process.ts';

interface Stored extends DamageableRows {
  engine: MemoryEngine;
  /** A copy of `engine` from a few writes ago, used to simulate lost writes. */
  older: MemoryEngine;
  isCorrupt: boolean;
}

/** One process's access to the disk. */
interface Access {
  readonly proc: SimProcess;
  readonly disk: Disk;
  readonly commit: (persist: () => void) => Promise<void>;
}

const WRITES_PER_COPY = 8;

export class SimulatedBackends {
  readonly #files: MemoryDisk;
  readonly #snapDir: string;
  /**
   * Whether rows can be damaged. Row damage needs the background scrub, which is off by default
   * because its timers would change the runs of existing seeds.
   */
  readonly #hasRowFaults: boolean;
  readonly #stored: Stored[] = [];
  /** The backend that a member most recently opened for serving. */
  #serving: { readonly stored: Stored; readonly reportDamage: () => void } | null = null;
  #engine: DamageableEngine | null = null;
  /** The contents of the state digest file. As on a real disk, it is unsynced and can be lost. */
  digest: Uint8Array | null = null;
  /** How many times a rebuilt backend has replaced the serving one. */
  replacements = 0;

  /** If `original` is given, its backends are copied, and `files` must be a copy of its files. */
  constructor(files: MemoryDisk, config: Settings, original?: SimulatedBackends) {
    this.#files = files;
    this.#snapDir = effective(config).snapDir;
    this.#hasRowFaults = config.extScrubInterval > 0;
    if (original === undefined) return;
    this.digest = original.digest;
    for (const { engine, damages, ...rest } of original.#stored) {
      this.#stored.push({ ...rest, engine: engine.copy(), damages: new Map(damages) });
    }
  }

  /** Corrupts the backend so that it cannot be reopened, and notifies a running member at once. */
  corrupt(): void {
    const { stored, reportDamage } = must(this.#serving, 'a backend has been opened');
    stored.isCorrupt = true;
    reportDamage();
  }

  /** Returns a copy of the serving backend, as a backup would contain it. */
  copyOfServing(): MemoryEngine {
    return must(this.#serving, 'a backend has been opened').stored.engine.copy();
  }

  /** The flushed rows of bucket `key`, oldest first. */
  revisionRows(): readonly RowKey[] {
    return this.#serving?.stored.engine.keysIn(bucketRange(buckets.key)) ?? [];
  }

  /** Damages one row. The member notices when it or its scrub next reads the row. */
  damageRow(key: RowKey, kind: RowDamage): void {
    assert(this.#hasRowFaults, 'the cluster has an extScrubInterval');
    must(this.#serving, 'a backend has been opened').stored.damages.set(key, kind);
  }

  /** Whether a row is damaged, or the member has not finished repairing damage that it found. */
  get isDamaged(): boolean {
    return (this.#serving?.stored.damages.size ?? 0) + (this.#engine?.findings.length ?? 0) > 0;
  }

  /** Discards the backend's last writes. Call it only while the member is down. */
  rollBack(): void {
    const { stored } = must(this.#serving, 'a backend has been opened');
    stored.engine = stored.older.copy();
  }

  port(access: Access): Backends {
    const { disk } = access;
    const files = this.#files;
    const snapDir = this.#snapDir;
    return {
      open: (path, onDamage) => this.#open(access, path, onDamage),
      async isMissing() {
        // Keep exactly one operation on `disk` here. Each draws a random latency, so adding or
        // removing one would change what existing seeds do.
        await disk.list(snapDir);
        return isDatabaseMissing(files, snapDir);
      },
      takeOver: () => finishReplacement(disk, this.#snapDir).then(() => ({})),
      openDamaged: async (path) => {
        const stored = await this.#find(disk, path);
        return stored === undefined || stored.isCorrupt ? null : damagedBackendOf(stored);
      },
      copyIntactPrefix: async (from, to) => {
        const stored = await this.#find(disk, from);
        if (stored === undefined) throw corrupt(from, 'it is missing');
        if (stored.damages.size > 0) throw corrupt(from, 'injected damage');
        await this.create(to, stored.older.copy());
      },
      recordDigest: (digest) => {
        this.digest = digest;
      },
      readDigest: async () => this.digest && parseDigest(Buffer.from(this.digest).toString()),
      removeDigest: async () => {
        this.digest = null;
      },
    };
  }

  async #open({ proc, disk, commit }: Access, path: string, onDamage?: (error: Error) => void) {
    const stored = (await this.#find(disk, path)) ?? (await this.create(path, new MemoryEngine()));
    const damage = (): Error => corrupt(path, 'injected damage');
    if (stored.isCorrupt) throw damage();
    let writes = 0;
    stored.engine = stored.engine.restart({
      commit(persist) {
        if (++writes % WRITES_PER_COPY === 0) stored.older = stored.engine.copy();
        return commit(persist);
      },
    });
    if (onDamage === undefined) return stored.engine;
    if (this.#serving !== null && this.#serving.stored !== stored) this.replacements++;
    this.#serving = { stored, reportDamage: () => proc.run(() => onDamage(damage())) };
    if (this.#hasRowFaults) this.#engine = new DamageableEngine(stored, path, onDamage);
    return this.#engine ?? stored.engine;
  }

  async #find(disk: Disk, path: string): Promise<Stored | undefined> {
    const [name] = await disk.list(path);
    return name === undefined ? undefined : this.#stored[Number(name)];
  }

  /** Creates a backend durably, without taking simulated time. */
  async create(path: string, engine: MemoryEngine): Promise<Stored> {
    const stored = { engine, older: engine.copy(), isCorrupt: false, damages: new Map() };
    await this.#files.makeDir(path);
    await this.#files.open(`${path}/${this.#stored.push(stored) - 1}`, 'create');
    await this.#files.syncDir(path);
    await this.#files.syncDir(this.#snapDir);
    return stored;
  }
}
