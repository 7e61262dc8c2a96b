/** A seed gives the same trace in 100 runs, and on another Node release. Needs a build and npm. */

import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { simulate } from '../../../src/kit/simulation/simulate.ts';
import { cached } from '../../support/cache.mjs';
import { outcomeOf } from './election/outcome.ts';
import { BUGS, optionsOf } from './guide.ts';

const LIMIT = { timeout: 300_000 };
const run = promisify(execFile);

it('a seed gives the same trace in 100 runs', LIMIT, async () => {
  const options = { ...optionsOf(BUGS[1]?.fixed ?? ''), seed: 3, seeds: 1, duration: '15s' };
  const first = await simulate(options);
  expect(first.timeline.join()).toMatch(/m\d fault: /);
  expect(first.timeline.join()).toMatch(/w\d fault: /);
  // Each call runs its seed twice and compares the two traces.
  for (let calls = 1; calls < 50; calls++) expect(await simulate(options)).toEqual(first);
});

async function otherNode(): Promise<string> {
  const version = process.version === 'v26.15.0' ? '26.15.1' : '26.15.0';
  const name = `node-linux-${process.arch}`;
  const prefix = await cached(`${name}-${version}`, async (path) => {
    await run(
      'npm',
      ['install', '--ignore-scripts', '--prefix', path, `${name}@${version}`],
      LIMIT,
    );
  });
  return join(prefix, 'node_modules', name, 'bin/node');
}

it.runIf(process.platform === 'linux').each(BUGS)(
  "the guide's example $title gives the same traces on two Node releases",
  LIMIT,
  async ({ fixed }) => {
    const program = fixed
      .replace('seeds: 200', 'seeds: 5')
      .replace(/^await simulate/m, 'const { traceHash } = await simulate');
    const args = ['--input-type=module', '-e', `${program}process.stdout.write(traceHash);`];
    const { stdout } = await run(process.execPath, args, LIMIT);
    expect(stdout).toMatch(/^[0-9a-f]{16}$/);
    expect((await run(await otherNode(), args, LIMIT)).stdout).toBe(stdout);
  },
);

it.runIf(process.platform === 'linux')(
  "a simulated election that uses Node's timers gives the same failure and traces on two Node releases",
  LIMIT,
  async () => {
    const node = await otherNode();
    const failure = await outcomeOf('planted');
    expect(failure.message).toContain('two leaders');
    expect(await outcomeOf('planted', {}, node)).toEqual(failure);
    const passed = await outcomeOf('correct', { seeds: 50 });
    expect(passed).toMatchObject({ seeds: 50 });
    expect(await outcomeOf('correct', { seeds: 50 }, node)).toEqual(passed);
  },
);
