// Kills the leader repeatedly, and measures the time to the next leader and the next acknowledged
// write. Kills alternate between this build and etcd. KILLS and SIZE configure the run; RESULTS
// names the output file.

import { expect, it } from 'vitest';
import { type Cluster, withCluster } from './support/cluster.ts';
import { measureOutage, type Outage, spread } from './support/outage.ts';
import { findPrograms, type Program } from './support/programs.ts';
import { writeResults } from './support/results.ts';

const WHAT = 'leader killed with SIGKILL; milliseconds until a survivor leads, and until a write';
const KILLS = Number(process.env['KILLS'] ?? 4);
const SIZE = Number(process.env['SIZE'] ?? 3);
const ELECTION_MS = 1_000;
const KILL_MS_MAX = 40_000;
// A split vote makes an election slow, so allow one in a hundred, and at least one. The slow
// elections of etcd in the same run show how many the machine causes.
const SLOW_MAX = Math.max(1, Math.floor(KILLS / 100));
const { tested, others, ctl } = await findPrograms();

interface Side {
  readonly program: Program;
  readonly cluster: Cluster;
  readonly outages: Outage[];
}

it(`failover rarely takes more than two election timeouts in ${KILLS} leader kills`, {
  timeout: 60_000 + KILLS * KILL_MS_MAX,
}, async () => {
  const beside = others.at(-1);
  const programs = beside === undefined ? [tested] : [tested, beside];
  const sides = await withClusters(programs, async (found) => {
    for (let kill = 0; kill < KILLS; kill++) {
      for (const { cluster, outages } of kill % 2 === 0 ? found : found.toReversed()) {
        outages.push(await measureOutage(cluster));
      }
    }
    return found;
  });
  const report = describeSides(sides);
  console.log(JSON.stringify({ ...report, rounds: undefined }, null, 2));
  await writeResults(WHAT, report);
  const [slow = [], slowBeside = []] = sides.map(({ outages }) =>
    outages.filter(({ leaderMs }) => leaderMs > 2 * ELECTION_MS),
  );
  expect(slow.length, JSON.stringify(slow)).toBeLessThanOrEqual(SLOW_MAX + slowBeside.length);
});

/** Keeps all clusters running together, so that load on the machine affects them equally. */
async function withClusters<T>(
  programs: readonly Program[],
  story: (sides: readonly Side[]) => Promise<T>,
  sides: readonly Side[] = [],
): Promise<T> {
  const [program, ...rest] = programs;
  if (program === undefined) return story(sides);
  return withCluster({ ctl }, async (cluster) => {
    await cluster.bootstrap(Array.from({ length: SIZE }, () => program));
    return withClusters(rest, story, [...sides, { program, cluster, outages: [] }]);
  });
}

function describeSides(sides: readonly Side[]) {
  const lines = sides.map(({ program: { label, version }, outages }) => ({
    label,
    version,
    leaderMs: spread(outages.map(({ leaderMs }) => leaderMs)),
    writeMs: spread(outages.map(({ writeMs }) => writeMs)),
    withinTwoElectionTimeouts: outages.filter(({ leaderMs }) => leaderMs <= 2 * ELECTION_MS).length,
  }));
  const [ours, other] = lines;
  const ratio = (a = 0, b = 1) => Math.round((a / b) * 100) / 100;
  return {
    members: SIZE,
    kills: KILLS,
    electionTimeoutMs: ELECTION_MS,
    sides: lines,
    ratio: {
      leaderMedian: ratio(ours?.leaderMs.median, other?.leaderMs.median),
      writeMedian: ratio(ours?.writeMs.median, other?.writeMs.median),
      writeP99: ratio(ours?.writeMs.p99, other?.writeMs.p99),
    },
    rounds: sides.map(({ outages }) => outages),
  };
}
