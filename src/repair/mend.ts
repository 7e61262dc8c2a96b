/** Replaces damaged large values by a peer's while the member keeps serving. */

import { breathe } from '../platform/clock.ts';
import { isCorrupt } from '../storage/errors.ts';
import type { LevelEngine } from '../storage/level-engine.ts';
import { isValueFile } from '../storage/value-reader.ts';
import type { LostValue } from '../storage/view.ts';
import { GATHERED_BYTES_MAX, Gathering } from './gather.ts';
import type { Donors } from './row-exchange.ts';

/**
 * `mended`: nothing is damaged any more. `waiting`: no peer has the remaining values at the moment.
 * `rebuild`: the damage is of another kind, or a peer could help only with a whole snapshot.
 */
export type MendOutcome = 'mended' | 'waiting' | 'rebuild';

export function isInValues(damage: Error): boolean {
  return isCorrupt(damage) && isValueFile(damage.path);
}

/** For one report of damage. */
export class Mending {
  /** Values that were replaced so far. The others were compacted or overwritten. */
  replaced = 0;
  readonly #engine: LevelEngine;
  readonly #donors: Donors;
  readonly #damage: Error;
  #lost: readonly LostValue[] | null | undefined;

  constructor(engine: LevelEngine, donors: Donors, damage: Error) {
    this.#engine = engine;
    this.#donors = donors;
    this.#damage = damage;
  }

  async attempt(signal: AbortSignal): Promise<MendOutcome> {
    const engine = this.#engine;
    try {
      if (this.#lost === undefined) this.#lost = await this.#findLost(signal);
      if (this.#lost === null) return 'rebuild';
      const lost = await engine.stillLost(this.#lost);
      const gathering = new Gathering(this.#donors, signal);
      const found = await gathering.values(lost);
      if (found.length > 0) await engine.replaceValues(found);
      this.replaced += found.length;
      const keys = new Set(found.map(({ key }) => key));
      this.#lost = lost.filter(({ key }) => !keys.has(key));
      if (this.#lost.length > 0) return gathering.silent.size > 0 ? 'rebuild' : 'waiting';
      engine.forgetDamage();
      return 'mended';
    } catch (error) {
      if (!isCorrupt(error)) throw error;
      this.#lost = null;
      return 'rebuild';
    }
  }

  /** `null`: replacing values will not do. */
  async #findLost(signal: AbortSignal): Promise<readonly LostValue[] | null> {
    if (!isInValues(this.#damage)) return null;
    const lost: LostValue[] = [];
    let bytes = 0;
    const pace = (): Promise<void> => breathe().then(() => signal.throwIfAborted());
    await this.#engine.scrub(pace, (value) => {
      bytes += value.pointer.length;
      if (bytes > GATHERED_BYTES_MAX) throw this.#damage;
      lost.push(value);
    });
    return lost;
  }
}
