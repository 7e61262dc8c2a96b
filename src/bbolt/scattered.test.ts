import { expect, it } from 'vitest';
import { sourceOf } from '../../test/support/bytes-source.ts';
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
import { openBboltFile } from './reader.ts';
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

/** Returns the keys in a file, the number of their batches, and the lengths of all reads. */
async function walk(bytes: Buffer) {
  const source = sourceOf(bytes);
  const reads: number[] = [];
  const reader = await openBboltFile({
    size: () => Promise.resolve(bytes.length),
    readNow: (offset, target) => {
      reads.push(target.length);
      return source.readNow(offset, target);
    },
  });
  const keys: string[] = [];
  let batches = 0;
  for await (const { items } of reader.all()) {
    batches++;
    for (const { key, value } of items) {
      keys.push(key);
      if (!Buffer.alloc(200, Number(key)).equals(value)) throw new Error(`${key} is wrong`);
    }
  }
  expect(keys).toEqual(Array.from({ length: ITEMS }, (_, i) => String(i).padStart(8, '0')));
  return { batches, reads };
}

it('the bbolt reader reads scattered pages about once each, and gathers them into batches', async () => {
  const bytes = scattered(image());
  const { batches, reads } = await walk(bytes);
  expect(reads.reduce((sum, length) => sum + length)).toBeLessThan(1.05 * bytes.length);
  expect(batches).toBeLessThan(ITEMS / 400);
});

it('the bbolt reader reads consecutive pages in large pieces', async () => {
  const bytes = image();
  expect((await walk(bytes)).reads.length).toBeLessThan(bytes.length / PAGE_BYTES / 8);
});

it('the bbolt reader overwrites every batch, so that a caller cannot keep one unnoticed', async () => {
  const reader = await openBboltFile({ ...sourceOf(image()), size: async () => 2 ** 30 });
  const kept = [];
  for await (const { items } of reader.all()) {
    for (const { key, value } of items) if (Number(key) % 256 > 0) kept.push(value);
  }
  expect(kept.length).toBeGreaterThan(ITEMS / 2);
  expect(kept.filter((value) => value.some((byte) => byte !== 0))).toEqual([]);
});
