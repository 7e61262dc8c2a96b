/** A healthy cluster must tolerate processes that sleep, stall or have late timers. */

import { beforeEach, describe, expect, it } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { Cluster } from './cluster.ts';

let cluster: Cluster;

beforeEach(async () => {
  cluster = new Cluster(1, { initialMembers: 3, isStorm: false, isVerbose: false });
  for (const machine of cluster.machines) machine.boot();
  await cluster.timeline.run(60_000, () => leaders().length === 1 && followers().length === 2);
});

const running = (): readonly Machine[] => cluster.machines.filter(({ running }) => running);
const leads = ({ running }: Machine): boolean => running?.replica.isLeader === true;
const leaders = (): readonly Machine[] => running().filter(leads);
const followers = (): readonly Machine[] =>
  running().filter(({ running }) => running?.replica.lead !== null && !running?.replica.isLeader);
const terms = (): readonly number[] => running().map(({ running }) => running?.replica.term ?? 0);

async function pass(ms: number): Promise<void> {
  await cluster.timeline.run(cluster.timeline.nowMs + ms, () => false);
  expect(cluster.failure).toBeNull();
}

describe('the leader does not change', () => {
  it.each([
    ['all sleep', () => running(), 60_000],
    ['one follower sleeps', () => followers().slice(0, 1), 60_000],
    ['all followers sleep for less than an election timeout', () => followers(), 900],
    ['it sleeps for less than an election timeout itself', () => leaders(), 900],
  ])('when %s', async (_name, which, ms) => {
    for (let times = 0; times < 10; times++) {
      const before = { leader: must(leaders()[0], 'a leader').name, terms: terms() };
      const asleep = which();
      for (const { proc } of asleep) proc?.pause();
      await pass(ms);
      for (const { proc } of asleep) proc?.resume();
      await pass(3000 + times * 37);
      expect({ leader: leaders()[0]?.name, terms: terms() }).toEqual(before);
    }
  });

  it.each([
    ['long turns', 700],
    ['turns as long as an election timeout', 1000],
  ])('when a follower has %s', async (_name, ms) => {
    const before = terms();
    const busy = must(followers()[0]?.proc, 'a follower');
    for (let times = 0; times < 30; times++) {
      busy.block(ms);
      await pass(ms + 10);
    }
    expect(terms()).toEqual(before);
  });
});
