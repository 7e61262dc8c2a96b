// Decides whether a sequence passes, shrinks one that fails, and writes the report.
import { must } from '../../../src/base/assert.ts';
import { textOf } from './commands.ts';
import type { Product } from './hosts.ts';
import { type Finding, type Outcome, run } from './run.ts';
import { planOf, type Sequence } from './sequence.ts';

export interface Verdict {
  /**
   * - `passed`: no harm, and no outage before the mistake, if there is one.
   * - `harm`: a write was lost, or the lock was granted twice.
   * - `outage`: the product failed at a sound step that Go's etcd gets through.
   * - `unsound`: Go's etcd failed there too, or earlier, so the sequence proves nothing.
   */
  readonly kind: 'passed' | 'harm' | 'outage' | 'unsound';
  readonly finding: Finding | null;
  readonly tested: Outcome;
  readonly go: Outcome | null;
}

export async function judge(
  sequence: Sequence,
  product: Product,
  reference: Product,
): Promise<Verdict> {
  const soundSteps = planOf(sequence).filter(({ hasErred }) => !hasErred).length;
  const runGo = () => run({ ...sequence, steps: sequence.steps.slice(0, soundSteps) }, reference);
  // What etcd does after a mistake is no standard, so it then runs only to explain an outage.
  const isSound = soundSteps === sequence.steps.length;
  const [tested, beside] = await Promise.all([run(sequence, product), isSound ? runGo() : null]);
  const { harm, outage } = tested;
  if (harm !== null) return { kind: 'harm', finding: harm, tested, go: beside };
  if (outage === null || outage.step >= soundSteps)
    return { kind: 'passed', finding: null, tested, go: beside };
  const go = beside ?? (await runGo());
  const isUnsound = go.outage !== null && go.outage.step <= outage.step;
  return { kind: isUnsound ? 'unsound' : 'outage', finding: outage, tested, go };
}

export interface Failure {
  readonly sequence: Sequence;
  readonly verdict: Verdict;
}

/** Drops steps and traits until the sequence would no longer fail in the same way without any one. */
export async function shrink(
  { sequence, verdict }: Failure,
  judgeOne: (sequence: Sequence) => Promise<Verdict>,
): Promise<Failure> {
  const steps = sequence.steps.slice(0, must(verdict.finding, 'it has failed').step + 1);
  const failed = { ...sequence, steps };
  // Three at a time, because a run mostly waits.
  const candidates = shorterThan(failed);
  for (let at = 0; at < candidates.length; at += 3) {
    const tries = candidates
      .slice(at, at + 3)
      .map(async (one) => ({ sequence: one, verdict: await judgeOne(one) }));
    const same = (await Promise.all(tries)).find((one) => one.verdict.kind === verdict.kind);
    if (same !== undefined) return shrink(same, judgeOne);
  }
  return { sequence: failed, verdict };
}

function shorterThan({ traits, steps }: Sequence): Sequence[] {
  const fewer = steps.map((_, at) => ({ traits, steps: steps.toSpliced(at, 1) })).slice(1);
  const plainer = Object.entries(traits)
    .filter(([, value]) => value === true)
    .map(([name]) => ({ traits: { ...traits, [name]: false }, steps }));
  return [...fewer, ...plainer];
}

/** Returns `null` if the sequence passes, and otherwise the report on its shortest form. */
export async function failureOf(
  title: string,
  sequence: Sequence,
  product: Product,
  reference: Product,
): Promise<string | null> {
  const judgeOne = (one: Sequence) => judge(one, product, reference);
  const verdict = await judgeOne(sequence);
  if (verdict.kind === 'passed') return null;
  return reportOf(title, await shrink({ sequence, verdict }, judgeOne), product);
}

export function reportOf(title: string, { sequence, verdict }: Failure, product: Product): string {
  const steps = planOf(sequence, product.manual).map(({ procedure, mistake, commands }, at) => {
    const heading = `## ${at}. ${procedure}${mistake === undefined ? '' : `, but ${mistake}`}`;
    return [heading, ...commands.map(textOf)].join('\n');
  });
  const say = (label: string, finding?: Finding | null) =>
    finding ? [`${label}, in step ${finding.step}: ${finding.text}`] : [];
  return [
    `${title}: ${verdict.kind}`,
    ...steps,
    ...say('etcd-node', verdict.finding),
    ...say("Go's etcd", verdict.go?.outage),
  ].join('\n\n');
}
