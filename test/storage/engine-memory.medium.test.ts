// Runs the engine contract on the in-memory engine, and tests its crash simulation.
import { expect, it } from 'vitest';
import type { RowKey } from '../../src/base/types.ts';
import { MemoryEngine } from '../../src/storage/memory-engine.ts';
import { type EngineUnderTest, engineContract } from './engine.ts';

function under(engine: MemoryEngine): EngineUnderTest {
  return {
    engine,
    restart: async () => under(engine.restart()),
    dispose: () => engine.close(),
  };
}

engineContract('memory engine', async () => under(new MemoryEngine()));

const key = 'a' as RowKey;
const value = Buffer.from('x');

it('memory engine: a crash before a batch is committed loses the batch', async () => {
  const lands: (() => void)[] = [];
  const engine = new MemoryEngine({
    commit: (land) => {
      lands.push(land);
      return new Promise(() => undefined);
    },
  });
  void engine.write([{ key, value }]);
  expect(lands).toHaveLength(1);
  const next = engine.restart();
  // The old handle is closed: what it still tries to write must not appear.
  for (const land of lands) land();
  expect(next.get(key)).toBeNull();
  await next.write([{ key, value }]);
  expect(next.get(key)).toEqual(value);
});

it('memory engine: a crash after a batch is committed keeps the whole batch', () => {
  const engine = new MemoryEngine({
    commit: (land) => {
      land();
      return new Promise(() => undefined);
    },
  });
  void engine.write([
    { key, value },
    { key: 'b' as RowKey, value },
  ]);
  const next = engine.restart();
  expect(next.get(key)).toEqual(value);
  expect(next.get('b' as RowKey)).toEqual(value);
});

it('memory engine: an injected failure reaches the caller', async () => {
  const engine = new MemoryEngine({ commit: () => Promise.reject(new Error('EIO')) });
  await expect(engine.write([{ key, value }])).rejects.toThrow('EIO');
  expect(engine.get(key)).toBeNull();
});

it('memory engine: a crash while all records are replaced leaves either the old or the new ones', async () => {
  for (const lands of [false, true]) {
    let isLast = false;
    const engine = new MemoryEngine({
      commit: async (land) => {
        if (!isLast || lands) land();
        if (isLast) await new Promise(() => undefined);
      },
    });
    await engine.write([{ key, value }]);
    const replacement = await engine.beginReplacement();
    await replacement.write([{ key: 'b' as RowKey, value }]);
    isLast = true;
    let switched = 0;
    void replacement.commit(() => {
      switched++;
    });
    const next = engine.restart();
    const rows = await next.scan({ from: '' as RowKey, to: 'z' as RowKey, limit: 10 });
    expect(rows.map((row) => row.key)).toEqual([lands ? 'b' : 'a']);
    expect(switched).toBe(lands ? 1 : 0);
  }
});

it('memory engine: the old records remain if the commit that replaces them fails', async () => {
  let fails = false;
  const engine = new MemoryEngine({
    commit: async (land) => {
      if (fails) throw new Error('EIO');
      land();
    },
  });
  await engine.write([{ key, value }]);
  const replacement = await engine.beginReplacement();
  fails = true;
  const switched = () => expect.unreachable('nothing was committed');
  await expect(replacement.commit(switched)).rejects.toThrow('EIO');
  expect(engine.get(key)).toEqual(value);
});
