// Draws a sequence of procedures from a seed, and turns a sequence into commands.
import { Prng } from '../../compat/random.ts';
import type { Command } from './commands.ts';
import { MISTAKES, type Mistake } from './mistakes.ts';
import { bootstrap, PROCEDURES, type Procedure } from './procedures.ts';
import { type Manual, Site, type Traits } from './site.ts';

export type Mode = 'sound' | 'mistake';

export interface Step {
  readonly procedure: Procedure | 'bootstrap';
  /** Seeds the choices within the procedure. */
  readonly seed: number;
  readonly mistake?: Mistake;
}

export interface Sequence {
  readonly traits: Traits;
  /** The first is the bootstrap. */
  readonly steps: readonly Step[];
}

export interface PlannedStep extends Step {
  /** Empty if the procedure does not apply. */
  readonly commands: readonly Command[];
  /** Whether a mistake has been made by the end of this step. */
  readonly hasErred: boolean;
}

export const MANUAL: Manual = { knowsExtJoin: true, restartsSurvivor: true };

const STEPS = 6;
const REPEAT_PERCENT = 25;
/** These often do not apply, so they are drawn more often. */
const SELDOM_POSSIBLE = ['reuse a freed host', 'reuse a freed host', 'replace a disk'] as const;
const SEED_BOUND = 2 ** 32;

export function planOf({ traits, steps }: Sequence, manual = MANUAL): PlannedStep[] {
  const site = new Site(traits, manual);
  return steps.map((step) => {
    const procedure = step.procedure === 'bootstrap' ? bootstrap : PROCEDURES[step.procedure];
    const commands = site.record(step.seed, step.mistake, () => procedure(site));
    return { ...step, commands, hasErred: site.hasErred };
  });
}

export function sequenceOf(seed: number, mode: Mode): Sequence {
  const random = new Prng(seed);
  if (mode === 'sound') return draw(random);
  // Consecutive seeds go through all mistakes.
  const mistake = MISTAKES[seed % MISTAKES.length] as Mistake;
  for (;;) {
    const { traits, steps } = draw(random);
    const at = random.below(steps.length);
    const mistaken = steps.map((step, i) => (i === at ? { ...step, mistake } : step));
    // Two more steps can bring out a mistake that does no harm at once.
    const sequence = { traits, steps: mistaken.slice(0, at + 3) };
    if (planOf(sequence).at(-1)?.hasErred) return sequence;
  }
}

function draw(random: Prng): Sequence {
  const traits = {
    isSecure: random.chance(20),
    hasWalDir: random.chance(25),
    hasShortLog: random.chance(30),
    hasExtJoin: random.chance(25),
    habits: random.below(SEED_BOUND),
  };
  const steps: Step[] = [{ procedure: 'bootstrap', seed: random.below(SEED_BOUND) }];
  const all = [...(Object.keys(PROCEDURES) as Procedure[]), ...SELDOM_POSSIBLE];
  while (steps.length <= STEPS) {
    const earlier = all.filter((one) => steps.some(({ procedure }) => procedure === one));
    const repeats = earlier.length > 0 && random.chance(REPEAT_PERCENT);
    const step = {
      procedure: random.pick(repeats ? earlier : all),
      seed: random.below(SEED_BOUND),
    };
    if (planOf({ traits, steps: [...steps, step] }).at(-1)?.commands.length) steps.push(step);
  }
  return { traits, steps };
}
