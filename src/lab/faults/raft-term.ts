/** Raises the Raft term of the lab's etcd, so that a later wipe or restore lowers it. */

import { type Lab, type Print, sleep, until } from '../cluster/lab.ts';
import { endpoints, openClient } from '../cluster/members.ts';
import { timingOf } from '../cluster/nodes.ts';
import { startIfDown, stopProgram } from '../cluster/programs.ts';
import { endpointOf } from '../config/directory.ts';

/** The Raft term to raise etcd to. It exceeds a new cluster's term: 2, or 3 after a split vote. */
const USED_TERM = 4;

export async function termOnceServing(lab: Lab, print: Print): Promise<number> {
  await using client = openClient(lab);
  const call = { signal: lab.end.signal };
  let term = 0;
  await until(lab, print, 'etcd to serve', async () => {
    await client.count('/', call);
    const all = await Promise.all(
      endpoints(lab).map((one) => client.maintenance.status(one, call)),
    );
    term = Math.max(...all.map(({ raftTerm }) => raftTerm));
    return null;
  });
  return term;
}

/** Forces elections up to `USED_TERM`. Returns the term once Patroni has had time to see it. */
export async function raiseTerm(lab: Lab, print: Print): Promise<number> {
  await startIfDown(lab, lab.members);
  for (let term = await termOnceServing(lab, print); term < USED_TERM; term++) {
    await causeElection(lab);
    await termOnceServing(lab, print);
  }
  const term = await termOnceServing(lab, print);
  lab.timeline.action(`etcd has had elections up to Raft term ${term}`);
  await sleep(lab, 2 * timingOf(lab).loopMs);
  return term;
}

/** Restarts the leader, which transfers leadership as it stops. A sole member re-elects itself. */
async function causeElection(lab: Lab): Promise<void> {
  await using client = openClient(lab);
  const call = { signal: lab.end.signal };
  for (const member of lab.members) {
    const { memberId, leader } = await client.maintenance.status(endpointOf(lab, member), call);
    if (memberId !== leader) continue;
    await stopProgram(lab, member, lab.members.length > 1 ? 'SIGTERM' : 'SIGKILL');
    return startIfDown(lab, [member]);
  }
}
