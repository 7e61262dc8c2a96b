import { expect, it } from 'vitest';
import { sourceOf } from '../../test/support/bytes-source.ts';
import { limits } from '../base/limits.ts';
import { seededRandom } from '../platform/random.ts';
import {
  ELEMENT_BYTES,
  PAGE_HEADER_BYTES,
  PageFlag,
  readHead,
  readMeta,
  readU64,
  writeU64,
} from './format.ts';
import { openBboltFile } from './source.ts';
import { BboltWriter, PAGE_BYTES } from './writer.ts';

const ITEMS = 20_000;
/** Makes each leaf one page. */
const SMALL = { leafBytes: 3600 };

function image(): Buffer {
  const parts: Buffer[] = [];
  const fill = (writer: BboltWriter) => {
    writer.bucket('key');
    for (let i = 0; i < ITEMS; i++) writer.put(String(i).padStart(8, '0'), Buffer.alloc(200, i));
    return writer.finish();
  };
  const totals = fill(new BboltWriter(null, SMALL));
  fill(new BboltWriter({ totals, write: (bytes) => parts.push(Buffer.from(bytes)) }, SMALL));
  return Buffer.concat(parts);
}

/** Shuffles the leaves of a file, as years of compactions do. */
function scattered(ordered: Buffer): Buffer {
  const root = readMeta(ordered)?.root;
  const leaves: number[] = [];
  const branches: number[] = [];
  for (let id = 2; id * PAGE_BYTES < ordered.length; id++) {
    const { flags, overflow } = readHead(ordered.subarray(id * PAGE_BYTES));
    expect(overflow).toBe(0);
    if (flags === PageFlag.BRANCH) branches.push(id);
    else if (id !== root) leaves.push(id);
  }
  const random = seededRandom(1);
  const places = new Map(
    leaves
      .map((id) => ({ id, order: random.below(2 ** 32) }))
      .sort((a, b) => a.order - b.order)
      .map(({ id }, i) => [leaves[i] ?? 0, id]),
  );
  const result = Buffer.from(ordered);
  for (const [from, to] of places) {
    ordered.copy(result, to * PAGE_BYTES, from * PAGE_BYTES, (from + 1) * PAGE_BYTES);
    writeU64(result, to * PAGE_BYTES, to);
  }
  for (const id of branches) {
    const page = result.subarray(id * PAGE_BYTES);
    for (let i = 0; i < readHead(page).count; i++) {
      const child = PAGE_HEADER_BYTES + i * ELEMENT_BYTES + 8;
      writeU64(page, child, places.get(readU64(page, child)) ?? readU64(page, child));
    }
  }
  return result;
}

it('the bbolt reader reads no more bytes than the file has, even if its pages are out of order', async () => {
  const bytes = scattered(image());
  const source = sourceOf(bytes);
  let read = 0;
  const reader = await openBboltFile({
    size: () => Promise.resolve(bytes.length),
    read: (offset, length) => {
      read += Math.min(length, bytes.length - offset);
      return source.read(offset, length);
    },
  });
  const keys: string[] = [];
  for (const bucket of await reader.buckets()) {
    for await (const items of reader.items(bucket)) for (const { key } of items) keys.push(key);
  }
  expect(keys).toEqual(Array.from({ length: ITEMS }, (_, i) => String(i).padStart(8, '0')));
  expect(bytes.length).toBeGreaterThan(8 * limits.snapshotBlockBytes);
  expect(read).toBeLessThanOrEqual(bytes.length);
});
