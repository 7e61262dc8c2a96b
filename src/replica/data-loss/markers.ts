/** Empty files in the member directory, by which what `policy.ts` knows outlasts a restart. */

import type { Disk } from '../../base/ports.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';

const MARKERS = [
  /** The member has lost its WAL, and has not recovered yet. */
  'wal-lost',
  /** The member has bootstrapped or restored its data, and no quorum has confirmed it yet. */
  'uncompared',
  /** The data is not the cluster's. */
  'diverged',
  /** The data is not the cluster's, and may be the only copy of acknowledged writes. */
  'disputed',
  /** The member has bootstrapped its cluster through `--ext-join-may-found`. */
  'founded',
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
