/** The limits and options that decide whether a scenario or a check of the lab passes. */

import { describe, expect, it } from 'vitest';
import { warning } from '../../src/lab/check/classes.ts';
import { overallStatusOf } from '../../src/lab/check/report/report.ts';
import type { Observation } from '../../src/lab/check/trials/findings.ts';
import { whoCannotWrite } from '../../src/lab/check/trials/trial.ts';
import { CLIENT_KINDS, excerptOf, type Role } from '../../src/lab/observe/record.ts';
import { verdictOf } from '../../src/lab/observe/verdict.ts';
import { isHealthy } from '../../src/lab/scenario/conditions.ts';
import type { Caveat } from '../../src/lab/scenario/result.ts';
import {
  DEMANDS,
  END_MS,
  FAILOVER,
  finalOf,
  idsOn,
  type Phase,
  recordOf,
  resultOf,
  SETTINGS,
  STEADY,
  trialOf,
} from '../support/lab-result.ts';

/** Writes stop for 3.2 s, 6.2 s and 4.2 s, so the longest outage is neither first nor last. */
const THREE_OUTAGES: readonly Phase[] = [
  ['pg1', 'primary', 0, 5],
  ['pg2', 'replica', 0],
  ['pg1', 'primary', 8, 12],
  ['pg1', 'primary', 18, 22],
  ['pg1', 'primary', 26],
];

describe('a scenario', () => {
  function statusOf(phases: readonly Phase[], ...expectations: string[]): string {
    const record = recordOf(phases);
    return resultOf(record, finalOf(record, 'pg1'), expectations).status;
  }

  it.each([
    ['stall-at-most 6200ms', 'passed'],
    ['stall-at-most 6199ms', 'failed'],
    ['unavailable-at-most 13600ms', 'passed'],
    ['unavailable-at-most 13599ms', 'failed'],
  ])('with three outages and the expectation %s has %s', (expectation, status) => {
    expect(statusOf(THREE_OUTAGES, expectation)).toBe(status);
  });

  it.each([
    [1800, 'passed'],
    [1801, 'failed'],
  ])(
    'with writes that pause for %d ms longer than usual, and no allowed downtime, has %s',
    (ms, status) => {
      const record = recordOf(STEADY);
      for (const write of record.writes.slice(50)) {
        Object.assign(write, { startMs: write.startMs + ms, endMs: write.startMs + ms + 10 });
      }
      expect(resultOf(record, finalOf(record, 'pg1'), ['unavailable-at-most 0s']).status).toBe(
        status,
      );
    },
  );

  it('fails by an expectation between two that hold', () => {
    expect(statusOf(STEADY, 'one-primary', 'same-leader')).toBe('passed');
    expect(statusOf(STEADY, 'one-primary', 'new-leader', 'same-leader')).toBe('failed');
  });

  it('has neither the same nor a new leader if the first primary returns', () => {
    const phases: readonly Phase[] = [
      ['pg1', 'primary', 0, 10],
      ['pg2', 'primary', 12, 18],
      ['pg1', 'primary', 20],
    ];
    expect(statusOf(phases, 'same-leader')).toBe('failed');
    expect(statusOf(phases, 'new-leader')).toBe('failed');
  });
});

describe.each([
  ['pg1', 'pg2'],
  ['pg1', 'pg3'],
  ['pg3', 'pg2'],
])('among three nodes, with the primary %s and %s', (primary, other) => {
  const nodes = ['pg1', 'pg2', 'pg3'];
  const rolesWith = (role: Role): Phase[] =>
    nodes.map((node) => [
      node,
      node === primary ? 'primary' : node === other ? role : 'replica',
      0,
    ]);

  it('a second primary is found in the middle of a run', () => {
    const phases: Phase[] = [
      [primary, 'primary', 0],
      [other, 'primary', 10, 11],
    ];
    const record = { ...recordOf(phases), nodes };
    const { checks } = resultOf(record, finalOf(record, primary), ['one-primary', 'same-leader']);
    expect(checks.map(({ status }) => status)).toEqual(['failed', 'failed']);
  });

  it.each<[Role, boolean]>([
    ['replica', true],
    ['detached', false],
    ['unknown', false],
    ['primary', false],
  ])('the role %s makes the cluster healthy: %s', (role, expected) => {
    const record = { ...recordOf(rolesWith(role)), nodes };
    expect(isHealthy(record, { fromMs: 1000, toMs: 2000 })).toBe(expected);
    expect(isHealthy(record, { fromMs: 1000, toMs: END_MS })).toBe(false);
  });
});

it("an excerpt begins with each node's latest role, and counts its times from its origin", () => {
  const record = excerptOf(recordOf(FAILOVER), 15_000);
  const roles = record.roles.map(({ node, role, atMs }) => `${node} ${role} ${atMs}`);
  expect(roles).toEqual(['pg1 down 0', 'pg2 replica 0', 'pg2 primary 5000', 'pg1 replica 15000']);
  const { unavailableMs } = verdictOf(record, [0, END_MS - 15_000], finalOf(record, 'pg2'));
  expect(unavailableMs).toBe(5010);
});

it.each([0, 100, 199])('a verdict on the second half of a run finds that row %d is lost', (id) => {
  const record = recordOf(STEADY);
  const ids = new Set(record.writes.map((write) => write.id).filter((other) => other !== id));
  const final = { primary: 'pg1', ids, notRejoined: [] };
  expect(verdictOf(record, [END_MS / 2, END_MS], final).lost).toEqual([id]);
});

