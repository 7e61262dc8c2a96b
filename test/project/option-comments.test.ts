// The generated doc comments of the server's options describe the option, not its flag.
import { expect, it } from 'vitest';
import { optionComment } from '../../scripts/option-comments.ts';
import { flagNames, inertFlags, specOf } from '../../src/config/flags.ts';
import { startEtcd } from '../support/kit.ts';

it('the doc comments say that an option has no effect for exactly the options that have none', () => {
  const marked = flagNames.filter((name) => optionComment(name).includes('no effect'));
  expect(new Set(marked)).toEqual(inertFlags);
});

it("an option's doc comment asks for comma-separated text only if the option is a string", () => {
  const others = flagNames.filter((name) => typeof specOf(name).default !== 'string');
  expect(others.filter((name) => /comma-separated/i.test(optionComment(name)))).toEqual([]);
});

it('the sample value in the comment of featureGates takes effect', async () => {
  const [, sample] = optionComment('feature-gates').split('`');
  await using etcd = await startEtcd({ featureGates: new Function(`return ${sample}`)() });
  const metrics = await (await etcd.metricsRegistry()).metrics();
  expect(metrics).toMatch(/feature_enabled\{name="LeaseCheckpoint",.*\} 1/);
});
