/** The engine operations that the scrub and a repair need to find and fix damage. */

import type { Engine, Row } from '../base/ports.ts';
import type { DamagedBackend } from './damaged-backend.ts';
import type { EngineError } from './errors.ts';
import type { LostValue, OnLost, Pace } from './view.ts';

export interface RepairableEngine extends Engine {
  /** The distinct corruption errors found since the last `forgetDamage`, up to a limit. */
  readonly findings: readonly EngineError[];
  forgetDamage(): void;
  /**
   * Verifies the stored rows, except large values of the index checkpoint. Rejects if it finds
   * damage or `pace` rejects. If `onLost` is given, damaged large values are passed to it instead.
   */
  scrub(pace: Pace, onLost?: OnLost): Promise<void>;
  /**
   * Computes the sum of value checksums for each range of rows whose digest lacks it, because
   * release 0.4.0 or older wrote the range (see `digests.ts`).
   */
  completeDigests?(pace: Pace): Promise<void>;
  /** Filters `lost` to the values that have not been deleted or rewritten since. */
  stillLost(lost: readonly LostValue[]): Promise<readonly LostValue[]>;
  replaceValues(rows: readonly Row[]): Promise<void>;
  /** Opens a reader for the rows that are still intact; `null` if that is impossible. */
  remains(): Promise<DamagedBackend | null>;
}

export function isRepairable(engine: Engine): engine is RepairableEngine {
  return 'findings' in engine;
}
