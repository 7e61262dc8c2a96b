// Tests when online repair of a damaged value falls back to rebuilding from a snapshot.
import { expect, it, onTestFinished, vi } from 'vitest';
import { metaRows } from '../base/buckets.ts';
import type { MemberId } from '../base/types.ts';
import { corrupt } from '../storage/errors.ts';
import type { RepairableEngine } from '../storage/repairable.ts';
import type { LostValue, OnLost } from '../storage/view.ts';
import { Merge } from './merge.ts';
import { OnlineRepair } from './online-repair.ts';
import type { Donors } from './row-exchange.ts';

const PEER = 2n as MemberId;
const LOST = { key: 'k', pointer: { length: 4000 } } as LostValue;

/** The WAL continues from index 10. */
function mendingOf(engine: RepairableEngine, donors: Donors, path: string): OnlineRepair {
  const walReaches = async (index: number) => index >= 10;
  const options = { engine, donors, index: null, walReaches, yieldToLoop: async () => {} };
  return new OnlineRepair(options, corrupt(path, 'checksum mismatch'));
}

function healthyAt(index: number) {
  const rows = [{ key: metaRows.consistentIndex, value: Buffer.of(0, 0, 0, 0, 0, 0, 0, index) }];
  return { rows, next: null, isDamaged: false };
}

/** One attempt per step. The peer does not have the value either. */
async function outcomesOf(steps: readonly string[]): Promise<string[]> {
  let step = '';
  const engine = {
    findings: [],
    scrub: async (_: unknown, onLost: OnLost) => onLost(LOST),
    stillLost: async (lost: LostValue[]) => lost,
  } as unknown as RepairableEngine;
  const donors = {
    active: () => (step === 'gone' ? [] : [PEER]),
    fetchPage: async () =>
      ({
        responds: { rows: [], next: null, isDamaged: true },
        behind: healthyAt(10),
        'far behind': healthyAt(9),
      })[step] ?? null,
  };
  const mending = mendingOf(engine, donors, 'db/large/1');
  const outcomes: string[] = [];
  for (step of steps) outcomes.push(await mending.attempt(new AbortController().signal));
  return outcomes;
}

it('online repair falls back to a rebuild once a connected peer has ignored three attempts in a row', async () => {
  expect(await outcomesOf(['silent', 'silent', 'silent'])).toEqual([
    'waiting',
    'waiting',
    'rebuild',
  ]);
});

it('online repair falls back to a rebuild if a peer keeps lagging and the local WAL covers the gap', async () => {
  expect(await outcomesOf(Array(4).fill('behind'))).toEqual(['soon', 'soon', 'soon', 'rebuild']);
});

it.each([
  ['is too far behind for its snapshot to help', Array<string>(6).fill('far behind')],
  ['responded before it was paused', ['responds', 'silent', 'silent', 'silent', 'silent']],
  ['loses its connection in between', ['silent', 'silent', 'gone', 'silent', 'silent']],
])('online repair keeps waiting instead of rebuilding if the peer %s', async (_, steps) => {
  expect(await outcomesOf(steps)).toEqual(steps.map(() => 'waiting'));
});

it('online repair retries with exponential backoff if LevelDB files change while it plans the repair', async () => {
  onTestFinished(() => void vi.restoreAllMocks());
  const planned: number[] = [];
  let attempt = 0;
  vi.spyOn(Merge, 'plan').mockImplementation(async () => {
    planned.push(attempt);
    throw new Error('LevelDB has deleted a table');
  });
  const donors = {
    active: () => [PEER],
    fetchPage: async () => ({ rows: [], next: null, isDamaged: true }),
  };
  const engine = { findings: [], remains: async () => ({}) } as unknown as RepairableEngine;
  const mending = mendingOf(engine, donors, 'db/000005.ldb');
  for (; attempt < 200; attempt++) await mending.attempt(new AbortController().signal);
  expect(planned).toEqual([0, 1, 3, 7, 15, 31, 63, 123, 183]);
});
