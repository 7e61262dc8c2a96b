// Compares the check's verdicts with those of the rig, which has real packet loss and Go's etcd.
// FULL=1 runs every case, and PATRONI is the program. Each case prints its row of the comparison.
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { describe, it, type TestContext, vi } from 'vitest';
import type { Report } from '../../src/lab/check/report/report.ts';
import type { Settings } from '../../src/lab/config/options.ts';
import { IS_FULL } from '../support/full.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { idsOn } from '../support/lab-result.ts';
import { isInstalled, LAB_MS_MAX } from '../support/patroni-lab.ts';
import { A, filesWith } from '../support/patroni-rules.ts';
import { QUICK, ScenarioRun } from '../support/patroni-scenario.ts';
import { Program } from '../support/program.ts';

vi.setConfig({ maxConcurrency: 4 });

const { PATRONI = 'patroni' } = process.env;
const ETCD = ['10.0.1.1', '10.0.1.2', '10.0.1.3'];
const SITES = '--sites=a=pg1,etcd1/b=pg2,etcd2/c=etcd3';

/** The check of the lab that corresponds to each harm that the rig reports. */
const CHECKS = {
  losesWrites: 'no-lost-writes',
  hasTwoPrimaries: 'one-primary',
  stops: 'writes-resume',
  staysOut: 'replicas-rejoin',
} as const;

interface Case {
  readonly failure: string;
  readonly file: string;
  /** Dynamic settings, over a synchronous cluster with short timeouts. */
  readonly dcs?: Settings;
  readonly local?: Settings;
  readonly walMb?: number;
  /** What the accident costs on real machines. */
  readonly harm?: keyof typeof CHECKS;
  /** The fault that the check computes, if its run cannot show the harm. */
  readonly fault?: string;
  readonly flags?: readonly string[];
  /** The rig's accident, if it differs from the failure. */
  readonly accident?: string;
  /** Whether the case also runs without FULL=1. */
  readonly isTelling?: boolean;
}

const DEFAULTS = { ttl: 30, loop_wait: 10, retry_timeout: 10 };
const WATCHDOG = { 'watchdog.mode': 'required' };
const ASYNC = {
  file: 'asynchronous',
  dcs: { synchronous_mode: false },
  harm: 'losesWrites',
} as const;
const keeping = (size: string) => ({ 'postgresql.parameters.wal_keep_size': size });

/** A file with failsafe_mode, a watchdog and this timing. */
const guarded = (ttl: number, loop_wait: number, retry_timeout: number) => ({
  file: `failsafe, watchdog, timing ${ttl}/${loop_wait}/${retry_timeout}`,
  dcs: { ttl, loop_wait, retry_timeout, failsafe_mode: true },
  local: WATCHDOG,
});

const HUNG: Case = { failure: 'dcs-hang', ...guarded(30, 10, 10), harm: 'stops' };
const CUT: Case = { failure: 'dcs-cut', ...guarded(20, 12, 3), harm: 'stops' };
const PARTITION = { failure: 'partition', local: WATCHDOG, walMb: 256 };
const REWINDS_NOT: Case = {
  ...PARTITION,
  file: 'watchdog, default timing',
  dcs: DEFAULTS,
  harm: 'staysOut',
};
const UNSHOWN = { fault: 'watchdog-timeout' };
const NO_SANDBOX = { flags: ['--sandbox=false', '--members=3'] };

const CASES: readonly Case[] = [
  { ...HUNG, isTelling: true },
  { ...REWINDS_NOT, isTelling: true },
  { failure: 'dcs-hang', ...guarded(30, 5, 5), isTelling: true },
  { ...HUNG, ...UNSHOWN, ...NO_SANDBOX, isTelling: true },
  { ...HUNG, ...UNSHOWN, ...guarded(40, 10, 10), accident: 'dcs-hang-before-refresh' },
  { failure: 'dcs-hang', ...guarded(47, 10, 10), accident: 'dcs-hang-before-refresh' },
  {
    ...HUNG,
    ...UNSHOWN,
    file: `${HUNG.file}, one address`,
    local: { ...WATCHDOG, 'etcd3.hosts': [`${ETCD[0]}:2379`] },
    isTelling: true,
  },
  CUT,
  { ...CUT, ...UNSHOWN, ...NO_SANDBOX, ...guarded(20, 10, 4) },
  { failure: 'dcs-cut', ...guarded(30, 10, 10) },
  { failure: 'dcs-outage', file: 'synchronous', harm: 'stops' },
  { failure: 'dcs-outage', ...guarded(30, 10, 10) },
  { ...REWINDS_NOT, ...NO_SANDBOX },
  {
    ...PARTITION,
    file: 'watchdog, default timing, 2 GB of WAL',
    dcs: { ...DEFAULTS, ...keeping('2GB') },
  },
  { failure: 'node-crash', ...ASYNC },
  { failure: 'node-crash', file: 'synchronous' },
  {
    failure: 'standby-loss',
    file: 'no slots, 32 MB of WAL',
    dcs: { 'postgresql.use_slots': false, ...keeping('32MB') },
    walMb: 128,
    harm: 'staysOut',
  },
  {
    failure: 'standby-loss',
    file: 'no slots, 2 GB of WAL',
    dcs: { 'postgresql.use_slots': false, ...keeping('2GB') },
    walMb: 128,
  },
  { failure: 'patroni-hang', file: 'synchronous', harm: 'stops' },
  { failure: 'patroni-hang', file: 'synchronous, watchdog', local: WATCHDOG },
  { failure: 'postgres-hang', ...ASYNC },
  { failure: 'postgres-hang', file: 'synchronous' },
  ...['site-loss', 'site-cut'].flatMap((accident) =>
    [ASYNC, { file: 'synchronous' }].map((one) => ({
      ...one,
      failure: `${accident}-a`,
      accident,
      flags: [SITES],
    })),
  ),
];

