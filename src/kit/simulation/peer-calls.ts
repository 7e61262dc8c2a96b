/** Requests between simulated members outside Raft, which real members send over HTTP. */

import type { PeerRequester } from '../../member/ports.ts';
import { parseMembers } from '../../peer/client.ts';
import type { PeerApi } from '../../peer/server.ts';
import type { Network } from './network.ts';
import type { SimProcess } from './process.ts';

/** Time until the sender learns that there will be no response. */
const UNREACHABLE_AFTER_MS = 100;

/** The server that listens at a peer URL. */
export interface PeerPort {
  readonly machine: number;
  readonly proc: SimProcess;
  readonly api: PeerApi;
}

interface Routes {
  readonly network: Network;
  readonly peerPorts: ReadonlyMap<string, PeerPort>;
}

/** Creates the peer client for a process on the machine numbered `from`. */
export function peerCalls(routes: Routes, from: number, proc: SimProcess): PeerRequester {
  const { network } = routes;

  function request<T>(url: string, signal: AbortSignal, handle: (api: PeerApi) => Promise<T>) {
    return new Promise<T>((resolve, reject) => {
      const lost = (): void => {
        if (!network.isSilent)
          proc.after(UNREACHABLE_AFTER_MS, () => reject(new Error('no response')));
      };
      const abort = (): void => reject(signal.reason);
      signal.addEventListener('abort', abort);
      const target = routes.peerPorts.get(url);
      if (target === undefined || network.link(from, target.machine).stops()) return lost();
      const forget = target.proc.onExit(lost);
      const respond = (settle: () => void): void => {
        const link = network.link(target.machine, from);
        if (link.stops()) return lost();
        target.proc.after(network.travelMs(link), () => {
          forget();
          proc.run(settle);
        });
      };
      network.timeline.after(network.travelMs(network.link(from, target.machine)), () =>
        target.proc.run(() => {
          handle(target.api).then(
            (value) => respond(() => resolve(value)),
            (error: unknown) => respond(() => reject(error)),
          );
        }),
      );
    });
  }

  function within<T>(url: string, ms: number, handle: (api: PeerApi) => Promise<T>) {
    const timeout = new AbortController();
    proc.after(ms, () => timeout.abort('timeout'));
    return request(url, timeout.signal, handle);
  }

  return {
    leaseKeepAlive: (url, id, signal) => request(url, signal, (api) => api.leaseKeepAlive(id)),
    leaseTimeToLive: (url, id, keys, signal) =>
      request(url, signal, (api) => api.leaseTimeToLive(id, keys)),
    promote: (url, id, token, signal) =>
      request(url, signal, async (api) => parseMembers(await api.promote(id, token))),
    members: (url, ms) =>
      within(url, ms, async (api) => ({
        clusterId: api.clusterId,
        members: parseMembers(api.members()),
      })),
    version: (url, ms) =>
      within(url, ms, async (api) => {
        const { etcdserver: server, etcdcluster: cluster } = JSON.parse(api.version());
        return { server, cluster, jointChanges: true, v2Store: api.v2Store?.() };
      }),
    downgradeEnabled: (url, ms) => within(url, ms, (api) => api.downgradeEnabled()),
    hashKv: (url, revision, _clusterId, ms) =>
      within(url, ms, async (api) => {
        const { header, ...hashed } = await api.hashKv(revision);
        return { ...hashed, revision: header?.revision ?? 0 };
      }),
    close() {},
  };
}
