import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { sourceOf } from '../../test/support/bytes-source.ts';
import { ELEMENT_BYTES, PAGE_HEADER_BYTES, PageFlag } from './format.ts';
import { isInOrder, peekHead, readInOrder } from './in-order.ts';
import { BboltReader, type BucketItems } from './reader.ts';
import { BboltWriter, PAGE_BYTES } from './writer.ts';

/** A file with a large, a small and an empty bucket, and `sparePages` unused pages. */
function imageOf(sparePages = 0): Buffer {
  const fill = (writer: BboltWriter) => {
    for (const name of ['alarm', 'key', 'meta']) {
      writer.bucket(name);
      const count = { alarm: 0, key: 3000, meta: 2 }[name] ?? 0;
      for (let i = 0; i < count; i++) {
        writer.put(`${name}${1000 + i}`, Buffer.alloc(i % 300 === 7 ? 9000 : 20, i));
      }
    }
    return writer.finish();
  };
  const options = { leafBytes: 5000 };
  const least = fill(new BboltWriter(null, options));
  const totals = { root: least.root + sparePages, pages: least.pages + 2 * sparePages };
  const pages: Buffer[] = [];
  fill(new BboltWriter({ totals, write: (bytes) => pages.push(Buffer.from(bytes)) }, options));
  return Buffer.concat(pages);
}

async function* piecesOf(image: Buffer, bytes: number): AsyncGenerator<Buffer> {
  for (let at = 0; at < image.length; at += bytes) yield image.subarray(at, at + bytes);
}

async function itemsOf(all: AsyncIterable<BucketItems>): Promise<readonly string[]> {
  const found: string[] = [];
  for await (const { name, items } of all) {
    if (items.length === 0) found.push(name);
    for (const { key, value } of items) found.push(`${name} ${key} ${value.length} ${value[0]}`);
  }
  return found;
}

async function arrived(image: Buffer, bytes = 7000): Promise<readonly string[]> {
  const { head, all } = await peekHead(piecesOf(image, bytes));
  expect(isInOrder(head)).toBe(true);
  return itemsOf(readInOrder(all));
}

describe('a streamed bbolt file', () => {
  it('yields the same items as random access, for any chunk size', async () => {
    for (const spare of [0, 3]) {
      const image = imageOf(spare);
      const expected = await itemsOf(BboltReader.open(sourceOf(image)).all());
      expect(expected).toHaveLength(3005);
      for (const bytes of [100, 4096, 7000, 1_000_000]) {
        expect(await arrived(image, bytes)).toEqual(expected);
      }
    }
  });

  it('cannot be streamed if another program wrote or modified it', async () => {
    const folder = new URL('../../test/fixtures/bbolt/', import.meta.url);
    expect(isInOrder(readFileSync(new URL('snapshot-3keys.db', folder)))).toBe(false);
    const image = imageOf();
    expect(isInOrder(image.subarray(0, 3 * PAGE_BYTES))).toBe(true);
    expect(isInOrder(image.subarray(0, 3 * PAGE_BYTES - 1))).toBe(false);
    // A transaction always writes a meta page, but may leave the first data pages unchanged.
    image.fill(0, PAGE_BYTES, PAGE_BYTES + 80);
    expect(isInOrder(image)).toBe(false);
  });

  it('is refused if a page in use is damaged or missing', async () => {
    const image = imageOf();
    const pages = image.length / PAGE_BYTES;
    for (let id = 3; id < pages; id++) {
      const start = id * PAGE_BYTES;
      // Overflow pages have no header.
      if (image.readUInt32LE(start) !== id || image.readUInt16LE(start + 8) > 2) continue;
      for (const damage of [
        () => image.fill(0, start, start + PAGE_BYTES),
        () => image.writeUInt16LE(image.readUInt16LE(start + 8) ^ 3, start + 8),
        () => image.writeUInt16LE(0, start + 8),
      ]) {
        const before = Buffer.from(image.subarray(start, start + PAGE_BYTES));
        damage();
        await expect(arrived(image), `page ${id}: ${damage}`).rejects.toThrow();
        before.copy(image, start);
      }
    }
    await expect(arrived(image.subarray(0, -1))).rejects.toThrow('it ends after');
    expect(await arrived(image)).toHaveLength(3005);
  });

  it('is refused if a branch key differs from the first key of its child', async () => {
    const image = imageOf();
    let start = 3 * PAGE_BYTES;
    while (image.readUInt16LE(start + 8) !== PageFlag.BRANCH) start += PAGE_BYTES;
    const second = start + PAGE_HEADER_BYTES + ELEMENT_BYTES;
    const key = second + image.readUInt32LE(second);
    expect(image.toString('latin1', key, key + 3)).toBe('key');
    image.writeUInt8(image.readUInt8(key + 6) ^ 1, key + 6);
    await expect(arrived(image)).rejects.toThrow('does not match its child');
  });
});
