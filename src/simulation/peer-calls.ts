/** Requests between simulated members outside Raft, which real members send over HTTP. */

import { SERVER_VERSION } from '../base/version.ts';
import type { PeerCalls, Served } from '../member/services.ts';
import type { Replica } from '../replica/replica.ts';
import type { Life } from './life.ts';
import type { Network } from './network.ts';

/** Time until the sender learns that there will be no response. */
const NOTICE_MS = 100;

interface Target {
  readonly life: Life;
  readonly replica: Replica;
  readonly served: Served;
}

interface Routes {
  readonly network: Network;
  machineAt(url: string): { readonly number: number; readonly running: Target | null } | null;
}

/** For the process `life` on the machine numbered `from`. */
export function peerCalls(routes: Routes, from: number, life: Life): PeerCalls {
  const { network } = routes;

  function request<T>(url: string, signal: AbortSignal, handle: (target: Target) => Promise<T>) {
    return new Promise<T>((resolve, reject) => {
      const lost = (): void => life.after(NOTICE_MS, () => reject(new Error('no response')));
      const to = routes.machineAt(url);
      const target = to?.running ?? null;
      if (to === null || target === null || network.link(from, to.number).isCut) return lost();
      const forget = target.life.onEnd(lost);
      const abort = (): void => reject(signal.reason);
      signal.addEventListener('abort', abort);
      const respond = (settle: () => void): void => {
        const link = network.link(to.number, from);
        signal.removeEventListener('abort', abort);
        if (link.isCut) return lost();
        target.life.after(network.travelMs(link), () => {
          forget();
          life.run(settle);
        });
      };
      network.timeline.after(network.travelMs(network.link(from, to.number)), () =>
        target.life.run(() => {
          handle(target).then(
            (value) => respond(() => resolve(value)),
            (error: unknown) => respond(() => reject(error)),
          );
        }),
      );
    });
  }

  return {
    leaseKeepAlive: (url, id, signal) =>
      request(url, signal, ({ served }) => served.peerApi.leaseKeepAlive(id)),
    leaseTimeToLive: (url, id, keys, signal) =>
      request(url, signal, ({ served }) => served.peerApi.leaseTimeToLive(id, keys)),
    promote: (url, id, token, signal) =>
      request(url, signal, async ({ served, replica }) => {
        await served.peerApi.promote(id, token);
        return replica.view().members.list();
      }),
    version(url, timeoutMs) {
      const timeout = new AbortController();
      life.after(timeoutMs, () => timeout.abort('timeout'));
      return request(url, timeout.signal, async ({ replica }) => {
        const cluster = replica.view().clusterVersion || 'not_decided';
        return { server: SERVER_VERSION, cluster, jointChanges: true };
      });
    },
  };
}
