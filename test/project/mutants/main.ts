// The command line of `npm run mutants`.

import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { measure } from './measure.ts';
import { type Mutant, sample } from './population.ts';
import { SETS } from './sets.ts';

const SETUP = ['project/mutants/probe.ts', 'support/fresh-modules.ts', 'support/unexpected.ts'];

async function main(root: string, args: string[]): Promise<number> {
  const { values, positionals: ids } = parseArgs({
    args,
    allowPositionals: true,
    options: {
      set: { type: 'string', default: 'core' },
      seed: { type: 'string', default: '1' },
      size: { type: 'string', default: '100' },
      budget: { type: 'string', default: '8' },
      'stop-after': { type: 'string', default: '86400' },
    },
  });
  const number = (name: keyof typeof values) => {
    if (!/^[1-9]\d*$/.test(values[name])) throw new Error(`--${name} needs a positive integer`);
    return Number(values[name]);
  };
  const [seed, size] = [number('seed'), number('size')];
  const set = SETS.get(values.set);
  if (set === undefined) throw new Error(`--set needs ${[...SETS.keys()].join(' or ')}`);
  const files = ['src', 'test']
    .flatMap((top) => readdirSync(join(root, top), { recursive: true }).map((f) => `${top}/${f}`))
    .filter((file) => /\.(ts|mjs|txt)$/.test(file) && !file.startsWith('test/project/mutants/'))
    .sort();
  const code = files.filter((file) => !file.endsWith('.test.ts'));
  return measure({
    root,
    sources: code.filter((file) => set.mutated.test(file)),
    others: code.filter((file) => !set.mutated.test(file)),
    tests: set.judges(files),
    setupFiles: SETUP.map((file) => join(root, 'test', file)),
    equivalents: equivalentsIn(
      readFileSync(join(root, 'test/project/mutants/equivalents.txt'), 'utf8'),
    ),
    budgetMs: number('budget') * 1000,
    deadlineMs: number('stop-after') * 1000,
    choose: (all) => (ids.length > 0 ? ids.map((id) => find(all, id)) : sample(all, seed, size)),
    print: console.info,
  });
}

function find(mutants: readonly Mutant[], id: string): Mutant {
  const mutant = mutants.find((mutant) => mutant.id === id);
  if (mutant === undefined) throw new Error(`there is no mutant ${id}; its line may have changed`);
  return mutant;
}

/** Each entry is a line that begins with an ID, and an indented line that gives the reason. */
function equivalentsIn(text: string): Set<string> {
  return new Set(text.match(/^[0-9a-f]{10}(?= .*\n +\S)/gm));
}

process.exitCode = await main(join(import.meta.dirname, '../../..'), process.argv.slice(2));
