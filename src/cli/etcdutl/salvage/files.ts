/** Reads files that may be missing or have bad sectors. */

import { open, readFile } from 'node:fs/promises';

const SECTOR_BYTES = 4096;

/** Reads a file, with zeros for unreadable sectors. A missing file reads as empty. */
export async function readSkippingBadSectors(path: string): Promise<Buffer> {
  try {
    return await readFile(path);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return Buffer.alloc(0);
    unlessBadSector(error);
  }
  const file = await open(path);
  try {
    const bytes = Buffer.alloc((await file.stat()).size);
    for (let at = 0; at < bytes.length; at += SECTOR_BYTES) {
      await file
        .read(bytes, at, Math.min(SECTOR_BYTES, bytes.length - at), at)
        .catch(unlessBadSector);
    }
    return bytes;
  } finally {
    await file.close();
  }
}

function unlessBadSector(error: unknown): void {
  if ((error as NodeJS.ErrnoException).code !== 'EIO') throw error;
}
