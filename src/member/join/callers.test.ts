// What a joining member concludes from the peers that dial it.
import { describe, expect, it } from 'vitest';
import { memberAt, SkippingClock, World } from '../../../test/support/join-world.ts';
import type { ClusterId, MemberId } from '../../base/types.ts';
import { silentLog } from '../../log/log.ts';
import type { Call } from '../../peer/headers.ts';
import { Callers } from './callers.ts';
import { stopBesideEarlierCluster } from './checks.ts';

const LIST = {
  clusterId: 0xc1n as ClusterId,
  members: [1, 2, 3].map((number) => memberAt(number)),
};
const OTHER_CLUSTER = 0xc2n as ClusterId;

/** Members 1 and 2 have dialed member 3. The second request has these changes. */
function dialed(changes: Partial<Call>) {
  const clock = new SkippingClock();
  const stopping = new AbortController();
  const callers = new Callers({ clock, signal: stopping.signal });
  for (const { id: from, peerUrls } of LIST.members.slice(0, 2)) {
    callers.note({
      clusterId: LIST.clusterId,
      from,
      to: 3n as MemberId,
      peerUrls,
      ...(from === 2n && changes),
    });
  }
  return { clock, callers, stopping };
}

describe.each<[string, Partial<Call>, boolean]>([
  ['both voters dial its ID', {}, true],
  ['one dials another ID', { to: 4n as MemberId }, false],
  ['one is of another cluster', { clusterId: OTHER_CLUSTER }, false],
  ['one is no member', { from: 4n as MemberId }, false],
])('if %s,', (_, changes, isReached) => {
  it(`a member ${isReached ? 'counts' : 'does not count'} as reached`, async () => {
    const { clock, callers } = dialed(changes);
    const proof = clock.run(callers.expect(LIST, memberAt(3)));
    await (isReached
      ? expect(proof).resolves.toBeUndefined()
      : expect(proof).rejects.toThrow('do not reach'));
  });

  it(`a member that has bootstrapped a second cluster ${isReached ? 'stops' : 'continues'}`, async () => {
    const { clock, callers, stopping } = dialed(changes);
    clock.every(1000, () => stopping.abort());
    const stops: unknown[] = [];
    const peers = { members: async () => LIST };
    const deps = {
      config: new World().config,
      clock,
      log: silentLog(),
      signal: stopping.signal,
      callers,
      peers,
    };
    const walGuard = { stop: (verdict: unknown) => stops.push(verdict) };
    const replica = { clusterId: OTHER_CLUSTER, view: () => ({ members: new Map() }), walGuard };
    await clock.run(stopBesideEarlierCluster(deps as never, replica as never));
    expect(stops).toHaveLength(isReached ? 1 : 0);
  });
});

it('requests that are over three seconds old prove nothing', async () => {
  const { clock, callers } = dialed({});
  await clock.run(new Promise<void>((resolve) => clock.every(3001, resolve)));
  await expect(clock.run(callers.expect(LIST, memberAt(3)))).rejects.toThrow('do not reach');
});
