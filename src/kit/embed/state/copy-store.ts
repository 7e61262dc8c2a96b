/** Copies a running member's whole store into memory: keys, history, leases and users. */

import { closing } from '../../../base/closing.ts';
import type { Engine } from '../../../base/ports.ts';
import type { RowKey } from '../../../base/types.ts';
import { configFromOptions, type GivenSettings } from '../../../config/options.ts';
import type { Member } from '../../../member/member.ts';
import { MemoryDataDir } from '../../../member/memory-data-dir.ts';
import { MemoryDisk } from '../../../platform/memory-disk.ts';
import { MemoryEngine } from '../../../storage/memory-engine.ts';

const ALL_ROWS = { from: '\x01' as RowKey, to: '\xff' as RowKey };

/**
 * Copies the store of `member`, whose in-memory data is `directory` (null if on disk). `settings`
 * configure the member that will open the copy.
 */
export async function copyStore(
  member: Member,
  directory: MemoryDataDir | null,
  settings: GivenSettings,
): Promise<MemoryDataDir> {
  const { config } = configFromOptions(settings);
  const { replica, engine } = member;
  if (directory !== null) return directory.fork(config, replica);
  await replica.flush();
  return new MemoryDataDir(new MemoryDisk(), await inMemory(engine)).fork(config, replica);
}

async function inMemory(engine: Engine): Promise<MemoryEngine> {
  const copy = new MemoryEngine();
  await using view = closing(engine.snapshot());
  const replacement = await copy.beginReplacement(view.walk(ALL_ROWS));
  await replacement.commit(() => undefined);
  return copy;
}
