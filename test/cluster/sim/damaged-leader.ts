/**
 * A history for the liveness mode: the only quorum is a leader with a damaged row and followers
 * that need its snapshot. The row is no longer in the leader's WAL, but the followers have it.
 */

import { assert, must } from '../../../src/base/assert.ts';
import { limits } from '../../../src/base/limits.ts';
import type { Random } from '../../../src/base/ports.ts';
import { effective } from '../../../src/config/start.ts';
import { oneOf } from '../../../src/kit/simulation/cluster.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { recordRowKey } from '../../../src/mvcc/record.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import type { Client } from './clients.ts';
import type { Cluster } from './cluster.ts';
import { REPAIRING } from './data-loss.ts';

const STEP_MS = 200;
const STEPS_MAX = 1000;

/** Call this before any member has started. Resolves with the leader and those followers. */
export async function damageLeader(
  cluster: Cluster,
  client: Client,
  random: Random,
): Promise<readonly Machine[]> {
  const { network, trace, judge, config } = cluster;
  Object.assign(limits, { walSegmentBytes: 6 * 1024, walBytesPerSnapshotMax: 6 * 1024 });
  const members = cluster.machines.slice(0, cluster.plan.initialMembers);
  const laggards = members.slice(0, members.length >> 1);
  const others = members.slice(laggards.length);
  const find = async <T>(what: string, probe: () => T | undefined | false | Promise<T | false>) => {
    for (let step = 0; step < STEPS_MAX; step++) {
      const found = await probe();
      if (found !== undefined && found !== false) return found;
      await cluster.until(STEP_MS);
    }
    throw new Error(`timed out waiting for ${what}`);
  };
  const put = (key: string): void => {
    const { running } = oneOf(random, others);
    const value = client.value().padEnd(500, '.');
    if (running !== null) client.ask(running, { kind: 'put', key, value }, false, () => {});
  };

  // Each of these keys is written once, so no compaction deletes its row.
  let puts = 0;
  const [first, second] = await find('two rows that all have flushed', () => {
    const rows = judge.log
      .filter(({ key }) => key.startsWith('old'))
      .slice(0, 2)
      .map(({ revision }) => recordRowKey(revision, 0));
    if (rows.length < 2) return void put(`old${puts++}`);
    return (
      members.every(({ disk }) =>
        rows.every((row) => disk.backends.revisionRows().includes(row)),
      ) && rows
    );
  });
  assert(first !== undefined && second !== undefined, 'there are two rows');
  for (const one of laggards) {
    for (const other of others) {
      network.link(one.number, other.number).isCut = true;
      network.link(other.number, one.number).isCut = true;
    }
  }
  const leader = await find('a leader that has truncated its log', async () => {
    put('new');
    const machine = others.find(({ running }) => running?.replica.isLeader);
    if (!machine?.running) return false;
    const { started, replica } = machine.running;
    const kept = Math.min(started.raft.firstIndex, replica.wal.snapshotIndex);
    const isAhead = laggards.every(
      ({ running }) => running && running.started.raft.lastIndex + 1 < kept,
    );
    const segments = await machine.disk.list(effective(config).walDir);
    return isAhead && !segments.some((name) => /^0+-/.test(name)) && machine;
  });

  const sometimes = (name: string): boolean => {
    const isChosen = random.below(3) === 0;
    if (isChosen) trace.count(`damaged leader: ${name}`);
    return isChosen;
  };
  if (sometimes('compacted')) {
    const { proc, api, replica } = must(leader.running, 'the leader runs');
    const request = { revision: replica.view().store.revision, physical: true };
    let isDone = false;
    proc.run(
      () =>
        void Promise.allSettled([api.services.kv.compact(request, LOCAL_CALLER)]).then(() => {
          isDone = true;
        }),
    );
    await find('a compaction', () => isDone);
  }
  const damaged = new Map([[leader, first]]);
  if (sometimes('followers damaged too')) for (const one of laggards) damaged.set(one, second);
  for (const [machine, row] of damaged) {
    const kind = oneOf(random, ['value', 'record'] as const);
    machine.note(`fault: damaged ${kind}`);
    machine.disk.backends.damageRow(row, kind);
  }
  cluster.explains = (machine, problem) => damaged.has(machine) && REPAIRING.test(problem);
  if (sometimes('restarted')) leader.kill();
  return [leader, ...laggards];
}
