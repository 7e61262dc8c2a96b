import { expect, it } from 'vitest';
import {
  FAILOVER,
  finalOf,
  type Phase,
  recordOf,
  resultOf,
  SPLIT,
  STEADY,
} from '../../../test/support/lab-result.ts';
import { CONDITIONS } from './conditions.ts';
import { EXPECTATIONS } from './expectations.ts';
import { statusOf } from './result.ts';

const ALL = EXPECTATIONS.map(({ use }) => use.replace('<time>', '1h'));

it.each([
  ['no-lost-writes', FAILOVER, 'pg2', 'passed', '0 of 150 acknowledged rows'],
  ['no-lost-writes', SPLIT, 'pg2', 'failed', '50 of 250 acknowledged rows are missing from pg2'],
  ['one-primary', FAILOVER, 'pg2', 'passed', 'no two nodes'],
  ['one-primary', SPLIT, 'pg2', 'failed', 'pg1 and pg2 took writes at the same time for 9.8 s'],
  ['unavailable-at-most 11s', FAILOVER, 'pg2', 'passed', '10.2 s'],
  ['unavailable-at-most 10s', FAILOVER, 'pg2', 'failed', '10.2 s'],
  ['unavailable-at-most 0s', STEADY, 'pg1', 'passed', '0.0 s'],
  ['stall-at-most 1s', STEADY, 'pg1', 'passed', '0.2 s'],
  ['stall-at-most 1s', FAILOVER, 'pg2', 'failed', '10.2 s'],
  ['same-leader', STEADY, 'pg1', 'passed', 'pg1 was the only primary'],
  ['same-leader', SPLIT, 'pg1', 'failed', 'pg1, then pg2'],
  ['new-leader', FAILOVER, 'pg2', 'passed', 'pg1 at the start and pg2 at the end'],
  ['new-leader', SPLIT, 'pg1', 'failed', 'pg1 at the start and pg1 at the end'],
  ['replicas-rejoin', FAILOVER, 'pg2', 'passed', 'replicate from pg2'],
])(
  'the expectation "%s" passes or fails according to the recorded run, and says what it observed (case %#)',
  (text, phases, primary, status, observed) => {
    const record = recordOf(phases);
    const result = resultOf(record, finalOf(record, primary), [text]);
    expect(result).toMatchObject({ status, checks: [{ status }] });
    expect(result.checks[0]?.observed).toContain(observed);
  },
);

it('the replicas-rejoin expectation names the replicas that did not rejoin', () => {
  const record = recordOf(FAILOVER);
  const final = { ...finalOf(record, 'pg2'), notRejoined: ['pg1'] };
  expect(resultOf(record, final, ['replicas-rejoin']).checks).toMatchObject([
    { status: 'failed', observed: 'not replicating from pg2: pg1' },
  ]);
});

it('the same-leader expectation fails on a second primary, even one that acknowledged no write', () => {
  const record = recordOf([...STEADY, ['pg2', 'primary', 5, 5]]);
  expect(resultOf(record, finalOf(record, 'pg1'), ['same-leader']).status).toBe('failed');
});

it.each(ALL)('the expectation "%s" has the status unknown if the run recorded nothing', (text) => {
  const record = recordOf([]);
  const result = resultOf(record, { unknown: 'no primary' }, [text]);
  expect(result).toMatchObject({ status: 'error', checks: [{ status: 'unknown' }] });
});

it('the one-primary and same-leader expectations are unknown if a node could not be probed', () => {
  const record = recordOf(STEADY);
  record.blind.push({ node: 'pg2', reason: 'too many clients', fromMs: 5000, toMs: 9000 });
  const unknown = { status: 'unknown', observed: 'pg2: too many clients' };
  const { checks } = resultOf(record, finalOf(record, 'pg1'), ['one-primary', 'same-leader']);
  expect(checks).toMatchObject([unknown, unknown]);
});

it('an ongoing outage never passes a downtime limit', () => {
  const record = recordOf([['pg1', 'primary', 0, 35]]);
  const limits = ['unavailable-at-most 1m', 'stall-at-most 1m', 'unavailable-at-most 1s'];
  const { checks, status } = resultOf(record, { unknown: 'no primary' }, limits);
  expect(checks.map((check) => check.status)).toEqual(['unknown', 'unknown', 'failed']);
  expect(status).toBe('failed');
});

it('a run that was interrupted or has no checks gets the status error', () => {
  expect(statusOf([{ line: 1, text: '', status: 'passed', observed: '' }], 'broke')).toBe('error');
  expect(statusOf([], null)).toBe('error');
});

/** pg1 leads first and pg2 last, and from second 25 on neither does. */
const LOST_TWICE: readonly Phase[] = [
  ...FAILOVER.slice(0, 3),
  ['pg2', 'primary', 20, 25],
  ['pg2', 'down', 25],
];

it.each<[string, readonly Phase[], number, boolean]>([
  ['new-leader', FAILOVER, 5, true],
  ['new-leader', FAILOVER, 25, false],
  ['new-leader', STEADY, 5, false],
  ['new-leader', FAILOVER, 15, true],
  ['new-leader', [...FAILOVER.slice(0, 3), ['pg1', 'primary', 20]], 15, false],
  ['new-leader', [...LOST_TWICE, ['pg2', 'primary', 30]], 27, false],
  ['new-leader', [...LOST_TWICE, ['pg1', 'primary', 30]], 27, true],
  ['no-leader', FAILOVER.slice(0, 3), 5, true],
  ['no-leader', FAILOVER, 5, false],
  ['no-leader', [...FAILOVER.slice(0, 3), ['pg2', 'unknown', 15]], 5, false],
  ['healthy', FAILOVER, 5, true],
  ['healthy', FAILOVER.slice(0, 4), 5, false],
  ['healthy', STEADY, 40, false],
])(
  'the step "until %s" completes only if the node roles show that state after the last action (case %#)',
  (name, phases, actionSeconds, isReached) => {
    const action = { fromMs: actionSeconds * 1000, toMs: actionSeconds * 1000 };
    expect(CONDITIONS[name]?.(recordOf(phases), action)).toBe(isReached);
  },
);

it("`until new-leader` is reached even if the new leader's first commit hangs", () => {
  const record = recordOf([...FAILOVER.slice(0, 3), ['pg2', 'primary', 20, 20]]);
  record.writes.push({ id: 999, node: 'pg2', startMs: 20_000, endMs: null, outcome: 'unknown' });
  const isReachedAt = (ms: number) =>
    CONDITIONS['new-leader']?.(record, { fromMs: 0, toMs: 0 }, ms);
  expect([20_100, 23_000].map(isReachedAt)).toEqual([false, true]);
});

it('an expectation with "for <client>" is evaluated against that client\'s writes', () => {
  const record = recordOf(STEADY);
  record.clients.reconnecting = recordOf(FAILOVER).writes;
  const statusFor = (client: string) =>
    resultOf(record, finalOf(record, 'pg1'), [`unavailable-at-most 5s${client}`]).status;
  const clients = ['', ' for reconnecting', ' for cancelling'];
  expect(clients.map(statusFor)).toEqual(['passed', 'failed', 'error']);
  const limits = ['stall-at-most 11s for reconnecting', 'no-lost-writes for reconnecting'];
  // The final state has the rows of the persistent connections, but not those of the clients.
  const { checks } = resultOf(record, finalOf(record, 'pg1'), limits);
  expect(checks.map(({ status }) => status)).toEqual(['passed', 'unknown']);
  expect(() => statusFor(' for haproxy')).toThrow('needs --haproxy');
  expect(() => statusFor(' for me')).toThrow('unknown client "me"');
});
