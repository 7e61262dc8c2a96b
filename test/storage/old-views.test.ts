// A view outlives the values that it reads. Damage is reported only if the backend still has it.
import { readFile, rm, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { runJob, unwrapResult } from '../../src/background/backup-jobs.ts';
import { buckets, rowKey } from '../../src/base/buckets.ts';
import type { Engine, EngineSnapshot } from '../../src/base/ports.ts';
import { DamageableEngine } from '../../src/kit/simulation/damageable-engine.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { MemoryEngine } from '../../src/storage/memory-engine.ts';
import { ALL, del, put, scratch, walked } from './rows.ts';

const CORRUPT = { kind: 'corrupt' };
const first = put(rowKey(buckets.key, '1'), 8000);
const second = put(rowKey(buckets.key, '2'), 8000);
const onDamage = vi.fn();
let dir: string;
let file: string;
let engine: LevelEngine;

beforeEach(async () => {
  onDamage.mockClear();
  dir = await scratch(onTestFinished);
  file = join(dir, 'db', 'large', '1');
  engine = await LevelEngine.open(join(dir, 'db'), { syncs: false, onDamage });
  onTestFinished(() => engine.close());
  await engine.write([first, second]);
});

async function damage({ value }: { value: Buffer }) {
  const content = await readFile(file);
  const at = content.indexOf(value);
  await writeFile(file, content.fill(0, at, at + 32), { flag: 'r+' });
}

async function replaceAll(target: Engine) {
  await (await target.beginReplacement()).commit(() => {});
}

type Change = () => Promise<void>;

async function viewBefore(change: Change): Promise<EngineSnapshot> {
  const view = engine.snapshot();
  await change();
  return view;
}

const READS: Record<string, (change: Change) => Promise<unknown>> = {
  scan: async (change) => (await viewBefore(change)).scan(ALL),
  walk: (change) => viewBefore(change).then((view) => walked({ snapshot: () => view })),
  backup: (change) =>
    engine.withView(async (files) => {
      await change();
      const result = await runJob({ path: join(dir, 'backup'), source: { files, ownDirs: [] } });
      return unwrapResult(structuredClone(result));
    }),
};

const CURES: Record<string, Change> = {
  repaired: () => engine.replaceValues([first]),
  deleted: () => engine.write([del(first)]),
  overwritten: () => engine.write([put(first.key, 10)]),
  'left in a replaced generation': () => replaceAll(engine),
};

describe.each(Object.entries(READS))('a %s of an outdated read view', (_, read) => {
  it.each(Object.entries(CURES))(
    'raises no damage report for a damaged value that has since been %s',
    async (_, cure) => {
      await damage(first);
      await expect(read(cure)).rejects.toMatchObject({ ...CORRUPT, path: file });
      expect(onDamage).not.toHaveBeenCalled();
    },
  );

  it('reports a damaged current value even if another value in its file has been repaired', async () => {
    await damage(first);
    await damage(second);
    await expect(read(() => engine.replaceValues([second]))).rejects.toMatchObject(CORRUPT);
    expect(onDamage).toHaveBeenCalledOnce();
  });

  it.each([
    ['missing', rm],
    ['truncated', truncate],
  ])('reports a %s value file as damage only until its values are repaired', async (_, lose) => {
    await engine.compact();
    await lose(file);
    await expect(read(async () => {})).rejects.toMatchObject(CORRUPT);
    expect(onDamage).toHaveBeenCalledOnce();
    engine.forgetDamage();
    await expect(read(() => engine.replaceValues([first, second]))).rejects.toMatchObject(CORRUPT);
    expect(onDamage).toHaveBeenCalledOnce();
  });
});

describe('a scrub that began before a repair', () => {
  async function scrubAcrossRepair() {
    // The scrub pauses after a table, and so before it reads any value.
    await engine.compact();
    await damage(first);
    let repair: Promise<void> | undefined;
    await engine.scrub(() => (repair ??= engine.replaceValues([first])));
  }

  it('does not report the repaired value as damaged', async () => {
    await scrubAcrossRepair();
    expect(onDamage).not.toHaveBeenCalled();
  });

  it('reports a second damaged value that follows the repaired one', async () => {
    await damage(second);
    await expect(scrubAcrossRepair()).rejects.toMatchObject({ lost: { key: second.key } });
    expect(onDamage).toHaveBeenCalledOnce();
  });
});

it('the simulated engine raises no damage report for records that have since been replaced', async () => {
  const stored = { engine: new MemoryEngine(), damages: new Map() };
  const simulated = new DamageableEngine(stored, 'db', onDamage);
  await simulated.write([first]);
  stored.damages.set(first.key, 'value');
  const view = simulated.snapshot();
  await expect(view.scan(ALL)).rejects.toMatchObject(CORRUPT);
  expect(onDamage).toHaveBeenCalledOnce();
  await replaceAll(simulated);
  simulated.forgetDamage();
  await expect(view.scan(ALL)).rejects.toMatchObject(CORRUPT);
  expect(onDamage).toHaveBeenCalledOnce();
});
