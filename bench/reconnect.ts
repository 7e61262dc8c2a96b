/** `npm run bench -- reconnect` finds the largest fleet of Patroni nodes that survives an outage. */

import { appendFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { parseArgs } from 'node:util';
import { rsaKeys } from '../test/support/certificates.ts';
import { RELEASES } from '../test/support/releases.mjs';
import { OWN_DIST } from './options.ts';
import { runDirectory } from './processes.ts';
import { publish } from './publish.ts';
import { issueCertificates } from './reconnect/members.ts';
import {
  runSeries,
  summaryTable,
  TRIALS_HEAD,
  type TrialResult,
  trialRow,
} from './reconnect/series.ts';
import { EVENTS, runTrial } from './reconnect/trial.ts';
import { machine, syncMs } from './results.ts';
import { buildSide, otherSide, ownCommit, type Side } from './sides.ts';

const LOOP_WAIT_MS = 10_000;

const HELP = `Usage: npm run bench -- reconnect [options]

  --sides A,B    ours, etcd, a release, a built directory, a deb or a commit (default: the first two)
  --events A,B   ${Object.keys(EVENTS).join(', ')} (default: all)
  --first N      the first number of nodes (default: 300)
  --max N        a fleet that recovers is doubled up to this size (default: 4800)
  --min N        if the first one fails, it is halved down to this size (default: 30)
  --limit S      the seconds in which a fleet must recover (default: 60)
  --out FILE     appends each trial as a line of JSON
  --publish      only regenerates the chart and the published tables from bench/results
  --dir DIR      where members keep their data, on a disk (default: the temporary directory)`;

const { values: options } = parseArgs({
  args: process.argv.slice(3),
  options: {
    sides: { type: 'string', default: 'ours,etcd' },
    events: { type: 'string', default: Object.keys(EVENTS).join() },
    first: { type: 'string', default: '300' },
    max: { type: 'string', default: '4800' },
    min: { type: 'string', default: '30' },
    limit: { type: 'string', default: '60' },
    out: { type: 'string' },
    publish: { type: 'boolean', default: false },
    dir: { type: 'string', default: tmpdir() },
    help: { type: 'boolean', default: false },
  },
});

function positive(name: 'first' | 'max' | 'min' | 'limit'): number {
  if (!/^[1-9]\d*$/.test(options[name])) throw new Error(`--${name} must be 1, 2, 3, …`);
  return Number(options[name]);
}

async function sideNamed(name: string): Promise<Side> {
  if (name === 'ours') return buildSide('etcd-node', OWN_DIST, process.execPath);
  const side = await otherSide(name, process.execPath);
  return RELEASES.includes(name) ? { ...side, label: `etcd-node ${name}` } : side;
}

async function measure(): Promise<void> {
  const sizes = { first: positive('first'), min: positive('min'), max: positive('max') };
  const limitMs = positive('limit') * 1000;
  const events = options.events.split(',').map((name) => {
    const event = EVENTS[name];
    if (event === undefined) throw new Error(`--events: "${name}" is not an event`);
    return { name, event };
  });
  const sides = await Promise.all(options.sides.split(',').map(sideNamed));
  const directory = runDirectory(options.dir);
  console.error(`fdatasync takes ${syncMs(directory).toFixed(2)} ms.`);
  const certificates = issueCertificates(directory, () => rsaKeys(4096));
  const shared = { limitMs, loopWaitMs: LOOP_WAIT_MS, certificates, directory };
  const about =
    `Commit ${await ownCommit()}, ${new Date().toISOString().slice(0, 10)}; ` +
    `Node ${process.versions.node}; ${machine()}; ${options.limit} s to recover.`;

  const results: TrialResult[] = [];
  console.log(TRIALS_HEAD);
  for (const { name, event } of events) {
    for (const side of sides) {
      await runSeries(sizes, async (nodes) => {
        const outcome = await runTrial({ ...shared, side, event, nodes });
        const result = { side: side.label, event: name, nodes, ...outcome, about };
        results.push(result);
        console.log(trialRow(result));
        if (options.out !== undefined) appendFileSync(options.out, `${JSON.stringify(result)}\n`);
        return outcome.verdict === 'recovered';
      }).catch((error: unknown) => {
        console.error(`${name} could not be measured on ${side.label}: ${error}`);
        process.exitCode = 1;
      });
    }
  }
  console.log(`\n${summaryTable(results)}`);
}

if (options.help) console.log(HELP);
else if (options.publish) publish();
else await measure();
