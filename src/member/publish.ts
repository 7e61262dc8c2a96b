/** How a member makes itself known to its cluster, after which clients may come. */

import { EtcdError, errors } from '../base/errors.ts';
import { type Clock, pause } from '../base/ports.ts';
import type { ClusterVersion } from '../cluster/cluster-version.ts';
import type { Settings } from '../config/flags.ts';
import { ValueError } from '../config/go-text.ts';
import type { Replica } from '../replica/replica.ts';

const RETRY_MS = 100;
/**
 * An attempt can succeed without an answer: when this member is far behind, its entry may lie in
 * the state that it receives as a whole. Telling the same again does no harm.
 */
const ANSWER_MS_MAX = 1000;

interface Publisher {
  readonly replica: Pick<Replica, 'stopping' | 'view'>;
  readonly clock: Clock;
}

/**
 * etcd: a member tells its name and client URLs, and tries until it is stopped: without a quorum an
 * attempt times out. A cluster of one decides its version at once, so that it is there for the
 * first client.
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
  await persistently(member, async () => {
    // Outside the retry timer, because this may wait as long for a silent member.
    const form = isSettled ? null : await clusterVersion.publishForm();
    if (form !== null && !isSettled) {
      const ended = new AbortController();
      void clusterVersion
        .publish(form, attributes)
        .then(() => {
          isSettled = true;
        }, onError)
        .finally(() => ended.abort());
      await pause(clock, ANSWER_MS_MAX, ended.signal);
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
  await persistently(member, async () => {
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
  return persistently({ replica, clock }, async () => {
    await replica.whenApplied(commit);
    return replica.remotes.length > 0 || replica.view().members.list().length > 0;
  });
}

/** Until an attempt says that it has succeeded. Rejects when the member is stopped. */
async function persistently(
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
    // A refusal comes at once: without a pause nothing else would get its turn.
    await pause(clock, RETRY_MS, stopping);
  }
}

function isTransient(error: unknown): boolean {
  return error instanceof EtcdError && error !== errors.stopped;
}
