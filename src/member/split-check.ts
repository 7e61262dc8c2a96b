/**
 * Finds members that are meant to be one cluster, but are each a healthy cluster with its own keys,
 * and so would grant the same locks. That has two causes:
 *
 * - They first ran alone. `--initial-cluster` and `--ext-join` have no effect on a member that has
 *   data. Only a member that has never had a peer checks this. The settings of any other may be
 *   long out of date, and name addresses that belong to an unrelated cluster by now.
 * - They were all started with `--force-new-cluster`, too close together to find each other before.
 *   Each responds to its peers before it asks them, so at most one finds no other.
 */

import type { Boundary } from '../base/boundary.ts';
import { type Clock, pause } from '../base/ports.ts';
import { orAborted } from '../base/signals.ts';
import type { Settings } from '../config/flags.ts';
import { listedPeerUrls } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { PeerRequests } from '../peer/client.ts';
import { memberListsAt } from '../replica/bootstrap/force-check.ts';
import { listsOthers, type StopVerdict, verdictOn } from '../replica/data-loss/policy.ts';
import type { ReplicaPeers } from '../replica/roles.ts';
import type { SelfJoin } from './ports.ts';

const TIMEOUT_MS = 1000;
const INTERVAL_MS = 2000;

interface SplitCheckDeps {
  readonly config: Settings;
  readonly clock: Clock;
  readonly boundary: Boundary;
  readonly log: Pick<Log, 'warn'>;
  readonly replica: Pick<
    ReplicaPeers,
    'view' | 'walGuard' | 'stopping' | 'clusterId' | 'memberId' | 'formerPeerUrls'
  >;
  readonly peers: Pick<PeerRequests, 'members'>;
  readonly joiner: Pick<SelfJoin, 'listedClusters'> | undefined;
}

/** Stops the member if a peer runs another cluster. Call it before serving clients. */
export async function checkForSplit(deps: SplitCheckDeps): Promise<void> {
  const { config, boundary, log, replica } = deps;
  if (config.extSkipDataCheck || !mayBeSplit(deps)) return;
  const verdict = await verdictNow(deps);
  if (verdict !== null) return replica.walGuard.stop(verdict);
  void boundary.run('split check', () => keepChecking(deps));
  if (listedPeerUrls(config).length === 0 || hasHadPeers(deps)) return;
  log.warn('this member is a cluster of its own, although --initial-cluster lists others', {
    'initial-cluster': config.initialCluster,
    advice:
      'that setting has no effect once a member has data. To form one cluster, keep the data of ' +
      'one member, and add the others with empty data directories (--ext-join, or etcdctl member add)',
  });
}

/**
 * Goes on checking, because the listed peers may have been unreachable. A peer that is seen only
 * once may be starting, and about to stop for the same reason.
 */
async function keepChecking(deps: SplitCheckDeps): Promise<void> {
  const { clock, replica } = deps;
  let isSuspected = false;
  for (;;) {
    await pause(clock, INTERVAL_MS, replica.stopping);
    if (replica.stopping.aborted || !mayBeSplit(deps)) return;
    const verdict = await verdictNow(deps);
    if (verdict !== null && isSuspected) return replica.walGuard.stop(verdict);
    isSuspected = verdict !== null;
  }
}

function mayBeSplit(deps: SplitCheckDeps): boolean {
  const { config, replica } = deps;
  if (replica.view().members.list().length !== 1) return false;
  if (!hasHadPeers(deps)) return listsOthers(config);
  return config.forceNewCluster && formerPeerUrls(deps).length > 0;
}

function hasHadPeers({ replica }: SplitCheckDeps): boolean {
  return [...replica.view().members.removed()].length > 0;
}

function formerPeerUrls({ config, replica }: SplitCheckDeps): string[] {
  return [...new Set([...replica.formerPeerUrls, ...listedPeerUrls(config)])];
}

async function verdictNow(deps: SplitCheckDeps): Promise<StopVerdict | null> {
  const asking = hasHadPeers(deps) ? askFormerPeers(deps) : askListedPeers(deps);
  const verdict = await orAborted(asking, deps.replica.stopping).catch(() => null);
  return verdict?.action === 'stop' && mayBeSplit(deps) ? verdict : null;
}

async function askListedPeers({ config, peers, joiner }: SplitCheckDeps) {
  const lists = await Promise.all([
    listsAt(peers, listedPeerUrls(config)),
    joiner?.listedClusters(TIMEOUT_MS) ?? [],
  ]);
  return verdictOn.listedClusters(config, lists.flat());
}

async function askFormerPeers(deps: SplitCheckDeps) {
  const { config, peers, replica } = deps;
  const lists = await listsAt(peers, formerPeerUrls(deps));
  const own = lists.filter(({ clusterId }) => clusterId === replica.clusterId);
  return verdictOn.listsAfterForce(config, own, replica.memberId);
}

function listsAt(peers: SplitCheckDeps['peers'], urls: readonly string[]) {
  return memberListsAt(urls, (url) => peers.members(url, TIMEOUT_MS));
}
