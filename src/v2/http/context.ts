/** Declares the parts of the member that the v2 endpoints depend on. */

import type { Passwords } from '../../auth/token-provider.ts';
import type { Boundary } from '../../base/boundary.ts';
import type { RuntimePorts } from '../../base/ports.ts';
import type { Settings } from '../../config/flags.ts';
import type { Log } from '../../log/log.ts';
import type { ReplicaReads, ReplicaWrites } from '../../replica/roles.ts';
import type { Method } from '../../server/calls/rpc.ts';
import type { RpcGate } from '../../server/calls/rpc-gate.ts';
import { JSON_TYPE } from '../../server/http/http-exchange.ts';
import type { Replication } from '../replication.ts';
import type { Traffic } from '../traffic.ts';

export interface Context extends Pick<RuntimePorts, 'clock' | 'yieldToLoop'> {
  readonly config: Settings;
  readonly log: Log;
  readonly boundary: Boundary;
  readonly replica: ReplicaReads & ReplicaWrites;
  readonly replication: Replication;
  readonly passwords: Passwords;
  readonly traffic: Traffic;
  /** The v3 methods. Membership requests use them to get v3's authorization and audit log. */
  readonly methods: readonly Method[];
  readonly gate: RpcGate;
}

/** The headers of a successful `/v2/keys` response. */
export function indexHeaders({ replica }: Context, index: number): string[] {
  return [
    'Content-Type',
    JSON_TYPE,
    'X-Etcd-Index',
    String(index),
    'X-Raft-Index',
    String(replica.commit),
    'X-Raft-Term',
    String(replica.term),
  ];
}
