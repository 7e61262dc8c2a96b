/**
 * The backends on a simulated disk. Each is an engine in memory, named by the one file in its
 * directory, so that it is renamed, removed and lost with that directory.
 */

import { assert, must } from '../base/assert.ts';
import { bucketRange, buckets } from '../base/buckets.ts';
import type { Disk } from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Backends } from '../member/ports.ts';
import { endExchange, isDatabaseMissing } from '../member/take-over.ts';
import type { MemoryDisk } from '../platform/memory-disk.ts';
import { parseDigest } from '../replica/state-digest.ts';
import { corrupt } from '../storage/errors.ts';
import { MemoryEngine } from '../storage/memory-engine.ts';
import {
  DamageableEngine,
  type DamageableRows,
  type RowDamage,
  remainsOf,
} from './damageable-engine.ts';
import type { Life } from './life.ts';

interface Stored extends DamageableRows {
  engine: MemoryEngine;
  /** What it held some writes ago. */
  older: MemoryEngine;
  isCorrupt: boolean;
}

/** How a process reaches the disk. */
interface Access {
  readonly life: Life;
  readonly disk: Disk;
  readonly commit: (land: () => void) => Promise<void>;
}

const WRITES_PER_COPY = 8;

export class SimulatedBackends {
  readonly #files: MemoryDisk;
  readonly #snapDir: string;
  /** Only where the scrub is configured: its timers would change what users' seeds do. */
  readonly #hasRowFaults: boolean;
  readonly #stored: Stored[] = [];
  /** The last one that a member has opened to serve from. */
  #serving: { readonly stored: Stored; readonly reportDamage: () => void } | null = null;
  #engine: DamageableEngine | null = null;
  /** Never synced, as on a real disk. */
  digest: Uint8Array | null = null;
  /** How often a rebuilt backend has taken the place of another. */
  replacements = 0;

  constructor(files: MemoryDisk, config: Settings) {
    this.#files = files;
    this.#snapDir = effective(config).snapDir;
    this.#hasRowFaults = config.extScrubInterval > 0;
  }

  /** A running member hears of it at once, as from its scrub. The backend does not open again. */
  corrupt(): void {
    const { stored, reportDamage } = must(this.#serving, 'a backend has been opened');
    stored.isCorrupt = true;
    reportDamage();
  }

  /** The flushed rows of bucket `key`, oldest first. */
  revisionRows(): readonly RowKey[] {
    return this.#serving?.stored.engine.keysIn(bucketRange(buckets.key)) ?? [];
  }

  /** The member finds it when it next reads that row from its backend, as the scrub does. */
  damageRow(key: RowKey, kind: RowDamage): void {
    assert(this.#hasRowFaults, 'the cluster has an extScrubInterval');
    must(this.#serving, 'a backend has been opened').stored.damages.set(key, kind);
  }

  /** It has a damaged row, or the member has not finished with one that it found. */
  get isDamaged(): boolean {
    return (this.#serving?.stored.damages.size ?? 0) + (this.#engine?.findings.length ?? 0) > 0;
  }

  /** While no process runs: the backend loses its last writes. */
  rollBack(): void {
    const { stored } = must(this.#serving, 'a backend has been opened');
    stored.engine = stored.older.copy();
  }

  port(access: Access): Backends {
    const { disk } = access;
    const [files, snapDir] = [this.#files, this.#snapDir];
    return {
      open: (path, onDamage) => this.#open(access, path, onDamage),
      async isMissing() {
        // One slow operation, as in earlier releases, so that users' seeds keep their course.
        await disk.list(snapDir);
        return isDatabaseMissing(files, snapDir);
      },
      takeOver: () => endExchange(disk, this.#snapDir).then(() => ({})),
      openDamaged: async (path) => {
        const stored = await this.#find(disk, path);
        return stored === undefined || stored.isCorrupt ? null : remainsOf(stored);
      },
      copyIntactPrefix: async (from, to) => {
        const stored = await this.#find(disk, from);
        if (stored === undefined) throw corrupt(from, 'it is missing');
        if (stored.damages.size > 0) throw corrupt(from, 'injected damage');
        await this.#create(to, stored.older.copy());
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

  async #open({ life, disk, commit }: Access, path: string, onDamage?: (error: Error) => void) {
    const stored = (await this.#find(disk, path)) ?? (await this.#create(path, new MemoryEngine()));
    const damage = (): Error => corrupt(path, 'injected damage');
    if (stored.isCorrupt) throw damage();
    let writes = 0;
    stored.engine = stored.engine.restart({
      commit(land) {
        if (++writes % WRITES_PER_COPY === 0) stored.older = stored.engine.copy();
        return commit(land);
      },
    });
    if (onDamage === undefined) return stored.engine;
    if (this.#serving !== null && this.#serving.stored !== stored) this.replacements++;
    this.#serving = { stored, reportDamage: () => life.run(() => onDamage(damage())) };
    if (this.#hasRowFaults) this.#engine = new DamageableEngine(stored, path, onDamage);
    return this.#engine ?? stored.engine;
  }

  async #find(disk: Disk, path: string): Promise<Stored | undefined> {
    const [name] = await disk.list(path);
    return name === undefined ? undefined : this.#stored[Number(name)];
  }

  /** In no time, and durably. */
  async #create(path: string, engine: MemoryEngine): Promise<Stored> {
    const stored = { engine, older: engine.copy(), isCorrupt: false, damages: new Map() };
    await this.#files.makeDir(path);
    await this.#files.open(`${path}/${this.#stored.push(stored) - 1}`, 'create');
    await this.#files.syncDir(path);
    await this.#files.syncDir(this.#snapDir);
    return stored;
  }
}