describe('a check', () => {
  type Demands = Partial<Observation['demands']>;

  function check(
    text: string,
    demands: Demands,
    given: Partial<Observation> = {},
    name = 'node-crash',
  ) {
    const { checks } = trialOf(name, FAILOVER, { ...given, demands: { ...DEMANDS, ...demands } });
    const found = checks.find((one) => one.text === text);
    return [found?.status, ...idsOn(found)].join(' ');
  }

  it.each([
    [10_199, 'failed'],
    [10_200, 'unknown timing'],
    [12_199, 'unknown timing'],
    [12_200, 'passed'],
  ])(
    'of a downtime of 10.2 s with loop_wait 2 and a budget of %d ms has %s',
    (maxDowntimeMs, result) => {
      const settings = { ...SETTINGS, ttl: 8, loop_wait: 2 };
      expect(check('max-downtime', { maxDowntimeMs }, { settings })).toBe(result);
    },
  );

  it('counts the crash of a primary as at least ttl', () => {
    expect(check('max-downtime', { maxDowntimeMs: 29_999 })).toBe('failed');
    expect(check('max-downtime', { maxDowntimeMs: 30_000 })).toBe('passed');
  });

  it.each([
    ['reconnecting', 'failed'],
    ['haproxy', 'failed'],
    ['libpq', 'failed'],
    ['cancelling', 'passed'],
  ] as const)(
    'of the downtime has, if only the %s client exceeds the budget, %s',
    (kind, result) => {
      const record = recordOf(FAILOVER);
      for (const other of CLIENT_KINDS) record.clients[other] = record.writes;
      record.clients[kind] = record.writes.filter(
        ({ startMs }) => startMs < 10_000 || startMs > 35_000,
      );
      const settings = { ...SETTINGS, ttl: 8, loop_wait: 2 };
      expect(check('max-downtime', { maxDowntimeMs: 20_000 }, { record, settings })).toBe(result);
    },
  );

  it.each(['reconnecting', 'haproxy', 'libpq', 'cancelling'] as const)(
    'of lost rows fails by one row of the %s client, unless that cancels its commits',
    (kind) => {
      const record = recordOf(FAILOVER);
      for (const other of CLIENT_KINDS) record.clients[other] = record.writes;
      record.clients[kind] = record.writes.map((write) =>
        write.id === 7 ? { ...write, id: -1 } : write,
      );
      const final = finalOf(record, 'pg2');
      const verdict = verdictOf(record, [0, END_MS], { ...final, clientIds: final.ids });
      expect(check('no-lost-writes', {}, { record, verdict })).toBe(
        kind === 'cancelling' ? 'passed' : 'failed',
      );
    },
  );

  it.each<[Demands, string]>([
    [{}, 'unknown no-wal'],
    [{ accepted: ['timing'] }, 'unknown no-wal'],
    [{ accepted: ['timing', 'no-wal', 'rebuild'] }, 'passed'],
  ])('with a condition and %j has %s', (demands, result) => {
    expect(check('replicas-rejoin', demands, { skippedWal: true })).toBe(result);
  });

  it('passes as a whole only if it ran a failure, each one passed, and the files have no defect', () => {
    const passed = trialOf('node-crash', FAILOVER);
    const around = (status: typeof passed.status) => [passed, { ...passed, status }, passed];
    const statuses = ['passed', 'failed', 'error'] as const;
    const statusWith = (failures: (typeof passed)[], ...warnings: Caveat[]) =>
      overallStatusOf({ failures, readings: [], warnings }, null);
    expect(statuses.map((status) => statusWith(around(status)))).toEqual(statuses);
    const rules = ['ignored-harmless', 'archive-error', 'confined-error'] as const;
    expect(rules.map((rule) => statusWith([passed], warning(rule, '')))).toEqual(statuses);
    expect(statusWith([])).toBe('error');
  });

  it('of strict mode fails by a single commit without a standby', () => {
    const settings = { ...SETTINGS, synchronous_mode_strict: true };
    const until = (repairedMs: number) =>
      check('writes-stop', {}, { settings, repairedMs }, 'standby-loss');
    expect([until(20_000), until(20_100)]).toEqual(['passed', 'failed']);
  });

  it('takes a client as able to write only after two recent commits', () => {
    const { writes } = recordOf(STEADY);
    const withCommits = (count: number) => {
      const haproxy = [...writes.slice(0, 10), ...writes.slice(-count)];
      return whoCannotWrite({ record: { writes, clients: { haproxy } }, now: () => END_MS }, 0, [
        'pg1',
      ]);
    };
    expect([withCommits(1), withCommits(2)]).toEqual(['the haproxy client cannot write', null]);
  });
});

it('each time with several primaries counts once, also if it contains a shorter one', () => {
  const record = recordOf([
    ['pg1', 'primary', 0],
    ['pg2', 'primary', 5, 15],
    ['pg3', 'primary', 8, 10],
    ['pg2', 'primary', 20, 25],
  ]);
  const nodes = ['pg1', 'pg2', 'pg3'];
  const { splitBrain } = verdictOf({ ...record, nodes }, [0, END_MS], finalOf(record, 'pg1'));
  const near = (ms: number) => expect.closeTo(ms, -3);
  const spans = [[5000, 15_000].map(near), [20_000, 25_000].map(near)];
  expect(splitBrain).toMatchObject({ spans, nodes });
});
