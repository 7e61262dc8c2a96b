/**
 * Builds a new backend beside a damaged one: from local data if possible, otherwise from peers.
 * Each result is compared with the data that survives (`repair/evidence.ts`). If they differ, the
 * result is discarded and the next source is tried.
 *
 * Invariant: the damaged backend stays in place, unchanged, until its replacement is complete and
 * durable. The damaged backend is then kept as `db.damaged`. The caller must hold the lock on the
 * data directory.
 */

import { effective } from '../../config/start.ts';
import { checkWalReaches } from '../../repair/digest-file.ts';
import { type Proof, positionOf } from '../../repair/evidence.ts';
import { Merge } from '../../repair/merge.ts';
import { type BootstrapError, LostDataError } from '../../replica/bootstrap/bootstrap-error.ts';
import { Wal } from '../../wal/wal.ts';
import { nextDatabase, replaceDatabase } from '../take-over.ts';
import { fromPeers, type PeerOptions } from './from-peers.ts';
import { Staging } from './staging.ts';

export type RebuildOptions = PeerOptions;

export interface Rebuilt extends Proof {
  readonly source: 'wal' | 'peer';
  /** The path to which the damaged backend was moved. */
  readonly kept: string;
}

export function unrepairable(damage: Error, reason: string): BootstrapError {
  return new LostDataError(
    `${damage.message}. It cannot be repaired: ${reason}`,
    '. Nothing was deleted. Restore a backup with etcdutl snapshot restore, save what is ' +
      'readable with etcdutl salvage, or replace the member if its cluster has a quorum',
    { cause: damage },
  );
}

export const NO_SOURCE =
  'the WAL does not reach back far enough and no other member can supply the data';

/**
 * Rebuilds the backend and moves the result into place. The sources are tried in this order:
 * 1. An older, intact state of the damaged backend, plus the WAL.
 * 2. The WAL alone.
 * 3. The records that can still be read from the damaged backend, if no needed one is lost.
 * 4. The peers.
 *
 * Rejects with a `BootstrapError` if none of them gives a correct result.
 */
export async function rebuildBackend(options: RebuildOptions, damage: Error): Promise<Rebuilt> {
  const { config, disk, backends, yieldToLoop, signal } = options;
  const { walDir, snapDir } = effective(config);
  if (!(await Wal.exists(disk, walDir))) throw unrepairable(damage, `${walDir} has no WAL`);
  // No error in reading the damaged backend is fatal, because the WAL or a peer may supply all the
  // data for the new backend.
  const unreadable = (error: unknown): null => {
    signal.throwIfAborted();
    options.log.info('the damaged backend cannot be read', { error: String(error) });
    return null;
  };
  const pace = (): Promise<void> => yieldToLoop().then(() => signal.throwIfAborted());
  const backend = await backends.openDamaged(`${snapDir}/db`).catch(unreadable);
  const position = await positionOf(backend).catch(unreadable);
  const site = new Staging(options, {
    digest: await backends.readDigest(),
    backend,
    position,
    pace,
  });
  try {
    await site.withWal(async (wal) => checkWalReaches(walDir, wal, site.witnesses.digest));
    let proof = (await fromIntactPrefix(site)) ?? (await site.build('the WAL', async () => []));
    let source: Rebuilt['source'] = 'wal';
    if (proof === null) {
      const merge = backend === null ? null : await Merge.plan(backend, pace).catch(unreadable);
      if (merge?.isComplete === true) proof = await site.buildMerged(merge);
      if (proof === null) {
        source = 'peer';
        proof = await fromPeers(options, site, merge?.isComplete === false ? merge : null, damage);
      }
    }
    if (proof === null) throw unrepairable(damage, site.mismatch ?? NO_SOURCE);
    await disk.syncDir(site.path);
    // The damaged backend's directory is renamed below, to keep it as `db.damaged`. The damage may
    // be that this directory is missing, so create it if necessary.
    await disk.makeDir(`${snapDir}/db`);
    await disk.remove(nextDatabase(snapDir));
    await disk.rename(site.path, nextDatabase(snapDir));
    return { ...proof, source, kept: await replaceDatabase(disk, snapDir, 'db.damaged') };
  } finally {
    await disk.remove(site.path);
  }
}

/**
 * Builds the new backend by copying an older, intact state out of the damaged backend's files, and
 * replaying the WAL on top of it.
 */
function fromIntactPrefix(site: Staging): Promise<Proof | null> {
  const { config, backends, log, signal } = site.options;
  return site
    .build('an older state of the backend and the WAL', async () => {
      await backends.copyIntactPrefix(`${effective(config).snapDir}/db`, site.path);
      return ['the checksums of an older state of the backend'];
    })
    .catch((error: unknown) => {
      signal.throwIfAborted();
      log.debug('the damaged backend holds no intact older state', { error: String(error) });
      return null;
    });
}
