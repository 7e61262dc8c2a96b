// Single requests that touch very many keys. Each is one Raft entry and one revision, and must not
// block other clients.

import { setTimeout as sleep } from 'node:timers/promises';
import { expect } from 'vitest';
import { mustPost } from '../../support/post.ts';
import { atScale, fill, isFull, measure, runLoad, type Site } from './scale.ts';

const LEASE = 7;

function prefix(name: string): { readonly key: Buffer; readonly range_end: Buffer } {
  return { key: Buffer.from(`${name}/`), range_end: Buffer.from(`${name}0`) };
}

async function count({ api }: Site, name: string): Promise<string> {
  const { count } = await api.must('KV/Range', { ...prefix(name), count_only: true });
  return String(count ?? 0);
}

atScale('300 000 keys', {}, async (site) => {
  const { api } = site;
  await fill(site, { keys: 300_000, together: 100, valueBytes: 100 });

  await measure(site, 'sorted by value, the last one', async () => {
    const last = { ...prefix('fill'), limit: 1, sort_order: 'DESCEND', sort_target: 'VALUE' };
    const { kvs } = await api.must('KV/Range', last);
    expect(kvs).toHaveLength(1);
  });

  await measure(site, 'deleted at once', async () => {
    const { deleted } = await api.must('KV/DeleteRange', prefix('fill'));
    expect(deleted).toBe('300000');
  });
  expect(await count(site, 'fill')).toBe('0');
});

atScale('100 000 keys', {}, async (site) => {
  const { api } = site;
  await api.must('Lease/LeaseGrant', { ID: LEASE, TTL: 3600 });
  await fill(site, { keys: 100_000, together: 100 });
  await fill(site, { keys: 100_000, together: 100, prefix: 'leased/', lease: LEASE });

  await measure(site, 'compared, read, sorted and deleted in a transaction', async () => {
    const sorted = { ...prefix('leased'), limit: 1, sort_order: 'DESCEND', sort_target: 'MOD' };
    const { succeeded, responses } = await api.must('KV/Txn', {
      compare: [{ ...prefix('fill'), target: 'VERSION', result: 'EQUAL', version: 1 }],
      success: [
        { request_range: { ...prefix('fill'), count_only: true } },
        { request_range: sorted },
        { request_delete_range: prefix('fill') },
        { request_put: { key: Buffer.from('done') } },
      ],
    });
    expect(succeeded).toBe(true);
    expect(responses).toMatchObject([
      { response_range: { count: '100000' } },
      { response_range: { count: '100000' } },
      { response_delete_range: { deleted: '100000' } },
      {},
    ]);
  });

  await measure(site, 'gone with their lease', async () => {
    await api.must('Lease/LeaseRevoke', { ID: LEASE });
  });
  expect([await count(site, 'fill'), await count(site, 'leased')]).toEqual(['0', '0']);
});

const WATCHED = { keys: isFull ? 1_000_000 : 100_000, together: 100, valueBytes: 500 };

async function removeWatched(site: Site, what: string, remove: () => Promise<unknown>) {
  const statuses = () =>
    Promise.all(site.cluster.members.map((one) => mustPost(one, 'maintenance/status')));
  const before = await statuses();
  const startRevision = 1 + Math.max(...before.map(({ header }) => Number(header.revision)));
  const work = async (): Promise<void> => {
    await Promise.all([runLoad(site, 'deletions', { ...WATCHED, startRevision }), remove()]);
  };
  // Puts wait behind the entry, and three members share the cores on which they apply it.
  await measure(site, what, work, { mayTimeOut: isFull });
  expect(await statuses()).toMatchObject(before.map(({ raftTerm }) => ({ raftTerm })));
}

atScale('keys under a prev_kv watch, on three members', { members: 3 }, async (site) => {
  await fill(site, WATCHED);
  // The call may time out although the keys are deleted.
  await removeWatched(site, 'deleted at once', () =>
    site.api.call('KV/DeleteRange', prefix('fill')),
  );
});

atScale('leased keys under a prev_kv watch, on three members', { members: 3 }, async (site) => {
  await site.api.must('Lease/LeaseGrant', { ID: LEASE, TTL: 8 });
  const filled = fill(site, { ...WATCHED, lease: LEASE }).then(() => true);
  do await mustPost(site.member, 'lease/keepalive', { ID: LEASE });
  while (!(await Promise.race([filled, sleep(500)])));
  await removeWatched(site, 'expired', async () => undefined);
});

atScale('300 values of a megabyte', {}, async (site) => {
  const value = Buffer.alloc(1_000_000, 'v');
  let next = 0;
  const client = async (): Promise<void> => {
    while (next < 300) {
      await site.api.must('KV/Put', { key: Buffer.from(`large/${next++}`), value });
    }
  };
  await measure(site, 'put by fifty clients', async () => {
    await Promise.all(Array.from({ length: 50 }, client));
  });
  expect(await count(site, 'large')).toBe('300');
});
