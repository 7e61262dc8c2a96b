/** Requests between simulated members outside Raft, which real members send over HTTP. */

import type { PeerRequester } from '../../member/ports.ts';
import { parseMembers } from '../../peer/client.ts';
import type { PeerApi } from '../../peer/server.ts';
import { type Link, type Network, RETRANSMIT_MS } from './network.ts';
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

  function isReachable(url: string): boolean {
    const port = routes.peerPorts.get(url);
    if (port === undefined || port.proc.hasExited) return false;
    return !network.link(from, port.machine).isCut && !network.link(port.machine, from).isCut;
  }

  /** Sends a request. On a cut link it fails, or with `waits` is retransmitted as on TCP. */
  function request<T>(
    url: string,
    signal: AbortSignal,
    waits: boolean,
    handle: (api: PeerApi) => Promise<T>,
  ) {
    return new Promise<T>((resolve, reject) => {
      const retransmit = (send: () => void): void => {
        network.timeline.after(RETRANSMIT_MS, () => {
          if (!signal.aborted && !proc.hasExited) send();
        });
      };
      // A silent host reports nothing. Once it is back, TCP's next probe ends the wait.
      const lost = (): void => {
        if (network.isSilent && !isReachable(url)) retransmit(lost);
        else proc.after(UNREACHABLE_AFTER_MS, () => reject(new Error('no response')));
      };
      const cross = (link: Link, send: (travelMs: number) => void): void => {
        if (!link.stops()) return send(network.travelMs(link));
        if (!waits || network.isSilent) return lost();
        retransmit(() => cross(link, send));
      };
      const abort = (): void => reject(signal.reason);
      signal.addEventListener('abort', abort);
      const target = routes.peerPorts.get(url);
      if (target === undefined) return lost();
      const forget = target.proc.onExit(lost);
      signal.addEventListener('abort', forget);
      const respond = (settle: () => void): void =>
        cross(network.link(target.machine, from), (ms) =>
          target.proc.after(ms, () => {
            forget();
            proc.run(settle);
          }),
        );
      const serve = (): void => {
        handle(target.api).then(
          (value) => respond(() => resolve(value)),
          (error: unknown) => respond(() => reject(error)),
        );
      };
      cross(network.link(from, target.machine), (ms) =>
        network.timeline.after(ms, () => target.proc.run(serve)),
      );
    });
  }

  /** Forwards a client's call to the leader. On a cut link it hangs until `signal` aborts. */
  function forward<T>(url: string, signal: AbortSignal, handle: (api: PeerApi) => Promise<T>) {
    return request(url, signal, true, handle);
  }

  function within<T>(url: string, ms: number, handle: (api: PeerApi) => Promise<T>) {
    const timeout = new AbortController();
    proc.after(ms, () => timeout.abort('timeout'));
    return request(url, timeout.signal, false, handle);
  }

  return {
    leaseKeepAlive: (url, id, signal) => forward(url, signal, (api) => api.leaseKeepAlive(id)),
    leaseTimeToLive: (url, id, keys, signal) =>
      forward(url, signal, (api) => api.leaseTimeToLive(id, keys)),
    promote: (url, id, token, signal) =>
      forward(url, signal, async (api) => parseMembers(await api.promote(id, token))),
    members: (url, ms) =>
      within(url, ms, async (api) => ({
        memberId: api.memberId,
        clusterId: api.clusterId,
        members: parseMembers(api.members()),
      })),
    version: (url, ms) =>
      within(url, ms, async (api) => {
        const { etcdserver: server, etcdcluster: cluster } = JSON.parse(api.version());
        // A peer without a member ID simulates Go's etcd, which has no joint membership changes.
        const jointChanges = api.memberId !== undefined;
        return { server, cluster, jointChanges, v2Store: api.v2Store?.() };
      }),
    downgradeEnabled: (url, ms) => within(url, ms, (api) => api.downgradeEnabled()),
    hashKv: (url, revision, _clusterId, ms) =>
      within(url, ms, async (api) => {
        const { header, ...hashed } = await api.hashKv(revision);
        return { ...hashed, revision: header?.revision ?? 0 };
      }),
    requestComparison: (url, ms) => within(url, ms, async (api) => api.requestComparison?.()),
    close() {},
  };
}
