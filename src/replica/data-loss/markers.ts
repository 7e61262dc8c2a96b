/**
 * Marker files: empty files in the member directory, each of which records a fact about the
 * member's data, such as that its WAL was lost. They make that knowledge survive a restart.
 * `policy.ts` decides what follows from them.
 */

import type { Disk } from '../../base/ports.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';

const MARKERS = [
  /** The member has lost its WAL. It must count towards no quorum until it has caught up. */
  'wal-lost',
  /**
   * The member has created its data itself, by bootstrapping a cluster or restoring a backup, and
   * has not yet confirmed, by comparing hashes of the keys with its peers, that a quorum has the
   * same data.
   */
  'uncompared',
  /**
   * An older etcd may have applied a transaction that the member refused. The member must serve no
   * keys until a quorum is found to have the same.
   */
  'in-doubt',
  /** The member's data has a different history than its cluster's, so the member must not start. */
  'diverged',
  /**
   * The member's data has a different history than its cluster's, and may be the only copy of
   * acknowledged writes. The member must not start, and `--ext-join` must not move that data away
   * and rejoin the cluster.
   */
  'disputed',
  /**
   * The member has bootstrapped a new cluster by itself, as `--ext-join-may-found` allows when all
   * initial members are empty. An earlier cluster may still exist and only have been unreachable at
   * the time, so the member keeps watching for that cluster's members.
   */
  'founded',
  /**
   * The member has only run alone, and its settings list a member of another cluster. It must not
   * start with such settings, or it would serve whenever that cluster is down.
   */
  'split',
  /** The previous start had `--force-new-cluster`, which must not remove those that joined since. */
  'forced',
  /**
   * `--force-new-cluster` was refused, because the cluster ran. A service manager repeats the start,
   * which must not succeed when the peers happen to be down. A start without the setting clears it.
   */
  'force-refused',
  /** This member and another were both forced to be the cluster. The operator must choose one. */
  'rival',
  /** The data was restored, or forced to be the cluster's. Clients may have seen later revisions. */
  'restored',
] as const;

export type Marker = (typeof MARKERS)[number];

interface Directory {
  readonly disk: Disk;
  readonly config: Settings;
}

export async function readMarkers({ disk, config }: Directory): Promise<readonly Marker[]> {
  const names = await disk.list(effective(config).memberDir);
  return MARKERS.filter((marker) => names.includes(marker));
}

export async function hasMarker(directory: Directory, marker: Marker): Promise<boolean> {
  return (await readMarkers(directory)).includes(marker);
}

export async function setMarker({ disk, config }: Directory, marker: Marker): Promise<void> {
  const { memberDir } = effective(config);
  if (!(await hasMarker({ disk, config }, marker))) {
    const file = await disk.open(`${memberDir}/${marker}`, 'create');
    await file.sync().finally(() => file.close());
  }
  await disk.syncDir(memberDir);
}

export async function clearMarker({ disk, config }: Directory, marker: Marker): Promise<void> {
  if (!(await hasMarker({ disk, config }, marker))) return;
  const { memberDir } = effective(config);
  await disk.remove(`${memberDir}/${marker}`);
  await disk.syncDir(memberDir);
}
