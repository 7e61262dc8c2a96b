/**
 * Publishes a member's name and client URLs to the cluster through Raft. As in etcd, a member does
 * this before it serves clients.
 */

import { EtcdError, errors } from '../base/errors.ts';
import { type Clock, pause } from '../base/ports.ts';
import { hexId } from '../base/types.ts';
import { ValueError } from '../base/value-error.ts';
import type { ClusterVersion } from '../cluster/cluster-version.ts';
import { PeerUrls } from '../cluster/first-start.ts';
import type { Settings } from '../config/flags.ts';
import type { Log } from '../log/log.ts';
import type { ReplicaPeers, ReplicaReads, ReplicaStatus } from '../replica/roles.ts';

const RETRY_MS = 100;
/**
 * How long to wait for the proposal of this member's name and client URLs to be applied, before
 * proposing it again. A lagging member may never see its own proposal applied, because the entry's
 * effect can reach it inside a snapshot. Publishing is idempotent, so a duplicate does no harm.
 */
const RESPONSE_MS_MAX = 1000;

interface Publisher {
  readonly replica: Pick<ReplicaStatus, 'stopping' | 'view'>;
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
  // Several proposals to publish the member's name and URLs can be in flight. The first one that
  // succeeds or fails permanently sets `isSettled`, even if it took so long that another has been
  // proposed since.
  let isSettled = false;
  let failure: unknown = null;
  const onError = (error: unknown): void => {
    if (isTransient(error) && error !== errors.requestTooLarge) return;
    failure = error;
    isSettled = true;
  };
  await retryUntilDone(member, async () => {
    // Choose between a v2 request (for etcd 3.4) and a v3 request, which may involve asking the
    // peers for their versions. Do this before the timer for the proposal starts. Otherwise waiting
    // for an unresponsive peer would use up that whole time, and nothing would ever be proposed.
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
  // etcd retries a proposal that is too large forever, and so never serves clients. Fail the start
  // instead, with a message that names the flag.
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
 * backend starts with an empty member list. If it published its name and client URLs at that point,
 * it would not notice a peer that runs etcd 3.4, and would propose them as a v3 request, which
 * crashes that version.
 */
export function whenPeersKnown(replica: ReplicaReads & ReplicaPeers, clock: Clock): Promise<void> {
  const { commit } = replica;
  return retryUntilDone({ replica, clock }, async () => {
    await replica.whenApplied(commit);
    return replica.remotes.length > 0 || replica.view().members.list().length > 0;
  });
}

/**
 * Warns if the peer URLs that the cluster has for this member differ from those in its settings, as
 * happens when the member's address changes. `--initial-advertise-peer-urls` takes effect only at
 * the first start, so the peers keep dialing the old URLs.
 */
export async function checkPeerUrls(
  { replica, clock }: Publisher & { readonly replica: Pick<ReplicaStatus, 'memberId'> },
  config: Pick<Settings, 'initialAdvertisePeerUrls' | 'listenPeerUrls'>,
  resolve: (host: string) => Promise<string>,
  log: Pick<Log, 'warn'>,
): Promise<void> {
  const known = replica.view().members.get(replica.memberId)?.peerUrls ?? [];
  if (known.every((url) => config.listenPeerUrls.includes(url))) return;
  // `PeerUrls` compares URLs by their resolved addresses, and would keep retrying a host name that
  // does not resolve. Return the name itself instead, so that it is compared as text at once.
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
