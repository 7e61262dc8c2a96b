/**
 * Finds members that first ran alone, and were then configured as one cluster. `--initial-cluster`
 * and `--ext-join` have no effect on a member that has data, so each would stay a healthy cluster
 * with its own keys, and grant the same locks.
 *
 * Only a member that has never had a peer checks. The settings of any other may be long out of
 * date, and name addresses that belong to an unrelated cluster by now.
 */

import { orAborted } from '../base/signals.ts';
import { Periodic } from '../cluster/periodic.ts';
import type { Settings } from '../config/flags.ts';
import { listedPeerUrls } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { PeerRequests } from '../peer/client.ts';
import { type ListedCluster, type StopVerdict, verdictOn } from '../replica/data-loss/policy.ts';
import type { ReplicaPeers } from '../replica/roles.ts';
import type { SelfJoin } from './ports.ts';

const TIMEOUT_MS = 1000;
const INTERVAL_MS = 2000;

interface SplitCheckDeps {
  readonly config: Settings;
  readonly log: Pick<Log, 'warn'>;
  readonly replica: Pick<ReplicaPeers, 'view' | 'walGuard' | 'stopping'>;
  readonly peers: Pick<PeerRequests, 'members'>;
  readonly joiner: Pick<SelfJoin, 'listedClusters'> | undefined;
}

export class SplitCheck {
  readonly #deps: SplitCheckDeps;
  readonly #periodic = new Periodic({ intervalMs: INTERVAL_MS, run: () => this.#checkAgain() });
  #hasBegun = false;
  #isSuspected = false;

  constructor(deps: SplitCheckDeps) {
    this.#deps = deps;
  }

  /** Stops the member if a listed peer runs another cluster. Call it before serving clients. */
  async begin(): Promise<void> {
    const { config, log, replica } = this.#deps;
    const verdict = await this.#verdict();
    if (verdict !== null) return replica.walGuard.stop(verdict);
    this.#hasBegun = true;
    if (!this.#hasAlwaysBeenAlone || listedPeerUrls(config).length === 0) return;
    log.warn('this member is a cluster of its own, although --initial-cluster lists others', {
      'initial-cluster': config.initialCluster,
      advice:
        'that setting has no effect once a member has data. To form one cluster, keep the data of ' +
        'one member, and add the others with empty data directories (--ext-join, or etcdctl member add)',
    });
  }

  /** Keeps checking, because the listed peers may have been unreachable. */
  tick(nowMs: number): Promise<void> | undefined {
    return this.#hasBegun ? this.#periodic.tick(nowMs) : undefined;
  }

  /** A peer that is seen only once may be starting, and about to stop for the same reason. */
  async #checkAgain(): Promise<void> {
    const verdict = await this.#verdict();
    if (verdict !== null && this.#isSuspected) return this.#deps.replica.walGuard.stop(verdict);
    this.#isSuspected = verdict !== null;
  }

  get #hasAlwaysBeenAlone(): boolean {
    const { members } = this.#deps.replica.view();
    return members.list().length === 1 && [...members.removed()].length === 0;
  }

  async #verdict(): Promise<StopVerdict | null> {
    const { config, replica } = this.#deps;
    if (config.extSkipDataCheck || !this.#hasAlwaysBeenAlone) return null;
    const clusters = await orAborted(this.#listedClusters(), replica.stopping).catch(() => []);
    const verdict = verdictOn.listedClusters(config, clusters);
    return verdict.action === 'stop' && this.#hasAlwaysBeenAlone ? verdict : null;
  }

  async #listedClusters(): Promise<readonly ListedCluster[]> {
    const { config, peers, joiner } = this.#deps;
    const listAt = (url: string): Promise<readonly ListedCluster[]> =>
      peers.members(url, TIMEOUT_MS).then(
        ({ members }) => [{ url, members }],
        () => [],
      );
    const lists = [...listedPeerUrls(config).map(listAt), joiner?.listedClusters(TIMEOUT_MS) ?? []];
    return (await Promise.all(lists)).flat();
  }
}
