/** The main entry point: the test kit, the simulator, and a client for any etcd v3 server. */

import { checkNode } from './base/supported-node.ts';

checkNode();

export { EtcdError } from './base/errors.ts';
export type { Fault } from './base/fault.ts';
export { ValueError } from './base/value-error.ts';
export type { Auth, Cluster, Maintenance } from './client/admin.ts';
export { connect, type EtcdClient } from './client/client.ts';
export type { Hold, HoldOptions } from './client/concurrency/hold.ts';
export type { Lease, LeaseOptions } from './client/concurrency/lease.ts';
export type { Stm } from './client/concurrency/stm.ts';
export {
  ClientError,
  CompactedError,
  etcdErrors,
  LeaseEndedError,
  RevisionRollbackError,
} from './client/errors.ts';
export { decodeKeyValue, decodeWatchEvent } from './client/kv/decode.ts';
export type { KeyValue, Target, Text } from './client/kv/pairs.ts';
export type { RangeOptions, ReadOptions, Selection } from './client/kv/range.ts';
export {
  type Condition,
  type DeleteOptions,
  key,
  type Operation,
  type Outcome,
  op,
  type PutOptions,
  type Txn,
} from './client/kv/txn.ts';
export type { Deleted, Namespace, Written } from './client/namespace.ts';
export type { CallOptions, ConnectOptions } from './client/options.ts';
export type { Rpc } from './client/raw.ts';
export type { KeepAlive, TlsOptions } from './client/runtime.ts';
export type { WatchEvent } from './client/watch/events.ts';
export type { Mirror, MirrorOptions } from './client/watch/mirror.ts';
export type { Watcher, WatchOptions } from './client/watch/watch.ts';
export type {
  Call,
  CallControls,
  CallFault,
  CallFilter,
  CallHold,
  CallHoldOptions,
  CallLog,
  CallLogEvent,
  CallWaitOptions,
  Outage,
  UnhitFault,
} from './kit/embed/calls/types.ts';
export {
  type ClusterOptions,
  type EtcdCluster,
  type LinkFault,
  startCluster,
} from './kit/embed/cluster.ts';
export { EmbeddedOnlyError } from './kit/embed/embedded-only-error.ts';
export type { DiskFault } from './kit/embed/faults/disk.ts';
export type { ServerLog } from './kit/embed/group/server-logs.ts';
export type { ExpiredLease, ExpireOptions } from './kit/embed/leases/expiry.ts';
export type { ClientLink, LinkOptions } from './kit/embed/link.ts';
export { type Etcd, type MembershipStep, startEtcd } from './kit/embed/member.ts';
export type { EtcdOptions } from './kit/embed/options.ts';
export {
  type EtcdInThread,
  startEtcdInThread,
  type ThreadCallControls,
  type ThreadFault,
  type ThreadHold,
  type ThreadLink,
  type ThreadOptions,
} from './kit/embed/remote/in-thread.ts';
export type {
  Checkpoint,
  Rewindable,
  RewindOptions,
  Rewound,
} from './kit/embed/state/checkpoints.ts';
export type { Difference, Seed, SeedValue } from './kit/embed/state/contents.ts';
export type { AuthOptions, AuthUser } from './kit/embed/state/credentials.ts';
export type { KeyScope } from './kit/embed/state/key-scope.ts';
export { UnhitFaultError } from './kit/embed/unhit-fault-error.ts';
export type { SimulationFault } from './kit/simulation/fault-kinds.ts';
export type {
  SimulationClock,
  SimulationContext,
  SimulationOptions,
  SimulationWorker,
} from './kit/simulation/options.ts';
export type { ScheduledFault } from './kit/simulation/schedule.ts';
export { SimulationError, type SimulationResult, simulate } from './kit/simulation/simulate.ts';
export type { Logger } from './log/log.ts';
export { BootstrapError } from './replica/bootstrap/bootstrap-error.ts';
export { ListenError } from './server/front/listener.ts';
export { EngineError } from './storage/errors.ts';
export { TlsError } from './tls/material.ts';
