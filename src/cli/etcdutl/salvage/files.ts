/** Reads files that may be missing or have bad sectors. */

import { open, readFile } from 'node:fs/promises';
import { closing } from '../../../base/closing.ts';
import { errorCode } from '../../../base/errors.ts';

const SECTOR_BYTES = 4096;

/** Reads a file, with zeros for unreadable sectors. A missing file reads as empty. */
export async function readSkippingBadSectors(path: string): Promise<Buffer> {
  try {
    return await readFile(path);
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return Buffer.alloc(0);
    unlessBadSector(error);
  }
  await using file = closing(await open(path));
  const bytes = Buffer.alloc((await file.stat()).size);
  for (let at = 0; at < bytes.length; at += SECTOR_BYTES) {
    await file
      .read(bytes, at, Math.min(SECTOR_BYTES, bytes.length - at), at)
      .catch(unlessBadSector);
  }
  return bytes;
}

function unlessBadSector(error: unknown): void {
  if (errorCode(error) !== 'EIO') throw error;
}
