import { expect, it } from 'vitest';
import { bucketRange, buckets } from '../base/buckets.ts';
import { PackedRows } from '../base/packed-rows.ts';
import { seededRandom } from '../platform/random.ts';
import { KeptRecords } from './kept-records.ts';
import { recordRowKey } from './record.ts';

const NO_VALUE = new Uint8Array();

it.each([
  ['close together', 10_000, 1],
  ['far apart', 2 ** 50, 1],
  ['at equal distances', 2 ** 40, 2 ** 20],
])(
  'KeptRecords contains exactly the added revisions when they are %s',
  (_, revisionMax, distance) => {
    const random = seededRandom(1);
    const added = new Set<number>();
    const revision = (): number => random.below(revisionMax / distance) * distance;
    for (let i = 0; i < 5000; i++) added.add(revision());
    const kept = new KeptRecords(added.size, revisionMax, () => false);
    for (const main of added) kept.add(main, 0);
    const asked = [
      ...added,
      ...Array.from(added, revision),
      ...Array.from(added, (main) => main + 1),
    ];
    const rows = asked.map((main) => ({ key: recordRowKey(main, 0), value: NO_VALUE }));
    const packed = PackedRows.of(bucketRange(buckets.key), rows);
    expect(asked.filter((_main, at) => kept.has(packed, at))).toEqual(
      asked.filter((main) => added.has(main)),
    );
  },
);
