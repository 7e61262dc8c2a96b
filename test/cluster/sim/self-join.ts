/** The ports of `--ext-join` on a simulated machine, which keeps its address. */

import { SimulatedChannel } from '../../../src/kit/simulation/channel.ts';
import type { SimulatedCluster } from '../../../src/kit/simulation/cluster.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import type { SimProcess } from '../../../src/kit/simulation/process.ts';
import { Joiner, type Reception } from '../../../src/member/join/joiner.ts';

const DIAL_MS = 100;
const receptions = new WeakMap<SimProcess, Reception>();

export function selfJoinOf(
  cluster: SimulatedCluster,
  machine: Machine,
  listed: readonly Machine[] = cluster.machines.slice(0, cluster.plan.initialMembers),
): Machine['selfJoin'] {
  const { network, frontends, machines } = cluster;
  const { number, peerUrl } = machine;
  const ignore = (): void => {};
  const hooks = { note: ignore, onProgress: ignore, onCall: ignore };
  const isConnected = (other: Machine): boolean =>
    !network.link(number, other.number).stops() && !network.link(other.number, number).stops();
  const dial = (joiner: Joiner): void => {
    for (const other of machines) {
      const replica = other.running?.replica;
      const wanted = replica
        ?.view()
        .members.list()
        .find(({ peerUrls }) => peerUrls.includes(peerUrl));
      if (replica === undefined || wanted === undefined || !isConnected(other)) continue;
      const { clusterId, memberId: from } = replica;
      joiner.called({ clusterId, from, to: wanted.id, peerUrls: [other.peerUrl] });
    }
  };
  return {
    endpoints: listed.filter((one) => one !== machine).map(({ clientUrl }) => clientUrl),
    open(proc, parts) {
      const connections = new Set<never>();
      const origin = { ...hooks, network, number, proc, connections, onRequest: () => false };
      const travel = (from: number, to: number) =>
        new Promise<void>((done) => proc.after(network.travelMs(network.link(from, to)), done));
      const dialUntilServed = (): void => {
        const stopDialing = proc.clock.every(DIAL_MS, () => {
          dial(joiner);
          if (frontends.has(machine.clientUrl)) stopDialing();
        });
      };
      dialUntilServed();
      const joiner: Joiner = new Joiner(parts, {
        openChannel: (url, options) =>
          new SimulatedChannel(origin, () => frontends.get(url), options),
        credentials: () => ({}),
        addresses: async (host) => [host],
        probe: async (url) => (url === peerUrl ? 'self' : 'unknown'),
        listen(reception) {
          receptions.set(proc, reception);
          dialUntilServed();
          return () => receptions.delete(proc);
        },
        async greetingAt(url) {
          const other = machines.find((one) => one.peerUrl === url) ?? machine;
          await travel(number, other.number);
          const isUp = other.proc?.hasExited === false && isConnected(other);
          const greeting = isUp && receptions.get(other.proc)?.greeting();
          await travel(other.number, number);
          if (!greeting) throw new Error('no greeting');
          return greeting;
        },
      });
      return joiner;
    },
  };
}
