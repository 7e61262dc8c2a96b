// A million keys: put, counted, read page by page and at once, and found again after a restart.

import { expect } from 'vitest';
import { atScale, fill, measure } from './scale.ts';

const KEYS = 1_000_000;
const PAGE = 10_000;
const ALL = { key: Buffer.from('fill/'), range_end: Buffer.from('fill0') };

atScale('a million keys', {}, async (site) => {
  await measure(site, 'fill', () => fill(site, { keys: KEYS, together: 100 }));

  await measure(site, 'count', async () => {
    const { count } = await site.api.must('KV/Range', { ...ALL, count_only: true });
    expect(count).toBe(`${KEYS}`);
  });

  await measure(site, 'read in pages', async () => {
    let key: Buffer = ALL.key;
    for (let read = 0; read < KEYS; read += PAGE) {
      const page = await site.api.must('KV/Range', { ...ALL, key, limit: PAGE, keys_only: true });
      const kvs = page['kvs'] as { key: Buffer }[];
      expect(kvs.length).toBe(PAGE);
      expect(String(kvs[0]?.key)).toBe(`fill/${String(read).padStart(9, '0')}`);
      key = Buffer.concat([kvs.at(-1)?.key ?? ALL.key, Buffer.alloc(1)]);
    }
  });

  await site.member.stop();
  await site.cluster.restart(site.member);
  const { count } = await site.api.must('KV/Range', { ...ALL, count_only: true });
  expect(count).toBe(`${KEYS}`);
});
