/** The network port of a simulated member: the production call path without HTTP/2 or TLS. */

import type { Boundary } from '../../base/boundary.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';
import type { MemberNetwork } from '../../member/ports.ts';
import type { Calls } from '../../server/calls/calls.ts';
import type { Method } from '../../server/calls/rpc.ts';
import { createRpcGate, type RpcGate } from '../../server/calls/rpc-gate.ts';
import { type Network, SimPeers } from './network.ts';
import { type PeerPort, peerCalls } from './peer-calls.ts';
import type { SimProcess } from './process.ts';

export interface Wiring {
  readonly network: Network;
  readonly config: Settings;
  /** The members that accept clients, by client URL. */
  readonly frontends: Map<string, Frontend>;
  /** The members that accept peer requests, by peer URL. */
  readonly peerPorts: Map<string, PeerPort>;
}

interface Address {
  readonly number: number;
  readonly name: string;
  readonly clientUrl: string;
  readonly peerUrl: string;
}

export interface Frontend {
  readonly machine: Address;
  readonly proc: SimProcess;
  /** The RPC methods by gRPC path, without the leading slash. */
  readonly methods: ReadonlyMap<string, Method>;
  readonly calls: Calls;
}

export function memberNetwork(
  wiring: Wiring,
  machine: Address,
  proc: SimProcess,
  boundary: Boundary,
): MemberNetwork {
  const { network, config, frontends, peerPorts } = wiring;
  const { number, clientUrl, peerUrl } = machine;
  const { monotonic } = proc.clock;
  let gate: RpcGate | null = null;
  // A process that has exited must not close the listeners of its successor.
  const refuseClients = (): void => {
    if (frontends.get(clientUrl)?.proc === proc) frontends.delete(clientUrl);
  };
  const suspendPeers = (): void => {
    if (peerPorts.get(peerUrl)?.proc === proc) peerPorts.delete(peerUrl);
  };
  const suspendClients = (): void => {
    refuseClients();
    gate?.close();
    gate = null;
  };
  proc.onExit(refuseClients);
  proc.onExit(suspendPeers);
  return {
    clientUrls: [clientUrl],
    advertisedUrls: [clientUrl],
    connect: ({ memberId: id, clusterId }, onRemote) => ({
      peers: new SimPeers(network, {
        id,
        clusterId,
        machine: number,
        peerUrl,
        proc,
        boundary,
        onRemote,
      }),
      serve(api) {
        if (api !== null && !proc.hasExited) peerPorts.set(peerUrl, { machine: number, proc, api });
      },
    }),
    openPeerClient: () => peerCalls(wiring, number, proc),
    resolve: async (host) => host,
    serve({ replica, observation, methods: list }) {
      if (proc.hasExited) return;
      gate = createRpcGate(replica, effective(config).electionTimeoutMs);
      const methods = new Map(list.map((method) => [method.path.slice(1), method]));
      const calls = { gate, observer: observation.calls, boundary, monotonic };
      frontends.set(clientUrl, { machine, proc, methods, calls });
    },
    tick: () => gate?.tick(monotonic()),
    suspendClients,
    suspendPeers,
    drain: async () => suspendClients(),
    async close() {
      suspendClients();
      suspendPeers();
    },
  };
}
