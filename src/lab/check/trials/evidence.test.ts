import { expect, it, vi } from 'vitest';
import type { Lab } from '../../cluster/lab.ts';
import { recurringErrors, renewsLeaderKey, watchEvidence } from './evidence.ts';

/** The nodes' logs, and the lines that pg2 adds during each of the next waits. */
const fake = vi.hoisted(() => ({ logs: {} as Record<string, string[]>, next: [] as string[][] }));
vi.mock('../../cluster/logs.ts', async (original) => ({
  ...(await original<object>()),
  followLog(_lab: Lab, node: string, from?: number) {
    const log = fake.logs[node] ?? [];
    const offset = from ?? log.length;
    return () => log.slice(offset);
  },
}));
vi.mock('../../cluster/lab.ts', async (original) => {
  const sleep = async () => void fake.logs['pg2']?.push(...(fake.next.shift() ?? []));
  const poll = (_lab: Lab, _print: unknown, _what: string, obstacle: () => unknown) =>
    sleep().then(obstacle);
  return { ...(await original<object>()), sleep, poll };
});
vi.mock('../../cluster/nodes.ts', async (original) => ({
  ...(await original<object>()),
  leaderOf: () => 'pg1',
  timingOf: () => ({ loopMs: 1000 }),
}));

function labWith(earlier: string[], next: string[][] = [], archiveFailures: object[] = []): Lab {
  Object.assign(fake, { logs: { pg1: [], pg2: earlier, pg3: [] }, next });
  const probes = { query: async () => archiveFailures };
  return { nodes: ['pg1', 'pg2', 'pg3'], probes } as unknown as Lab;
}

it("the evidence has this failure's rebuilds, and any command that has ever failed to start", () => {
  const notStarted = "ERROR: Failed to execute ['/bin/callback', 'on_start']";
  const log = [notStarted, 'INFO: Removing data directory'];
  const collect = watchEvidence(labWith(log));
  expect(collect()).toMatchObject({ rebuilt: [], notStarted: ['/bin/callback'] });
  const error = (text: string) => `pg_rewind: error: ${text}`;
  log.push(error('first'), error('last'), 'ERROR: Failed to rewind from pg1');
  log.push('INFO: renaming data directory', error('later'), notStarted);
  fake.logs['pg3']?.push('INFO: Removing data directory');
  expect(collect()).toEqual({
    rebuilt: [{ node: 'pg2', cause: error('last') }, { node: 'pg3' }],
    rewindError: error('last'),
    notStarted: ['/bin/callback'],
    excuses: [],
  });
});

it.each([
  ['INFO: no action. I am (pg2), the leader with the lock', true],
  ['INFO: continue to run as a leader because failsafe mode is enabled', false],
])('only a new line shows that the leader key is renewed: %s', async (line, renews) => {
  const lab = labWith(['INFO: acquired session lock as a leader'], [['first', line, 'last']]);
  expect(await renewsLeaderKey(lab, 1)).toBe(renews);
});

it.each([
  [['xy', 'zyx', 'yz'], [], ['logged-error']],
  [['x', 'x', 'y'], [], []],
  [['x', 'y', 'x'], [], []],
  [[], [{}], ['archive-error']],
])(
  'the errors %j in three cycles and the archive failures %j warn of %j',
  async (cycles, rows, ids) => {
    const lines = cycles.map((errors) => [...errors].map((error) => `ERROR: ${error}`));
    const warnings = await recurringErrors(labWith([], lines, rows));
    expect(warnings.map(({ id }) => id)).toEqual(ids);
  },
);
