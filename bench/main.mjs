// `npm run bench`: chooses the servers and the load generator. `--help` lists the options.

import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { benchmarkTool, referenceProgram } from '../test/support/go-programs.mjs';
import { builtRelease, RELEASES } from '../test/support/releases.mjs';
import { compareWithGenerator, guard } from './compare.mjs';
import { HELP, parseOptions, TOOL_NAMES } from './options.mjs';
import { publishResults } from './publish.mjs';
import { compareWithTool } from './rounds.mjs';
import { assertRealDisk } from './server.mjs';
import { commit, machine, say, side, writeResults } from './sides.mjs';
import { markdownOf } from './tables.mjs';

/** @typedef {import('./options.mjs').Options} Options */

/** @param {Options} options */
async function etcdSide({ other }) {
  const found = side('other', other ?? (await referenceProgram('etcd')));
  return { ...found, label: `${other === undefined ? 'etcd' : 'other'} ${found.version}` };
}

/** @param {string} revision */
async function commitSide(revision) {
  // Builds are cached by name, and a branch moves.
  const args = ['-C', import.meta.dirname, 'rev-parse', '--verify', '--short=7', revision];
  const hash = execFileSync('git', args, { encoding: 'utf8' }).trim();
  return side(hash, `node --no-warnings ${join(await builtRelease(hash), 'dist/etcd.js')}`);
}

/**
 * @param {string} path
 * @param {Options} options
 */
function show(path, { publish, append }) {
  const results = JSON.parse(readFileSync(path, 'utf8'));
  if (!Array.isArray(results.comparisons)) throw new Error(`${path} is not a run of etcd's tool`);
  console.log(markdownOf(results));
  if (publish) publishResults(results, { append });
}

/** @param {Options} options */
async function measure(options) {
  assertRealDisk(options.dir);
  const parent = mkdtempSync(join(options.dir, 'etcd-bench-'));
  process.once('exit', () => rmSync(parent, { recursive: true, force: true, maxRetries: 3 }));
  say('Preparing the programs; the first run builds them, which takes a few minutes.');
  const against = options.against ?? (options.guard ? RELEASES.at(-1) : undefined);
  const ours = side('etcd-node', options.ours);
  const sides = [ours, await (against ? commitSide(against) : etcdSide(options))];
  if (options.useGenerator) {
    process.exitCode = await (options.guard ? guard : compareWithGenerator)(sides, parent, options);
    return;
  }
  const setup = { ...options, parent, tool: options.tool ?? (await benchmarkTool()) };
  const about = { commit: commit(), machine: machine(parent), rounds: options.rounds };
  const names = options.only ?? (against ? ['puts', 'ranges', 'startup'] : TOOL_NAMES);
  const comparisons = [await compareWithTool(sides, names, setup)];
  if (against && names.includes('startup')) {
    comparisons.push(await compareWithTool([ours, await etcdSide(options)], ['startup'], setup));
  }
  const path = writeResults(options, { ...about, members: options.cluster ? 3 : 1, comparisons });
  show(path, options);
  say(`written: ${path}${options.publish ? ' and bench/README.md' : ''}`);
}

function optionsOrExit() {
  try {
    return parseOptions(process.argv.slice(2));
  } catch (error) {
    say(`${error}\nSee npm run bench -- --help.`);
    return process.exit(2);
  }
}

const options = optionsOrExit();
if (options.help) console.log(HELP);
else if (options.from !== undefined) show(options.from, options);
else await measure(options);
