// The command line of `npm run mutants`, and what it mutates and runs.

import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { SEEDS } from './judge.ts';
import { measure } from './measure.ts';
import { type Mutant, sample } from './population.ts';

const MUTATED = /^src\/(raft|replica|wal|lease)\//;
/** The unit and medium tests that run the core in their own process. */
const JUDGES = [
  MUTATED,
  /^src\/(cluster|member|repair|background|v2|server\/services)\//,
  /^test\/cluster\/raft\//,
  /^test\/server\/(maintenance|v2|v2-backups)\./,
  /^test\/cli\/etcdutl\/(forced|salvage)\./,
  /^test\/storage\/(donors|exchange|take-over)\./,
  /^test\/cluster\/sim\/(cancelled-calls|failover|slow-disks|stalled-leases|stuck-joint-change)\./,
];
const SETUP = ['project/mutants/probe.ts', 'support/fresh-modules.ts', 'support/unexpected.ts'];

export async function main(root: string, args: string[]): Promise<number> {
  const { values, positionals: ids } = parseArgs({
    args,
    allowPositionals: true,
    options: {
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
  const files = ['src', 'test']
    .flatMap((top) => readdirSync(join(root, top), { recursive: true }).map((f) => `${top}/${f}`))
    .filter((file) => /\.(ts|mjs|txt)$/.test(file) && !file.startsWith('test/project/mutants/'))
    .sort();
  const code = files.filter((file) => !file.endsWith('.test.ts'));
  const tests = files.filter(
    (file) => /(?<!\.slow|\.long)\.test\.ts$/.test(file) && JUDGES.some((j) => j.test(file)),
  );
  return measure({
    root,
    sources: code.filter((file) => MUTATED.test(file)),
    others: code.filter((file) => !MUTATED.test(file)),
    tests: [...tests, SEEDS],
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
