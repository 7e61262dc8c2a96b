// Writes backends of formats 1 and 2 directly, including layouts that only unreleased commits had.
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ClassicLevel } from 'classic-level';
import { encodeTotals, TOTALS_ROW } from '../../src/base/buckets.ts';
import type { Row } from '../../src/base/ports.ts';

export type Layout = 'no prefix' | 'inline' | 'file per value' | 'text pointers' | 'pointers';
export const PREFIX = '\0\0\0\x02';
export const bytes = (text: string) => Buffer.from(text, 'latin1');

export async function withLevel(
  path: string,
  use: (db: ClassicLevel<Buffer, Buffer>) => Promise<unknown>,
) {
  const db = new ClassicLevel<Buffer, Buffer>(path, {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
  });
  await db.open();
  await use(db).finally(() => db.close());
}

export function pointer(file: number, offset: number, length: number): Buffer {
  const place = Buffer.alloc(14);
  place.writeUInt32LE(length, place.writeUIntLE(offset, place.writeUInt32LE(file), 6));
  return Buffer.concat([bytes('\xff\xffpart:'), place]);
}

export function writeLegacy(path: string, rows: readonly Row[], layout: Layout = 'pointers') {
  return withLevel(path, async (db) => {
    const prefix = layout === 'no prefix' ? '' : PREFIX;
    if (prefix !== '') {
      await db.put(bytes('\xffgeneration'), bytes(prefix));
      for (const other of ['\0\0\0\x01k', '\0\0\0\x03k'])
        await db.put(bytes(other), bytes('other'));
    }
    for (const name of ['large', 'values']) await mkdir(join(path, name));
    let file = Buffer.alloc(0);
    let total = 0;
    for (const [i, { key, value }] of rows.entries()) {
      const stored = bytes(prefix + key);
      let record: Buffer = Buffer.from(value);
      if (value.length >= 1024 && layout === 'file per value') {
        const name = `${i}-${value.length}-${stored.toString('hex')}`;
        await writeFile(join(path, 'values', name), value);
        record = bytes(`\xff\xfffile:${name}`);
      } else if (value.length >= 1024 && layout.endsWith('pointers')) {
        const header = Buffer.alloc(8);
        header.writeUInt32LE(value.length, header.writeUInt32LE(stored.length));
        file = Buffer.concat([file, header, stored, value]);
        const offset = file.length - value.length;
        record =
          layout === 'pointers'
            ? pointer(2, offset, value.length)
            : bytes(`\xff\xffpart:large/2:${offset}:${value.length}`);
      }
      await db.put(stored, record);
      total += key.length + value.length;
      // Half of the rows end up in a table, and half in the log.
      if (i === rows.length >> 1) await db.compactRange(bytes('\0'), bytes('\xff\xff'));
    }
    const totals = encodeTotals({ bytes: total, peakBytes: total, rows: rows.length });
    await db.put(bytes(prefix + TOTALS_ROW), Buffer.from(totals));
    if (file.length === 0) return;
    await writeFile(join(path, 'large', '2'), file);
    await db.put(bytes('\xffvalues'), bytes(JSON.stringify([[2, file.length, file.length]])));
  });
}
