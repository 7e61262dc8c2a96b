/** One seed of the operated mode: procedures, then one member's mistake, then anything at all. */

import { must } from '../../../../src/base/assert.ts';
import { oneOf } from '../../../../src/kit/simulation/cluster.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { seededRandom } from '../../../../src/platform/random.ts';
import { useRealSyncLimits, useSmallLimits } from '../small-limits.ts';
import { checkNoAlarm, checkSameData, checkServing, IS_ODD, SAYS_SO } from './checks.ts';
import { MISTAKES, STARTS } from './mistakes.ts';
import { bootstrapTogether, grow, PROCEDURES } from './procedures.ts';
import { Site } from './site.ts';

const SETTLE_MS = 12_000;

export async function operate(seed: number, isVerbose: boolean) {
  useSmallLimits(seededRandom(seed), false);
  useRealSyncLimits();
  const site = new Site(seed);
  const { random, trace, timeline } = site;
  site.mayBootstrap = Math.ceil(seed / 40) % 3 === 0;
  if (site.mayBootstrap) site.note('has --ext-join-may-found in its template');
  const initialMembers = oneOf(random, [2, 3, 3, 3, 5]);
  const failure = await play(site, initialMembers).then(
    () => null,
    (error: Error) => error,
  );
  if (site.complaints.some(({ text }) => IS_ODD.test(text))) trace.count('odd members stopped');
  if (site.complaints.some(({ text }) => SAYS_SO.test(text))) trace.count('differences reported');
  const { size } = site.acknowledged;
  return {
    ...{ seed, failure, initialMembers, traceHash: trace.hash, counts: trace.counts },
    ...{ virtualMs: timeline.nowMs, events: timeline.step, operations: size, acknowledged: size },
    revisions: site.leader?.running?.replica.view().store.revision ?? 1,
    lines: isVerbose ? trace.notes.map(({ atMs, text }) => `${atMs.toFixed(3)} ${text}`) : [],
  };
}

async function play(site: Site, size: number): Promise<void> {
  const { random } = site;
  await (site.plan.seed % 2 === 0 ? grow : bootstrapTogether)(site, size);
  for (let left = oneOf(random, [0, 0, 1, 2, 4]); ; left--) {
    await site.write(oneOf(random, site.members), random.below(10));
    await checkServing(site, site.members);
    await site.until(3000);
    await checkSameData(site, false);
    checkNoAlarm(site);
    if (left === 0) break;
    await choose(site, PROCEDURES).step(site, oneOf(random, site.members));
  }
  if (site.members.length > 1) await oneMistake(site);
  for (let left = random.below(4); left > 0; left--) await anything(site);
}

function choose<T>(site: Site, table: Record<string, T>, at?: number): { name: string; step: T } {
  const rows = Object.entries(table);
  const [name, step] = must(rows[(at ?? site.random.below(rows.length)) % rows.length], 'a row');
  site.isBusy = site.random.below(3) > 0;
  site.note(name);
  return { name, step };
}

async function oneMistake(site: Site): Promise<void> {
  const { random, members } = site;
  const victim = must(
    members[random.below(4) === 0 ? random.below(members.length) : 0],
    'a member',
  );
  const others = site.others(victim);
  // Any 40 consecutive seeds combine each mistake with each start and each way to bootstrap.
  const turn = site.plan.seed >> 1;
  const [mistake, start] = [choose(site, MISTAKES, turn), choose(site, STARTS, turn)];
  const haveQuorum = !isBeyondLimits(mistake.name, start.name) && others.length > 1;
  const story = `${roleOf(site, victim)} is ${mistake.name}, and starts ${start.name}`;
  await mistake.step(site, victim);
  const before = new Set(site.acknowledged.keys());
  await start.step(site, [victim]);
  await site.until(SETTLE_MS);
  site.isBusy = false;
  try {
    await checkSameData(site, !haveQuorum);
    // What the member has acknowledged as a cluster of its own is lost.
    site.acknowledged = new Map(
      [...site.acknowledged].filter(([key, at]) => before.has(key) || at !== victim),
    );
    if (haveQuorum) {
      await checkServing(site, others);
      victim.forcesNewCluster = false;
      await PROCEDURES['replace a member with --ext-join'](site, victim);
      await checkServing(site, members);
    } else if (mistake.name === 'emptied, with the state existing') {
      await checkServing(site, members);
    }
  } catch (cause) {
    throw new Error(`${story}: ${(cause as Error).message}`, { cause });
  }
}

/** With these, a member that the others cannot tell from a sound one may cost them writes. */
function isBeyondLimits(mistake: string, start: string): boolean {
  const reachesNobody = start === 'before the others' || start === 'behind a partition';
  if (mistake === 'forced beside the others') return reachesNobody;
  return mistake === 'given an earlier directory';
}

function roleOf({ members }: Site, { bootstrapFlags }: Machine): string {
  const isLoneInitialMember = bootstrapFlags?.initialCluster.includes(',') === false;
  return `${isLoneInitialMember ? 'the lone initial member' : 'one'} of ${members.length}`;
}

/** A procedure on a cluster that may be broken, or mistakes on any number of members. */
async function anything(site: Site): Promise<void> {
  const { random, members } = site;
  if (random.below(3) === 0) await choose(site, PROCEDURES).step(site, oneOf(random, members));
  else {
    const victims = site.shuffled(members).slice(0, 1 + random.below(members.length));
    const same = random.below(2) === 0 ? choose(site, MISTAKES) : null;
    for (const victim of victims) await (same ?? choose(site, MISTAKES)).step(site, victim);
    await choose(site, STARTS).step(site, victims);
  }
  await site.until(SETTLE_MS);
  await checkSameData(site, true);
}
