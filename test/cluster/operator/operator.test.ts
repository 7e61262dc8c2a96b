// The parts of the operator that need no processes.
import { describe, expect, it } from 'vitest';
import { shrink, type Verdict } from './judge.ts';
import { Ledger, problemOf } from './ledger.ts';
import { MISTAKES } from './mistakes.ts';
import { PROCEDURES } from './procedures.ts';
import { OTHERS, REUSED_HOST, SECOND_RECOVERY } from './seeds.ts';
import { planOf, type Sequence, sequenceOf } from './sequence.ts';

it('the seeds of .ci/run have every procedure, trait and form of settings', () => {
  const sequences = [SECOND_RECOVERY, REUSED_HOST, ...OTHERS].map((s) => sequenceOf(s, 'sound'));
  const plans = sequences.flatMap((sequence) => planOf(sequence));
  expect(new Set(plans.map(({ procedure }) => procedure))).toEqual(
    new Set(['bootstrap', ...Object.keys(PROCEDURES)]),
  );
  for (const trait of ['isSecure', 'hasWalDir', 'hasShortLog', 'hasExtJoin'] as const)
    expect(sequences.map(({ traits }) => traits[trait])).toContain(true);
  const forms = plans.flatMap(({ commands }) =>
    commands.flatMap((c) => ('form' in c ? c.form : [])),
  );
  expect(new Set(forms)).toEqual(new Set(['flags', 'variables', 'file']));
  expect(plans.filter(({ hasErred }) => hasErred)).toEqual([]);
});

it.each(MISTAKES.map((mistake, seed) => [mistake, seed] as const))(
  'a seed of mistake mode differs from its sound form where %s',
  (mistake, seed) => {
    const sequence = sequenceOf(seed, 'mistake');
    expect(sequenceOf(seed, 'mistake')).toEqual(sequence);
    expect(sequence.steps.flatMap((step) => step.mistake ?? [])).toEqual([mistake]);
    const steps = sequence.steps.map(({ procedure, seed }) => ({ procedure, seed }));
    const commandsOf = (one: Sequence) => planOf(one).flatMap(({ commands }) => commands);
    expect(commandsOf(sequence)).not.toEqual(commandsOf({ ...sequence, steps }));
  },
);

describe('the ledger', () => {
  function write(ledger: Ledger, ...members: string[]): void {
    for (const member of members) ledger.send(member).acknowledge();
  }

  it('demands the acknowledged writes, and allows those whose outcome is unknown', () => {
    const ledger = new Ledger();
    write(ledger, 'a', 'b');
    ledger.send('a');
    expect(problemOf(ledger.promised, [0, 1])).toBeNull();
    expect(problemOf(ledger.promised, [0, 1, 2])).toBeNull();
    expect(problemOf(ledger.promised, [0, 2])).toBe('lacks 1 of 2 acknowledged writes');
    expect(problemOf(ledger.promised, [])).toBe('lacks all 2 acknowledged writes');
  });

  it('demands of a survivor the writes up to its own last one', () => {
    const ledger = new Ledger();
    write(ledger, 'b', 'a', 'b');
    ledger.keepSurvivor('a');
    expect(ledger.promised.writes).toEqual([0, 1]);
  });

  it('demands of a restore the writes of the backup, and no later one', async () => {
    const ledger = new Ledger();
    write(ledger, 'a');
    await ledger.backUp('file', 'a', async () => write(ledger, 'a'));
    write(ledger, 'a');
    ledger.keepBackup('file');
    write(ledger, 'a');
    expect(problemOf(ledger.promised, [0, 3])).toBeNull();
    expect(problemOf(ledger.promised, [0, 1, 3])).toBeNull();
    expect(problemOf(ledger.promised, [1, 3])).toMatch(/^lacks 1/);
    expect(problemOf(ledger.promised, [0, 1, 2, 3])).toMatch(/^has 1 writes/);
  });
});

it('shrinking keeps only the steps and traits that the same failure needs', async () => {
  const { traits, steps } = sequenceOf(SECOND_RECOVERY, 'sound');
  const sequence = { traits: { ...traits, isSecure: true, hasWalDir: true }, steps };
  const needed = [steps[2], steps[5]];
  async function judge(one: Sequence) {
    const fails = one.traits.hasWalDir && needed.every((step) => one.steps.some((s) => s === step));
    const finding = { step: one.steps.length - 1, text: '' };
    return { kind: fails ? 'harm' : 'outage', finding } as Verdict;
  }
  const shortest = await shrink({ sequence, verdict: await judge(sequence) }, judge);
  expect(shortest.sequence).toEqual({
    traits: { ...traits, hasWalDir: true },
    steps: [steps[0], ...needed],
  });
});
