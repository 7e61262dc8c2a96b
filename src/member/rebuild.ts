/**
 * Builds a new backend beside a damaged one: from the WAL if that suffices, else from a peer.
 *
 * Invariant: the damaged backend stays in place, unchanged, until its replacement is complete and
 * durable. It is then kept as `db.damaged`. The caller holds the directory lock.
 */

import { limits } from '../base/limits.ts';
import type { Disk, World } from '../base/ports.ts';
import type { Index, MemberId } from '../base/types.ts';
import type { WalMetadata } from '../codec/walpb.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { PeerClient } from '../peer/client.ts';
import { memberIds } from '../raft/membership.ts';
import type { Peers } from '../raft/peers.ts';
import { BootstrapError } from '../replica/bootstrap-error.ts';
import { changed } from '../replica/force-new-cluster.ts';
import { openState } from '../replica/open-state.ts';
import { type Rebuilding, replayWal } from '../replica/replay.ts';
import { fetchState } from '../replica/state-fetch.ts';
import { LevelEngine } from '../storage/level-engine.ts';
import { copyIntactPrefix } from '../storage/open-copy.ts';
import { RowTable } from '../storage/rows.ts';
import { v2Backend } from '../v2/backend.ts';
import { type Recovered, Wal } from '../wal/wal.ts';
import { openAuth } from './storage.ts';
import { exchangeDatabase, nextDatabase } from './take-over.ts';

export type RepairSource = 'wal' | 'peer';

export interface RebuildOptions extends World {
  readonly config: Settings;
  readonly disk: Disk;
  readonly log: Log;
  readonly peerClient: Pick<PeerClient, 'members'>;
  /** Creates a transport that serves the peer port. */
  readonly connect: (
    ids: WalMetadata,
    onRemote: (id: MemberId, urls: readonly string[]) => void,
  ) => Peers;
  readonly signal: AbortSignal;
}

export function unrepairable(damage: Error, reason: string): BootstrapError {
  return new BootstrapError(
    `${damage.message}. It cannot be repaired: ${reason}. Nothing was deleted. Restore a backup ` +
      'with etcdutl snapshot restore, or replace the member if its cluster has a quorum',
    { cause: damage },
  );
}

export const NO_SOURCE = 'the WAL does not reach back far enough and no other member is available';

/** Rejects with a `BootstrapError` if there is nothing to rebuild from. */
export async function rebuildBackend(
  options: RebuildOptions,
  damage: Error,
): Promise<{ readonly source: RepairSource; readonly kept: string }> {
  const { config, disk, clock } = options;
  const { walDir, snapDir } = effective(config);
  if (!(await Wal.exists(disk, walDir))) throw unrepairable(damage, `${walDir} has no WAL`);
  const recovered = await Wal.open(disk, walDir, { clock });
  const path = `${snapDir}/db.rebuilding`;
  try {
    const isFromWal = await fromWal(options, path, recovered.snapshot.index);
    if (!isFromWal) await fromPeers(options, path, recovered, damage);
    await disk.syncDir(path);
    // The damage may be that the whole directory is gone.
    await disk.makeDir(`${snapDir}/db`);
    await disk.remove(nextDatabase(snapDir));
    await disk.rename(path, nextDatabase(snapDir));
    const kept = await exchangeDatabase(disk, snapDir, 'db.damaged');
    return { source: isFromWal ? 'wal' : 'peer', kept };
  } finally {
    await recovered.wal.close();
    await disk.remove(path);
  }
}

/** Continues from an older state that the damaged backend still holds, or else from nothing. */
async function fromWal(options: RebuildOptions, path: string, upTo: Index): Promise<boolean> {
  const { config, disk } = options;
  const catchUp = (target: Rebuilding): Promise<boolean> => replayWal(target, upTo);
  try {
    await disk.remove(path);
    await copyIntactPrefix(`${effective(config).snapDir}/db`, path);
    if (await withState(options, path, catchUp)) return true;
  } catch (error) {
    // The other sources do not depend on the damaged files, whatever is wrong with them.
    options.signal.throwIfAborted();
    options.log.debug('the damaged backend holds no intact older state', { error: String(error) });
  }
  await disk.remove(path);
  return withState(options, path, catchUp);
}

async function withState<T>(
  options: RebuildOptions,
  path: string,
  use: (target: Rebuilding) => Promise<T>,
): Promise<T> {
  const { config, clock, log } = options;
  // Its own token provider: replayed logins must not make expired tokens valid again.
  const auth = openAuth(config, clock, log);
  const engine = await LevelEngine.open(path, { syncs: !config.unsafeNoFsync });
  try {
    const parts = { ...options, engine, auth, v2: v2Backend, space: () => true };
    return await use({ ...parts, state: await openState(parts, await RowTable.open(engine)) });
  } finally {
    await auth.passwords.close();
    await engine.close();
  }
}

/**
 * Peer URLs were in the backend, but peers dial this member and announce theirs. Only members that
 * the WAL names, or that one of those lists, are trusted: after `--force-new-cluster`, a removed
 * member has the same cluster ID and a different history.
 */
async function fromPeers(
  options: RebuildOptions,
  path: string,
  recovered: Recovered,
  damage: Error,
): Promise<void> {
  const { config, disk, log, peerClient } = options;
  const { metadata } = recovered;
  const named = peersInWal(recovered);
  if (named?.length === 0 || config.forceNewCluster) throw unrepairable(damage, NO_SOURCE);
  log.warn('waiting for a snapshot from a peer; if none is left, restore a backup', {
    error: damage.message,
  });
  await disk.remove(path);
  await withState(options, path, async (target) => {
    const members = new Set<MemberId>();
    const admit = (id: MemberId, peerUrls: readonly string[]): void => {
      if (id === metadata.memberId || members.size >= limits.peerRemotesMax) return;
      members.add(id);
      peers.setMembers([{ id, peerUrls }], new Set());
    };
    const peers = options.connect(metadata, (id, urls) => {
      if (named?.includes(id) === false) return;
      admit(id, urls);
      const { requestTimeoutMs } = effective(config);
      Promise.any(urls.map((url) => peerClient.members(url, requestTimeoutMs))).then(
        (listed) => {
          for (const member of listed.members) admit(member.id, member.peerUrls);
        },
        () => log.info('failed to get the member list of a peer', { 'remote-peer-urls': urls }),
      );
    });
    await fetchState({ ...target, recovered, peers, members }).finally(() => peers.close());
  });
}

/** `null`: unknown, because etcd 3.4 stores no configuration in its snapshot records. */
function peersInWal({ snapshot, entries, hardState, metadata }: Recovered): MemberId[] | null {
  if (snapshot.confState.voters.length === 0) return null;
  const committed = entries.filter(({ index }) => index <= hardState.commit);
  return [committed, entries]
    .flatMap((part) => memberIds(part.reduce(changed, snapshot.confState)))
    .filter((id) => id !== metadata.memberId);
}
