import { expect, it, vi } from 'vitest';
import type { Lab } from '../../cluster/lab.ts';
import { patronictl, standbysOf } from '../../cluster/nodes.ts';
import { startIfDown, stopProgram } from '../../cluster/programs.ts';
import { archiveFindings } from './archiving.ts';
import { recurringErrors, renewsLeaderKey, watchEvidence } from './evidence.ts';
import { preferLocalStandbys } from './standbys.ts';
import { MB, walBytesOf, watchMissingWal, writeWalBefore, writeWalDuring } from './wal.ts';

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
  return { ...(await original<object>()), sleep, poll, until: poll };
});
vi.mock('../../cluster/nodes.ts', async (original) => ({
  ...(await original<object>()),
  leaderOf: () => 'pg1',
  untilModesApply() {},
  patronictl: vi.fn(),
  standbysOf: vi.fn(),
  timingOf: () => ({ loopMs: 1000 }),
}));
vi.mock('../../config/directory.ts', async (original) => ({
  ...(await original<object>()),
  appliedConfigOf: () => ({ member_slots_ttl: '90s', slots: { kept: null } }),
  loginOf: (lab: Lab) => lab.probes,
  nodeNamed: (_lab: Lab, name: string) => name,
}));
vi.mock('../../cluster/programs.ts', () => ({ startIfDown: vi.fn(), stopProgram: vi.fn() }));
vi.mock('../../observe/sql.ts', async (original) => ({
  ...(await original<object>()),
  Connection: class {
    readonly query: (text: string) => unknown;
    constructor(probes: Lab['probes']) {
      this.query = (text) => probes.query('pg1', text);
    }
    close() {}
  },
}));

function labWith(earlier: string[], next: string[][] = []): Lab {
  Object.assign(fake, { logs: { pg1: [], pg2: earlier, pg3: [] }, next });
  return { nodes: ['pg1', 'pg2', 'pg3'] } as unknown as Lab;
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
    isConfined: false,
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
  [['xy', 'zyx', 'yz'], ['logged-error']],
  [['x', 'x', 'y'], []],
  [['x', 'y', 'x'], []],
])('the errors %j in three cycles warn of %j', async (cycles, ids) => {
  const lines = cycles.map((errors) => [...errors].map((error) => `ERROR: ${error}`));
  const warnings = await recurringErrors(labWith([], lines));
  expect(warnings.map(({ id }) => id)).toEqual(ids);
});

it.each([
  ['LOG:  checkpoint starting', 'failed'],
  ['LOG:  archive command failed with exit code 55', 'unknown'],
])('an error that recurs beside "%s" is %s', async (line, status) => {
  const excuses = [{ symptom: /archive command failed/, text: 'the lab has no repository' }];
  const lab = labWith([], Array(3).fill(['ERROR: no repository', line]));
  expect(await recurringErrors({ ...lab, sandbox: { excuses } } as never)).toMatchObject([
    { status },
  ]);
});

it.each([
  'pg_rewind: error: could not find previous WAL record',
  'ERROR: requested WAL segment 0000000A has already been removed',
])('any node can show that WAL is missing: %s', (line) => {
  const missingWal = watchMissingWal(labWith([line]));
  expect(missingWal()).toBeUndefined();
  fake.logs['pg3']?.push('first', line, 'last');
  expect(line).toContain(missingWal());
});

const labThatAnswers = (query: (node: string, text: string) => unknown, patroni = '4.1.5'): Lab =>
  Object.assign(labWith([]), {
    probes: { query },
    timeline: { action() {} },
    versions: { patroni },
  });

// `c` is a checkpoint, `w` a wait for slots, and `s` a switch of segments. The first switch only
// ends the current one.
it.each([
  ['before', writeWalBefore, 'cssssw'],
  ['during', writeWalDuring, 'sssswc'],
])('1GB of WAL %s a failure takes three whole segments of 500 MB', async (_, write, expected) => {
  let done = '';
  const query = async (_node: string, text: string) => {
    if (text === 'checkpoint') done += 'c';
    if (text.includes('pg_replication_slots')) done += 'w';
    if (!text.includes('pg_switch_wal')) return [];
    done += 's';
    return [{ lsn: '0/1', size: 500 * MB }];
  };
  expect(await write(labThatAnswers(query), walBytesOf('1GB'))).toBe(true);
  expect(done).toBe(expected);
});

it.each([
  ['4.1.5', true, ['1', '90s']],
  ['4.1.5', false, ['1', '90s']],
  ['3.0.2', false, []],
])(
  'with Patroni %s, an absent node loses its slot (%s) through member_slots_ttl %j',
  async (version, expires, values) => {
    const edits = vi.mocked(patronictl).mockClear().mock.calls;
    const query = async (_node: string, text: string) => {
      if (!text.includes('pg_replication_slots')) return [];
      expect(text).toContain("<> all('{kept}')");
      return expires && edits.length > 0 ? [] : [{}];
    };
    expect(await writeWalDuring(labThatAnswers(query, version), MB)).toBe(expires);
    expect(edits.map((words) => `${words.at(-1)}`.replace('--set=member_slots_ttl=', ''))).toEqual(
      values,
    );
  },
);

it.each([
  ['is off', false, []],
  ['works', true, []],
  ['fails', false, ['failed']],
  ['fails', true, ['unknown']],
  ['cannot start', false, ['failed']],
  ['cannot start', true, ['unknown']],
  ['hangs', false, ['unknown']],
])('if archiving %s (sandbox: %s), the findings are %j', async (state, isConfined, statuses) => {
  const lab = labThatAnswers(async (_node, text) => {
    if (text.includes('pg_switch_wal')) return state === 'is off' ? [] : [{ name: '0A' }];
    if (state === 'cannot start') fake.logs['pg1']?.push('FATAL:  archive command failed with 127');
    return state === (text.includes('last_failed_time') ? 'fails' : 'works') ? [{}] : [];
  });
  const findings = await archiveFindings({ ...lab, sandbox: isConfined ? {} : undefined } as never);
  expect(findings).toMatchObject(statuses.map((status) => ({ id: 'archive-error', status })));
});

it.each([
  ['pg2', ['pg2', 'pg3'], []],
  ['pg3', ['pg2', 'pg3'], ['pg3']],
  ['pg3', ['pg3'], []],
])(
  'before the site of pg1 and pg2 fails, with %s synchronous and %j preferred, %j restart',
  async (name, preferred, nodes) => {
    vi.clearAllMocks();
    vi.mocked(standbysOf).mockResolvedValue({ preferred } as never);
    const sites = new Map([
      ['a', ['pg3']],
      ['b', ['pg1', 'pg2']],
    ]);
    const probes = { query: async () => [{ name }], roleOf: () => 'replica' };
    await preferLocalStandbys({ lab: { ...labWith([]), sites, probes } } as never, () => {});
    expect(vi.mocked(stopProgram).mock.calls.map(([, node]) => node)).toEqual(nodes);
    expect(vi.mocked(startIfDown).mock.calls.flatMap(([, started]) => started)).toEqual(nodes);
  },
);
