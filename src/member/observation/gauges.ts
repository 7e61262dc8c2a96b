/** The metrics that are read from the member's components on each scrape. */

import type { DatabaseSize } from '../../background/space.ts';
import type { ResponseMemory } from '../../base/flow/response-memory.ts';
import { hexId } from '../../base/types.ts';
import { AlarmType } from '../../codec/gen/etcdserverpb.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import type { View } from '../../replica/apply/state-machine.ts';
import type { ReplicaDiagnostics } from '../../replica/roles.ts';
import type { WatchService } from '../../server/services/watch.ts';

export interface Observed {
  readonly replica: ReplicaDiagnostics;
  readonly size: DatabaseSize;
  readonly watch: WatchService;
  readonly responses: ResponseMemory;
}

export function readGauges(metrics: Metrics, { replica, size, watch, responses }: Observed): void {
  metrics.server.unreadResponseBytes.set(responses.bytes);
  metrics.server.waitingResponses.set(responses.waiting);
  const { server, mvcc, network, lease, auth } = metrics;
  const { store, hub, counts, clusterVersion, members, lessor } = replica.view();
  const Local = hexId(replica.memberId);
  for (const { id } of members.list()) network.knownPeers.with({ Local, Remote: hexId(id) }).set(1);
  for (const id of members.removed()) network.knownPeers.with({ Local, Remote: hexId(id) }).set(0);
  // A partition of the test kit leaves the connections open, so the transport reports no change.
  for (const [labels, gauge] of network.activePeers.entries()) {
    const peer = members.list().find(({ id }) => hexId(id) === labels['Remote']);
    if (peer !== undefined) gauge.set(replica.peers.activeSinceMs(peer.id) === null ? 0 : 1);
  }
  server.hasLeader.set(replica.lead === null ? 0 : 1);
  server.isLeader.set(replica.isLeader ? 1 : 0);
  server.isLearner.set(members.get(replica.memberId)?.isLearner === true ? 1 : 0);
  server.proposalsAppliedTotal.set(replica.applied);
  server.proposalsCommittedTotal.set(replica.commit);
  server.proposalsPending.set(replica.pendingProposals);
  showAlarms(metrics, replica.view().alarms);
  if (clusterVersion !== '') {
    const shown = clusterVersion.split('.').slice(0, 2).join('.');
    // As in etcd, the gauge keeps a series for each earlier cluster version, with the value 0.
    for (const [, version] of server.clusterVersion.entries()) version.set(0);
    server.clusterVersion.with({ cluster_version: shown }).set(1);
  }
  lease.renewedTotal.value = lessor.renewals;
  mvcc.putTotal.value = counts.puts;
  mvcc.deleteTotal.value = counts.deletes;
  mvcc.txnTotal.value = counts.txns;
  mvcc.rangeTotal.value = counts.ranges;
  mvcc.totalPutSizeInBytes.set(counts.putBytes);
  auth.revision.set(replica.view().auth.revision);
  mvcc.currentRevision.set(store.revision);
  mvcc.compactRevision.set(store.compactRevision);
  mvcc.keysTotal.set(store.keyCount);
  mvcc.eventsTotal.value = hub.eventsSent;
  mvcc.watcherTotal.set(hub.watcherCount);
  mvcc.slowWatcherTotal.set(hub.laggingCount);
  mvcc.watchStreamTotal.set(watch.streamCount());
  mvcc.dbTotalSizeInBytes.set(size.total);
  mvcc.dbTotalSizeInUseInBytes.set(size.inUse);
}

export function showAlarms({ server }: Metrics, alarms: View['alarms']): void {
  for (const [, shown] of server.alarms.entries()) shown.set(0);
  for (const { memberId, alarm } of alarms.list()) {
    const alarm_type = alarm === AlarmType.NOSPACE ? 'NOSPACE' : 'CORRUPT';
    server.alarms.with({ alarm_type, server_id: hexId(memberId) }).set(1);
  }
}
