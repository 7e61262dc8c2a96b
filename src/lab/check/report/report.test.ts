import { expect, it } from 'vitest';
import {
  DEMANDS,
  FAILOVER,
  idsOn,
  recordOf,
  SETTINGS,
  STEADY,
  trialOf,
} from '../../../../test/support/lab-result.ts';
import { junitOf, labelOf } from '../../scenario/result.ts';
import { onlyIf, warning } from '../classes.ts';
import type { Trial } from '../trials/trial.ts';
import { pageOf } from './page.ts';
import { findingsOf, type Report, termsOf, textOf } from './report.ts';

const reportOf = (failures: Trial[], more: Partial<Report> = {}): Report => ({
  ...trialOf('switchover', STEADY),
  ...{ readings: [], nodes: {}, advice: [], notTested: [], failures, ...more },
});

const DEVICE = onlyIf('watchdog', { switchover: ['writes-resume'] }, 'every node has a device');

function reportWith(failsConditional: boolean, accepted: string[] = []): Report {
  const demands = { ...DEMANDS, readings: [DEVICE], failsConditional, accepted };
  const failures = [
    trialOf('switchover', STEADY, { demands }),
    trialOf('standby-and-dcs', FAILOVER, { demands, resumes: false }),
  ];
  const readings = accepted.length > 0 ? [] : [DEVICE];
  return reportOf(failures, { readings, failsConditional, accepted });
}

it('a row that fails only for its condition has a finding, which names --accept', () => {
  const report = reportWith(true);
  expect(findingsOf(report)).toEqual([
    expect.stringMatching(/^standby-and-dcs: /),
    'CONDITIONAL The result holds only if every node has a device. [watchdog]',
    expect.stringMatching(/ --accept watchdog$/),
  ]);
  expect(pageOf(report)).toMatch(/id="findings".*holds only if every.*--accept watchdog/s);
});

it('a condition that fails nothing has no finding', () => {
  for (const report of [reportWith(false), reportWith(true, ['watchdog'])]) {
    expect(findingsOf(report)).toEqual([expect.stringMatching(/^standby-and-dcs: /)]);
  }
});

it('the report names --accept for a warning or a condition that fails the check but no row', () => {
  const warnings = [warning('logged-error', 'It logs an error.')];
  const more = { failsConditional: true, readings: [DEVICE], warnings };
  expect(findingsOf(reportOf([trialOf('dcs-cut', STEADY)], more))).toEqual([
    'CONDITIONAL The result holds only if every node has a device. [watchdog]',
    'FAIL It logs an error. [logged-error]',
    expect.stringMatching(/--accept watchdog,logged-error$/),
  ]);
  expect(textOf(reportOf([], more))).toContain('--accept watchdog,logged-error');
});

it('the terms of a change say what happens if its precondition is not met', () => {
  const part = { change: '', price: '', precondition: '', verify: '', otherwise: 'It stops.' };
  expect(termsOf(part)).toContainEqual(['If the precondition is not met', 'It stops.']);
});

function withReset(phases = FAILOVER) {
  const record = recordOf(phases);
  const span = { text: '', targets: ['pg1', 'etcd1'], fromMs: 10_000, toMs: 30_000 };
  record.faults.push({ ...span, action: 'watchdog' });
  return record;
}

it('every form of the report names a watchdog reset, also in a row that passes', () => {
  const trial = trialOf('patroni-hang', FAILOVER, { record: withReset() });
  expect(labelOf(trial)).toBe('PASS');
  for (const text of [textOf(reportOf([trial])), pageOf(reportOf([trial])), junitOf(trial)]) {
    expect(text).toContain('in patroni-hang, the watchdog reset pg1');
  }
  expect(textOf(reportOf([trialOf('patroni-hang', FAILOVER)]))).not.toContain('reset');
});

it('the finding of a failed row begins with its watchdog reset', () => {
  const trial = trialOf('dcs-hang', FAILOVER, { record: withReset(), resumes: false });
  expect(findingsOf(reportOf([trial]))).toEqual([
    expect.stringMatching(/The watchdog reset pg1\. There were no writes/),
  ]);
});

it.each([
  ['partition', true, 256, '128', ['watchdog-race']],
  ['partition', true, 256, '256', ['watchdog-race']],
  ['partition', true, 256, '512', []],
  ['partition', true, 0, '0', []],
  ['partition', false, 256, '128', []],
  ['standby-loss', true, 256, '128', []],
])(
  'the rejoin in %s (reset: %s), after %i MB of WAL with wal_keep_size %s, has the faults %j',
  (name, isReset, mb, size, ids) => {
    const { checks } = trialOf(name, FAILOVER, {
      ...(isReset && { record: withReset() }),
      demands: { ...DEMANDS, walBytes: mb * 2 ** 20 },
      settings: { ...SETTINGS, wal_keep_size: size },
    });
    expect(idsOn(checks[3])).toEqual(ids);
  },
);

it("the terminal lists what was not tested of the user's files, and the page lists the rest", () => {
  const changes = [
    { path: 'log', kind: 'left out', reason: 'the lab keeps the log' },
    { path: '/etc/hosts', kind: 'added', reason: 'of the sandbox' },
  ] as const;
  const trial = trialOf('switchover', STEADY, { changes });
  const lists = { notTested: ['Your other nodes.', 'Full disks.'], limits: ['Full disks.'] };
  const report = reportOf([trial], { ...lists, lab: trial.lab });
  const wanted = /Your other nodes|Full disks|keeps the log|\/etc\/hosts/g;
  expect(textOf(report).match(wanted)).toEqual(['Your other nodes', 'keeps the log']);
  expect(pageOf(report).match(wanted)).toHaveLength(4);
});
