// What a member accepts from donors, and the content sums by which it decides.
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { PackedRows } from '../../src/base/packed-rows.ts';
import type { Row } from '../../src/base/ports.ts';
import type { MemberId, RowKey } from '../../src/base/types.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { RowFetcher } from '../../src/repair/gather.ts';
import type { DigestRange } from '../../src/storage/damaged-backend.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { RowTable } from '../../src/storage/rows.ts';
import { digestMatches, put, rowsOf, scratch } from './rows.ts';

/** In the order of their IDs, from 1. A silent one is connected, and never responds. */
function gatheringFrom(...donors: (readonly Row[] | 'silent')[]): RowFetcher {
  return new RowFetcher(
    {
      active: () => donors.map((_, at) => BigInt(at + 1) as MemberId),
      async fetchPage(id, { from, to }) {
        const all = must(donors[Number(id) - 1], 'a donor');
        if (all === 'silent') return new Promise(() => {});
        return {
          rows: all.filter(({ key }) => key >= from && key < to),
          next: null,
          isDamaged: false,
        };
      },
    },
    new AbortController().signal,
  );
}

/** The range of a real backend with these rows, after it has lost some. */
async function stretchOf(rows: readonly Row[], lost: readonly Row[] = []): Promise<DigestRange> {
  const engine = await LevelEngine.open(await scratch(onTestFinished), { syncs: false });
  await engine.write(rows).finally(() => engine.close());
  const { value } = await must(await engine.remains(), 'it is intact')
    .digestRanges()
    .next();
  const stretch: DigestRange = value;
  return {
    ...stretch,
    rows: stretch.rows.filter(({ key }) => !lost.some((row) => row.key === key)),
  };
}

async function lostValue(row: Row) {
  const pointer = must((await stretchOf([row])).rows[0]?.pointer, 'it is large');
  return [{ key: row.key, pointer }];
}

it('refuses a large value of the right length with other content', async () => {
  const [right, wrong] = [put('k1', 3000), put('k1', 3000, 1)];
  const lost = await lostValue(right);
  expect(await gatheringFrom([wrong]).values(lost), 'values of a diverged donor').toEqual([]);
  const gathering = gatheringFrom([wrong], [right]);
  expect(await gathering.values(lost)).toEqual([right]);
  expect([...gathering.diverged]).toEqual([1n]);
});

it.each([
  ['small revisions', 'k', 100],
  ['large revisions', 'k', 3000],
  ['small mutable rows', 'l', 100],
  ['large mutable rows', 'l', 3000],
])('refuses the right number of %s with other content', async (_, bucket, bytes) => {
  const rows = rowsOf(bucket, 20, bytes);
  const lost = rows.slice(5, 7);
  const stretch = await stretchOf(rows, lost);
  const wrong = rows.with(6, put(`${bucket}10006`, bytes, 1));
  expect(
    await gatheringFrom(wrong).missingRows(stretch, null),
    'rows of a diverged donor',
  ).toBeNull();
  expect(await gatheringFrom(wrong, rows).missingRows(stretch, null)).toEqual({
    rows: lost,
    match: 'same',
  });
});

it("a repair reports only that a peer's keys match if the lost range has no content checksum", async () => {
  const rows = rowsOf('k', 3, 100);
  const stretch = await stretchOf(rows, rows);
  const old = { ...stretch, digest: { ...stretch.digest, content: null } };
  expect(await gatheringFrom(rows).missingRows(old, null)).toEqual({ rows, match: 'same keys' });
});

it('a repair fetches lost data from the next peer if the first does not respond', async () => {
  const row = put('k1', 3000);
  expect(await gatheringFrom('silent', [row]).values(await lostValue(row))).toEqual([row]);
  const picked = await gatheringFrom('silent', [row]).missingRows(
    await stretchOf([row], [row]),
    null,
  );
  expect(picked?.rows).toEqual([row]);
});

it('a repair selects exactly the lost records from a peer that has not compacted yet', async () => {
  const all = rowsOf('k', 600, 50);
  const kept = all.filter((_, at) => at % 3 === 0);
  const index = { isIndexed: ({ key }: Row) => kept.some((row) => row.key === key) };
  const pick = async (lost: readonly Row[], known: typeof index | null, offered = all) =>
    (await gatheringFrom(offered).missingRows(await stretchOf(kept, lost), known))?.rows;
  const [few, many] = [kept.slice(190, 192), kept.slice(100, 140)];
  expect(await pick(many, index)).toEqual(many);
  expect(await pick(few, null)).toEqual(few);
  expect(await pick(many, null, [...kept, ...all.slice(1, 3)])).toEqual(many);
  expect(await pick(many, null)).toBeUndefined();
});

it("the backend's content checksums stay correct through loads, writes, deletes, compactions and restarts", async () => {
  const random = seededRandom(Number(process.env['SEED'] ?? 1));
  const path = await scratch(onTestFinished);
  const model = new Map<RowKey, Uint8Array>();
  let next = 10_000;
  const newRow = (key: string): Row => {
    const row = put(key, random.below(8) === 0 ? 1020 + random.below(8) : random.below(100), next);
    model.set(row.key, row.value);
    return row;
  };
  async function* loaded() {
    yield PackedRows.of(
      { from: '', to: '' },
      Array.from({ length: 1500 }, () => newRow(`k${next++}`)),
    );
  }
  for (let round = 0; round < 5; round++) {
    const engine = await LevelEngine.open(path, { syncs: false });
    try {
      if (round === 0) await (await engine.beginReplacement(loaded())).commit(() => {});
      const table = await RowTable.open(engine);
      for (let i = 0; i < 600; i++) {
        const { key, value } = newRow(i % 3 === 0 ? `l${random.below(300)}` : `k${next++}`);
        table.put(key, value);
      }
      // Some of the rows to delete are staged, and in other rounds in flight.
      const flushing = round % 2 === 0 ? null : table.flush([]);
      for (const [key, value] of model) {
        if (random.below(2) === 0) continue;
        table.delete(key, [value, value.length, undefined][random.below(3)]);
        model.delete(key);
      }
      await flushing;
      await table.flush([]);
      await engine.compact();
    } finally {
      await engine.close();
    }
    expect(await digestMatches(path)).toEqual(['same']);
  }
});
