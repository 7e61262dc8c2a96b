/** The network port of a simulated member: the production call path without HTTP/2 or TLS. */

import type { Boundary } from '../base/boundary.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { MemberNetwork } from '../member/ports.ts';
import type { Calls } from '../server/calls/calls.ts';
import type { Method } from '../server/calls/rpc.ts';
import { createRpcGate, type RpcGate } from '../server/calls/rpc-gate.ts';
import type { Life } from './life.ts';
import { type Network, SimPeers } from './network.ts';
import { type PeerPort, peerCalls } from './peer-calls.ts';

export interface Wiring {
  readonly network: Network;
  readonly config: Settings;
  /** The members that accept clients, by client URL. */
  readonly frontends: Map<string, Frontend>;
  /** Those that answer other members' requests, by peer URL. */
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
  readonly life: Life;
  /** By path, without the leading slash. */
  readonly methods: ReadonlyMap<string, Method>;
  readonly calls: Calls;
}

export function memberNetwork(
  around: Wiring,
  machine: Address,
  life: Life,
  boundary: Boundary,
): MemberNetwork {
  const { network, config, frontends, peerPorts } = around;
  const { number, clientUrl, peerUrl } = machine;
  const { monotonic } = life.clock;
  let gate: RpcGate | null = null;
  // A process that has ended must not close the ports of the next one.
  const refuseClients = (): void => {
    if (frontends.get(clientUrl)?.life === life) frontends.delete(clientUrl);
  };
  const suspendPeers = (): void => {
    if (peerPorts.get(peerUrl)?.life === life) peerPorts.delete(peerUrl);
  };
  const suspendClients = (): void => {
    refuseClients();
    gate?.close();
    gate = null;
  };
  life.onEnd(refuseClients);
  life.onEnd(suspendPeers);
  return {
    clientUrls: [clientUrl],
    advertisedUrls: [clientUrl],
    connect: ({ memberId: id }, onRemote) => ({
      peers: new SimPeers(network, { id, machine: number, peerUrl, life, boundary, onRemote }),
      serve(api) {
        if (api !== null && !life.isOver) peerPorts.set(peerUrl, { machine: number, life, api });
      },
    }),
    openPeerClient: () => peerCalls(around, number, life),
    resolve: async (host) => host,
    serve({ replica, observation, methods: list }) {
      if (life.isOver) return;
      gate = createRpcGate(replica, effective(config).electionTimeoutMs);
      const methods = new Map(list.map((method) => [method.path.slice(1), method]));
      const calls = { gate, observer: observation.calls, boundary, monotonic };
      frontends.set(clientUrl, { machine, life, methods, calls });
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
