/** Without the strict check, a joint change may need voters that have not started yet. */

import { expect, it } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import { putRequest } from '../../../src/client/kv/txn.ts';
import { initialClusterOf } from '../../../src/kit/simulation/cluster.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import { Cluster } from './cluster.ts';
import { outcomeOf, runningOn } from './three-members.ts';

const settings = { strictReconfigCheck: false, preVote: true, quotaBackendBytes: 0 };
const PLAN = { isStorm: false, isVerbose: false, lateMsMax: 0, flushMs: 0, settings };

it.each([
  { voters: 1, removed: 0, added: 2, needed: 1 },
  { voters: 1, removed: 0, added: 4, needed: 2 },
  { voters: 2, removed: 1, added: 3, needed: 2 },
  { voters: 3, removed: 1, added: 4, needed: 2 },
])(
  'a cluster of $voters that adds $added voters accepts writes again once $needed of them have started',
  async ({ voters, removed, added, needed }) => {
    const cluster = new Cluster(1, { ...PLAN, initialMembers: 0 });
    // A joining member asks the lowest peer URL first, which is then that of another new member.
    const [fresh, old] = [cluster.machines.slice(0, added), cluster.machines.slice(-voters)];
    const start = (machine: Machine, state: 'new' | 'existing', all: readonly Machine[]): void => {
      machine.bootstrapFlags = {
        initialClusterState: state,
        initialCluster: initialClusterOf(all),
      };
      machine.boot();
    };
    for (const machine of old) start(machine, 'new', old);
    await cluster.until(5000);
    const leader = must(cluster.leader, 'there is a leader');
    const gone = [leader].slice(0, removed);
    const kept = old.filter((machine) => !gone.includes(machine));
    const steps = [
      ...fresh.map(({ peerUrl }) => ({ add: [peerUrl] })),
      ...gone.map((machine) => ({ remove: runningOn(machine).replica.memberId })),
    ];
    const changed = await outcomeOf(cluster, leader, () =>
      runningOn(leader).api.changeMembers(steps),
    );
    expect(changed).toHaveLength(kept.length + added);

    const at = must(kept[0], 'a voter stays');
    const put = () =>
      outcomeOf(cluster, at, ({ kv }) => kv.put(putRequest('k', 'v', {}), LOCAL_CALLER));
    for (const machine of fresh.slice(0, needed)) {
      expect(await put()).toBeInstanceOf(Error);
      start(machine, 'existing', [...fresh, ...kept]);
      await cluster.until(15_000);
    }
    expect(await put()).toHaveProperty('header');
    expect(runningOn(at).replica.confState.votersOutgoing).toEqual([]);
    expect(cluster.running).toHaveLength(kept.length + needed);
  },
);
