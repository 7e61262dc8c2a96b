// Runs many seeds of the random operator, and exits with 1 if one fails. README.md has the options.
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { setup, teardown } from '../../support/temporary-folder.ts';
import { judge, reportOf, shrink } from './judge.ts';
import { GO, OLD_MANUAL, productOf } from './products.ts';
import { sequenceOf } from './sequence.ts';

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '1-20' },
    mistakes: { type: 'boolean', default: false },
    parallel: { type: 'string', default: '4' },
    checkout: { type: 'string' },
    'old-manual': { type: 'boolean', default: false },
    verbose: { type: 'boolean', default: false },
    'no-shrink': { type: 'boolean', default: false },
  },
});
const seeds = values.seeds.split(',').flatMap((range) => {
  const [first = 0, last = first] = range.split('-').map(Number);
  return Array.from({ length: last - first + 1 }, (_, i) => first + i);
});
const trace = (text: string) => console.log(`[${(performance.now() / 1000).toFixed(1)} s] ${text}`);
const product = {
  ...productOf(values.checkout && resolve(values.checkout)),
  ...(values['old-manual'] && { manual: OLD_MANUAL }),
  ...(values.verbose && { trace }),
};
const waiting = seeds.values();
let passed = 0;

async function work(): Promise<void> {
  for (const seed of waiting) {
    const sequence = sequenceOf(seed, values.mistakes ? 'mistake' : 'sound');
    const verdict = await judge(sequence, product, GO);
    const { kind, tested, go } = verdict;
    const notes = [`${tested.acknowledged} writes`];
    const { ms, what } = tested.longestWait;
    notes.push(`waited up to ${Math.ceil(ms / 1000)} s, for ${what}`);
    if (go) notes.push(`${Math.ceil(go.longestWait.ms / 1000)} s on Go's etcd`);
    for (const { mistake } of sequence.steps) if (mistake) notes.push(mistake);
    if (tested.outage) notes.push(`stopped in step ${tested.outage.step}`);
    if (tested.restarts) notes.push(`${tested.restarts} restarts of a joiner`);
    if (go?.outage) notes.push(`Go's etcd stopped in step ${go.outage.step}: ${go.outage.text}`);
    if (go?.harm) notes.push(`on Go's etcd, ${go.harm.text}`);
    console.log(`seed ${seed}: ${kind} (${notes.join('; ')})`);
    if (kind === 'passed') {
      passed++;
      continue;
    }
    const failure = { sequence, verdict };
    const shown = values['no-shrink']
      ? failure
      : await shrink(failure, (s) => judge(s, product, GO));
    console.log(`${reportOf(`Seed ${seed}`, shown, product)}\n`);
  }
}

setup();
process.on('exit', teardown);
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));
await Promise.all(Array.from({ length: Number(values.parallel) }, work));
console.log(`${passed} passed, ${seeds.length - passed} failed`);
process.exitCode = passed > 0 && passed === seeds.length ? 0 : 1;
