/** The client port of a simulated member: the production call path without HTTP/2 or TLS. */

import { ClusterVersion } from '../cluster/cluster-version.ts';
import { effective } from '../config/start.ts';
import { publish } from '../member/publish.ts';
import type { Calls } from '../server/calls/calls.ts';
import type { Method } from '../server/calls/rpc.ts';
import { createRpcGate } from '../server/calls/rpc-gate.ts';
import type { SimulatedCluster } from './cluster.ts';
import type { Life } from './life.ts';
import type { Machine, Running } from './machine.ts';
import { peerCalls } from './peer-calls.ts';

export interface Frontend {
  readonly machine: Machine;
  readonly life: Life;
  /** By path, without the leading slash. */
  readonly methods: ReadonlyMap<string, Method>;
  readonly calls: Calls;
}

/** Returns the members that currently accept clients, by client URL, and keeps that up to date. */
export function serveClients(cluster: SimulatedCluster): ReadonlyMap<string, Frontend> {
  const frontends = new Map<string, Frontend>();
  cluster.onStarted = (machine, running) => {
    open(cluster, machine, running).then(
      (frontend) => {
        frontends.set(machine.clientUrl, frontend);
        running.life.onEnd(() => frontends.delete(machine.clientUrl));
      },
      (error: unknown) => {
        if (!running.replica.stopping.aborted) running.boundary.met('publish', error);
      },
    );
  };
  return frontends;
}

/** Like a real member, it accepts clients only after it has published itself through Raft. */
async function open(cluster: SimulatedCluster, machine: Machine, running: Running) {
  const { life, replica, served, boundary, upkeep } = running;
  const { config, log, observation } = cluster;
  const { electionTimeoutMs, requestTimeoutMs } = effective(config);
  const { monotonic } = life.clock;
  const peers = peerCalls(cluster, machine.number, life);
  const { remotes } = replica;
  const version = new ClusterVersion({ replica, peers, remotes, requestTimeoutMs, monotonic, log });
  const gate = createRpcGate(replica, electionTimeoutMs);
  upkeep.push(gate.tick, (nowMs) => version.tick(nowMs));
  await publish({ replica, clock: life.clock }, version, machine, [machine.clientUrl]);
  const methods = new Map(served.methods.map((method) => [method.path.slice(1), method]));
  const calls = { gate, observer: observation.calls, boundary, monotonic };
  return { machine, life, methods, calls };
}
