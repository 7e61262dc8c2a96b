// Each kind of file of a single member × flip, truncate, delete, stale copy. The member returns the
// right data or refuses and names a file. DAMAGE_SEEDS is the number of draws per cell; a draw that
// repeats an earlier one is not run or counted.
import { createHash } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { seededRandom } from '../../src/platform/random.ts';
import { startEtcd } from '../support/kit.ts';
import { writeImage } from './crash-model.ts';
import { DAMAGES, type Files, KINDS, pick, staleCopies } from './damages.ts';
import { fill, READS, readAll, tool } from './member.ts';
import { filesIn, scratch } from './rows.ts';

const SEEDS = Number(process.env['DAMAGE_SEEDS'] ?? 1);
const SEED = Number(process.env['SEED'] ?? 1);

const work = await scratch(afterAll);
const start = (dataDir: string) => startEtcd({ dataDir, unsafeNoFsync: true });
/** The directories at earlier moments. */
const earlier: Files[] = [];
const outcomes = { right: 0, 'refused a read': 0, 'refused to start': 0 };

async function live(dataDir: string, rounds: readonly number[]) {
  let expected: unknown[] = [];
  for (const round of rounds) {
    const etcd = await start(dataDir);
    await fill(etcd.client, round);
    await tool('etcdctl', [
      '--endpoints',
      etcd.clientUrls.join(),
      'snapshot',
      'save',
      `${dataDir}.db`,
    ]);
    earlier.push(await filesIn(dataDir));
    await etcd.client.put(`last${round}`, 'x'.repeat(2000));
    expected = await readAll(etcd.client);
    await etcd.close();
  }
  return { files: await filesIn(dataDir), expected };
}

const members = new Map<string, Awaited<ReturnType<typeof live>>>();

beforeAll(async () => {
  const [first, second] = [join(work, 'first'), join(work, 'second')];
  members.set('a complete WAL', await live(first, [0, 1]));
  await tool('etcdutl', ['snapshot', 'restore', `${first}.db`, '--data-dir', second]);
  members.set('a WAL that begins at a snapshot', await live(second, [2, 3]));
}, 240_000);

afterAll(() => console.info('damage matrix:', outcomes));

async function outcomeOf(dataDir: string, expected: unknown[], label: string) {
  const etcd = await start(dataDir).catch((error: Error) => error);
  if (etcd instanceof Error) {
    expect(etcd.message, label).toContain(dataDir);
    return 'refused to start';
  }
  // The client retries a refused read, and reports the deadline if that falls into an attempt. A
  // single attempt then shows the member's own response.
  const results = await Promise.allSettled(
    READS.map((read) =>
      read(etcd.client).catch((error) => {
        if (error.code !== 'DEADLINE_EXCEEDED') throw error;
        return read(etcd.client, { repeatable: false });
      }),
    ),
  );
  await etcd.close();
  for (const [i, result] of results.entries()) {
    if (result.status === 'fulfilled') expect(result.value, label).toEqual(expected[i]);
    else expect(String(result.reason), label).toMatch(/corrupt|damaged|repairing/);
  }
  return results.some(({ status }) => status === 'rejected') ? 'refused a read' : 'right';
}

describe.each(['a complete WAL', 'a WAL that begins at a snapshot'])(
  'a member with %s serves no wrong data',
  (member) => {
    describe.each(Object.entries(KINDS))('after damage to a file (%s)', (_, kind) => {
      it.each(Object.entries(DAMAGES))(
        'of the kind: %s',
        { timeout: 60_000 * SEEDS },
        async (_, damage) => {
          const { files, expected } = members.get(member) as Awaited<ReturnType<typeof live>>;
          const candidates = [...files].filter(
            ([name, { length }]) => kind.test(name) && length > 0,
          );
          const drawn = new Set<string>();
          for (let seed = SEED; seed < SEED + SEEDS; seed++) {
            const random = seededRandom(seed);
            const [name, content] = pick(candidates, random);
            const image = new Map(files);
            const damaged = damage(content, random, staleCopies(earlier, name, content, kind));
            const id =
              name +
              createHash('sha1')
                .update(damaged ?? '')
                .digest('hex');
            if (drawn.has(id)) continue;
            drawn.add(id);
            if (damaged === null) image.delete(name);
            else image.set(name, damaged);
            const dataDir = join(work, 'damaged');
            await rm(dataDir, { recursive: true, force: true });
            writeImage(dataDir, image);
            const label = `seed ${seed}, ${name}`;
            const outcome = await outcomeOf(dataDir, expected, label);
            outcomes[outcome]++;
            if (outcome !== 'refused to start') continue;
            expect(
              member === 'a complete WAL' && kind !== KINDS.WAL,
              `${label}: not repaired`,
            ).toBe(false);
            // Nothing was deleted: with that one file put back, all data is there.
            writeImage(dataDir, new Map([[name, content]]));
            expect(await outcomeOf(dataDir, expected, label), label).toBe('right');
          }
        },
      );
    });
  },
);
