// More keys than fit in memory. Writes are rejected as at the quota, well before V8's heap limit.
// Existing keys can be read, deleted and compacted, and the member restarts under the same limit.

import { expect } from 'vitest';
import { headerOf } from '../../cluster/support/api.ts';
import { atScale, fill } from './scale.ts';

const ALL = { key: Buffer.from('fill/'), range_end: Buffer.from('fill0') };
const MOST = 2_000_000;

atScale('more keys than memory', { heapMiB: 90 }, async ({ api, cluster, member, ...site }) => {
  const fills = () => fill({ api, cluster, member, ...site }, { keys: MOST, together: 100 });
  await expect(fills()).rejects.toThrow('database space exceeded');
  const put = { key: Buffer.from('more'), value: Buffer.from('v') };
  const refused = await api.call('KV/Put', put);
  expect(refused).toMatchObject({ ok: false, code: 8 });
  const count = async (): Promise<number> =>
    Number((await api.must('KV/Range', { ...ALL, count_only: true }))['count']);
  const keys = await count();
  expect(keys).toBeGreaterThan(500_000);

  await member.stop();
  await cluster.restart(member);
  expect(await count()).toBe(keys);

  for (let left = keys; left > 0;) {
    const page = await api.must('KV/Range', { ...ALL, limit: 10_000, keys_only: true });
    const { key } = (page['kvs'] as { key: Buffer }[]).at(-1) ?? ALL;
    const range = { ...ALL, range_end: Buffer.concat([key, Buffer.alloc(1)]) };
    left -= Number((await api.must('KV/DeleteRange', range))['deleted']);
  }
  const { memberId: memberID } = headerOf(await api.must('KV/Range', ALL));
  await api.must('Maintenance/Alarm', { action: 'DEACTIVATE', alarm: 'NOSPACE', memberID });
  const { revision } = headerOf(await api.must('KV/Put', put));
  await api.must('KV/Compact', { revision, physical: true });
  await fill({ api, cluster, member, ...site }, { keys: 50_000, together: 100 });
});