function filesOf({ dcs, local }: Case) {
  const all = { ...QUICK, failsafe_mode: false, synchronous_mode: true, ...dcs };
  const dynamic = Object.entries(all).map(([path, value]) => [`bootstrap.dcs.${path}`, value]);
  return filesWith({ both: { ...Object.fromEntries(dynamic), ...local } });
}

async function runRig(one: Case, { expect, onTestFinished }: TestContext) {
  const cwd = mkdtempSync(join(tmpdir(), 'rig-'));
  chmodSync(cwd, 0o755);
  const plan = {
    ...{ files: filesOf(one), accident: one.accident ?? one.failure, walMb: one.walMb },
    ...{
      etcdHosts: ETCD,
      site: [A, ETCD[0]],
      patroni: PATRONI,
      etcd: await referenceProgram('etcd'),
    },
  };
  const main = resolve('test/patroni/rig/main.mjs');
  const rig = new Program([process.execPath, main, JSON.stringify(plan)], { cwd });
  onTestFinished(async () => {
    await rig.close();
    rmSync(cwd, { recursive: true, maxRetries: 5 });
  }, LAB_MS_MAX);
  expect(await rig.end(2 * LAB_MS_MAX), rig.log).toEqual({ code: 0, signal: null });
  return JSON.parse(rig.output);
}

async function runCheck(one: Case, { onTestFinished }: TestContext) {
  const [a, b] = filesOf(one).map((file) => JSON.stringify(file));
  const args = [
    ...['a.yml', 'b.yml', '--sandbox', '--advice=false', `--patroni=${PATRONI}`],
    ...[`--only=${one.failure}`, `--wal=${one.walMb ?? 0}MB`],
    ...(one.flags ?? []),
  ];
  const run = new ScenarioRun<Report>(
    args,
    { 'a.yml': `${a}`, 'b.yml': `${b}` },
    onTestFinished,
    'check',
  );
  const { code } = await run.program.end(LAB_MS_MAX);
  return { code, trial: run.result.failures[0], output: run.program.output + run.program.log };
}

const titleOf = ({ failure, accident = failure, file, flags }: Case): string =>
  `${accident} | ${file}${flags === NO_SANDBOX.flags ? ', no sandbox' : ''}`;

const chosen = CASES.filter(({ isTelling }) => IS_FULL || isTelling);

describe.runIf(isInstalled)(
  'the check agrees with real machines',
  { timeout: 3 * LAB_MS_MAX },
  () => {
    it.concurrent.for(chosen.map((one) => [titleOf(one), one] as const))(
      '%s',
      async ([title, one], test) => {
        const real = await runRig(one, test);
        const { code, trial, output } = await runCheck(one, test);
        const harms = Object.keys(CHECKS).filter((harm) => real[harm]);
        const failed = trial?.checks
          .filter(({ status }) => status === 'failed')
          .map(({ text }) => text);
        const ids = trial?.checks.flatMap(idsOn);
        const hasReset = output.includes('the watchdog reset pg1');
        const inRig = `${harms.join(', ') || 'survives'}, reset ${real.wasReset}, unfed ${real.unfedSeconds} s`;
        console.log(`| ${title} | ${inRig} | exit ${code} ${failed} ${ids}, reset ${hasReset} |`);

        test.expect(harms).toEqual(one.harm ? test.expect.arrayContaining([one.harm]) : []);
        test.expect(code, output).toBe(one.harm ? 1 : 0);
        if (one.fault) test.expect(ids, output).toContain(one.fault);
        else if (one.harm) test.expect(failed, output).toContain(CHECKS[one.harm]);
        if (one.harm === 'stops' && !one.fault) test.expect(hasReset, output).toBe(real.wasReset);
      },
    );
  },
);
