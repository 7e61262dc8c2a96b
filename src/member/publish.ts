/** Publishes a member's name and client URLs through Raft, which precedes serving clients. */

import { EtcdError, errors } from '../base/errors.ts';
import { type Clock, pause } from '../base/ports.ts';
import { hexId } from '../base/types.ts';
import type { ClusterVersion } from '../cluster/cluster-version.ts';
import { PeerUrls } from '../cluster/first-start.ts';
import type { Settings } from '../config/flags.ts';
import { ValueError } from '../config/go-text.ts';
import type { Log } from '../log/log.ts';
import type { Replica } from '../replica/replica.ts';

const RETRY_MS = 100;
/**
 * How long to wait before proposing again. A lagging member may never see its proposal applied,
 * because the entry can reach it inside a snapshot. Publishing is idempotent.
 */
const RESPONSE_MS_MAX = 1000;

interface Publisher {
  readonly replica: Pick<Replica, 'stopping' | 'view'>;
  readonly clock: Clock;
}

/**
 * Publishes the member's name and client URLs. As in etcd, it retries until the member stops, since
 * attempts time out without a quorum. A single-member cluster also sets its cluster version now, so
 * that the first client sees it.
 */
export async function publish(
  member: Publisher,
  clusterVersion: Pick<ClusterVersion, 'publishForm' | 'publish' | 'decide'>,
  config: Pick<Settings, 'name'>,
  clientUrls: readonly string[],
): Promise<void> {
  const { replica, clock } = member;
  const attributes = { name: config.name, clientUrls };
  // Set by the first proposal with a final outcome, however long that one took.
  let isSettled = false;
  let failure: unknown = null;
  const onError = (error: unknown): void => {
    if (isTransient(error) && error !== errors.requestTooLarge) return;
    failure = error;
    isSettled = true;
  };
  await retryUntilDone(member, async () => {
    // This runs before the retry timer starts, since an unresponsive member would use it all up.
    const form = isSettled ? null : await clusterVersion.publishForm();
    if (form !== null && !isSettled) {
      const ended = new AbortController();
      void clusterVersion
        .publish(form, attributes)
        .then(() => {
          isSettled = true;
        }, onError)
        .finally(() => ended.abort());
      await pause(clock, RESPONSE_MS_MAX, ended.signal);
    }
    return isSettled;
  });
  // etcd retries this forever, and never serves clients.
  if (failure === errors.requestTooLarge) {
    throw new ValueError(
      '--max-request-bytes is too small for the member to publish its name and client URLs',
    );
  }
  if (failure !== null) throw failure;
  const isAlone = replica.view().members.list().length === 1;
  if (!isAlone || replica.view().clusterVersion !== '') return;
  await retryUntilDone(member, async () => {
    await clusterVersion.decide();
    return true;
  });
}

/**
 * Waits until the WAL is replayed and the other members are known. A member with a new or rebuilt
 * backend would otherwise publish as if it were alone, in a form that crashes etcd 3.4.
 */
export function whenPeersKnown(replica: Replica, clock: Clock): Promise<void> {
  const { commit } = replica;
  return retryUntilDone({ replica, clock }, async () => {
    await replica.whenApplied(commit);
    return replica.remotes.length > 0 || replica.view().members.list().length > 0;
  });
}

/**
 * Warns if the cluster has other peer URLs for this member than its settings give it, as after a
 * change of address. The settings count only at the first start, so peers still dial the old ones.
 */
export async function checkPeerUrls(
  { replica, clock }: Publisher & { readonly replica: Pick<Replica, 'memberId'> },
  config: Pick<Settings, 'initialAdvertisePeerUrls' | 'listenPeerUrls'>,
  resolve: (host: string) => Promise<string>,
  log: Pick<Log, 'warn'>,
): Promise<void> {
  const known = replica.view().members.get(replica.memberId)?.peerUrls ?? [];
  if (known.every((url) => config.listenPeerUrls.includes(url))) return;
  // A name that does not resolve is compared as text, without retries.
  const urls = new PeerUrls((host) => resolve(host).catch(() => host), clock);
  if ((await urls.difference(known, config.initialAdvertisePeerUrls)) === null) return;
  const id = hexId(replica.memberId);
  log.warn("the cluster has other peer URLs for this member than the member's settings", {
    'local-member-id': id,
    'peer-urls-in-cluster': known,
    'initial-advertise-peer-urls': config.initialAdvertisePeerUrls,
    advice:
      `if the member has moved, run: etcdctl member update ${id} --peer-urls ` +
      `${config.initialAdvertisePeerUrls.join()}; if all members have moved, first start one ` +
      'with --force-new-cluster',
  });
}

/** Retries until `attempt` returns true. Rejects on a permanent error or if the member stops. */
async function retryUntilDone(
  { replica: { stopping }, clock }: Publisher,
  attempt: () => Promise<boolean>,
): Promise<void> {
  for (;;) {
    try {
      if (await attempt()) return;
    } catch (error) {
      if (!isTransient(error)) throw error;
    }
    if (stopping.aborted) throw errors.stopped;
    // An attempt can fail immediately, so retrying without a pause would starve the event loop.
    await pause(clock, RETRY_MS, stopping);
  }
}

function isTransient(error: unknown): boolean {
  return error instanceof EtcdError && error !== errors.stopped;
}
