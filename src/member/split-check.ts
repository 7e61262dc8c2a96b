/**
 * Finds members that first ran alone, and were then configured as one cluster. `--initial-cluster`
 * and `--ext-join` have no effect on a member that has data, so each would stay a healthy cluster
 * with its own keys, and grant the same locks.
 *
 * Only a member that has never had a peer checks. The settings of any other may be long out of
 * date, and name addresses that belong to an unrelated cluster by now.
 */

import type { Boundary } from '../base/boundary.ts';
import { type Clock, pause } from '../base/ports.ts';
import { orAborted } from '../base/signals.ts';
import type { Settings } from '../config/flags.ts';
import { listedPeers } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { PeerRequests } from '../peer/client.ts';
import {
  type ListedCluster,
  listsOthers,
  type StopVerdict,
  verdictOn,
} from '../replica/data-loss/policy.ts';
import type { ReplicaPeers } from '../replica/roles.ts';
import type { SelfJoin } from './ports.ts';

const TIMEOUT_MS = 1000;
const INTERVAL_MS = 2000;

interface SplitCheckDeps {
  readonly config: Settings;
  readonly clock: Clock;
  readonly boundary: Boundary;
  readonly log: Pick<Log, 'warn'>;
  readonly replica: Pick<ReplicaPeers, 'view' | 'walGuard' | 'stopping'>;
  readonly peers: Pick<PeerRequests, 'members'>;
  readonly joiner: Pick<SelfJoin, 'listedClusters'> | undefined;
}

/** Stops the member if a listed peer runs another cluster. Call it before serving clients. */
export async function checkForSplit(deps: SplitCheckDeps): Promise<void> {
  const { config, boundary, log, replica } = deps;
  if (config.extSkipDataCheck || !listsOthers(config) || !hasAlwaysBeenAlone(deps)) return;
  const verdict = await verdictNow(deps);
  if (verdict !== null) return replica.walGuard.stop(verdict);
  void boundary.run('split check', () => keepChecking(deps));
  if (listedPeers(config).length === 0) return;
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
    if (replica.stopping.aborted || !hasAlwaysBeenAlone(deps)) return;
    const verdict = await verdictNow(deps);
    if (verdict !== null && isSuspected) return replica.walGuard.stop(verdict);
    isSuspected = verdict !== null;
  }
}

function hasAlwaysBeenAlone({ replica }: SplitCheckDeps): boolean {
  const { members } = replica.view();
  return members.list().length === 1 && [...members.removed()].length === 0;
}

async function verdictNow(deps: SplitCheckDeps): Promise<StopVerdict | null> {
  const clusters = await orAborted(listedClusters(deps), deps.replica.stopping).catch(() => []);
  const verdict = verdictOn.listedClusters(deps.config, clusters);
  return verdict.action === 'stop' && hasAlwaysBeenAlone(deps) ? verdict : null;
}

async function listedClusters({ config, peers, joiner }: SplitCheckDeps) {
  const listAt = ({ url }: { url: string }): Promise<readonly ListedCluster[]> =>
    peers.members(url, TIMEOUT_MS).then(
      ({ members }) => [{ url, members }],
      () => [],
    );
  const lists = [...listedPeers(config).map(listAt), joiner?.listedClusters(TIMEOUT_MS) ?? []];
  return (await Promise.all(lists)).flat();
}
