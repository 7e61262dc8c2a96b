/**
 * The parts of a member that implement etcd's v2 API. The v2 store is always maintained and its
 * keys always expire, but clients are served only with `--enable-v2`.
 */

import type { PeerRequests } from '../peer/client.ts';
import type { RpcGate } from '../server/calls/rpc-gate.ts';
import type { V2Api } from '../server/http/http.ts';
import { createV2Api } from '../v2/http/api.ts';
import type { Context } from '../v2/http/context.ts';
import { disabledV2Api } from '../v2/http/disabled.ts';
import { statusOf } from '../v2/peer-support.ts';
import { Replication } from '../v2/replication.ts';

export interface V2Parts {
  readonly api: (gate: RpcGate) => V2Api;
  /** Expires the v2 keys whose TTL has passed. Called once per heartbeat interval. */
  readonly expire: () => Promise<void>;
  /** Returns the status of the v2 store that is reported to peers. */
  readonly status: () => string;
}

export function createV2(
  parts: Omit<Context, 'replication' | 'gate'>,
  peers: Pick<PeerRequests, 'version'>,
): V2Parts {
  const { config, log, replica, clock } = parts;
  const replication = new Replication(replica, peers, clock);
  return {
    api(gate) {
      if (config.enableV2) return createV2Api({ ...parts, replication, gate });
      if (replication.store.hasData)
        log.warn('this member has v2 data, which it keeps but serves only with --enable-v2');
      return disabledV2Api(log);
    },
    expire: () => replication.expire(),
    status: () => statusOf(replication.store),
  };
}
