// The check judges the settings that Patroni 5 added, on the Patroni that PATRONI names. Needs a
// quiet machine.

import { execFileSync } from 'node:child_process';
import { describe, expect, it, type TestContext, vi } from 'vitest';
import { isOlder } from '../../src/base/patroni-version.ts';
import type { Report } from '../../src/lab/check/report/report.ts';
import type { Settings } from '../../src/lab/config/options.ts';
import { isInstalled, LAB_MS_MAX } from '../support/patroni-lab.ts';
import { PATRONI } from '../support/patroni-node.ts';
import { isUnknownSetting, schemaOf, soundFile, withValues } from '../support/patroni-rules.ts';
import { ScenarioRun } from '../support/patroni-scenario.ts';

vi.setConfig({ maxConcurrency: 3 });

const DCS = 'bootstrap.dcs';
const SOUND = {
  [DCS]: { loop_wait: 2, retry_timeout: 5, synchronous_mode: true },
  [`${DCS}.postgresql.parameters.wal_keep_size`]: '2GB',
  'bootstrap.initdb': ['no-sync'],
};
const LOCAL = ['local all all trust', 'host all,replication all 127.0.0.1/32 trust'];
const RULES = [...LOCAL, 'host all,replication all 10.0.0.0/24 md5'];
const SITES = '--sites=a=db1,db2,etcd1/b=db3,etcd2/c=etcd3';

/** Checks a file for each entry of `sites`. */
async function check(
  test: TestContext,
  values: Settings,
  flags: string[],
  sites: (string | null)[] = [null, null],
) {
  const version = /\d[\w.]*/.exec(String(execFileSync(PATRONI, ['--version'])))?.[0] ?? '';
  expect(isOlder(version, '5'), 'PATRONI must name Patroni 5 or later').toBe(false);
  const files = sites.map((site, i) => {
    const file = withValues(soundFile(`db${i + 1}`, `10.0.0.${i + 1}`), { ...SOUND, site });
    return [`db${i + 1}.yml`, JSON.stringify(withValues(file, values))] as const;
  });
  const all = [`--patroni=${PATRONI}`, '--sandbox', '--advice=false', ...flags];
  const args = [...files.map(([name]) => name), ...all];
  const run = new ScenarioRun<Report>(
    args,
    Object.fromEntries(files),
    test.onTestFinished,
    'check',
  );
  const { code } = await run.program.end(2 * LAB_MS_MAX);
  return { code, output: run.program.output + run.program.log, result: run.result };
}

describe.runIf(isInstalled)('with Patroni 5', { timeout: 2 * LAB_MS_MAX }, () => {
  it('the check knows every setting of its schema', () => {
    expect(schemaOf(PATRONI).filter(isUnknownSetting)).toEqual([]);
  });

  const off = { fsync: 'off' };
  it.concurrent.for<[string, Settings, string[], number, RegExp]>([
    [
      'commits that wait for no standby on the primary',
      { 'postgresql.parameters_primary.synchronous_commit': 'local' },
      ['--only=node-crash', '--sandbox=false'],
      1,
      /acknowledged rows were lost/,
    ],
    [
      'fsync off in both roles',
      { postgresql: { parameters_primary: off, parameters_replica: off } },
      ['--only=node-crash'],
      1,
      /it fails for power-cut/,
    ],
    [
      'pg_hba_primary alone',
      { [`${DCS}.postgresql.pg_hba`]: null, 'postgresql.pg_hba_primary': RULES },
      ['--only=switchover'],
      0,
      /it survived 1 of 1/,
    ],
    [
      'an archive_command of the primary',
      {
        postgresql: {
          parameters: { archive_mode: 'on' },
          parameters_primary: { archive_command: '/bin/false' },
        },
      },
      ['--only=switchover'],
      2,
      /on conditions;.*; not tested: archive_command$/m,
    ],
    [
      'a leader race that waits longer than a failover takes',
      { [`${DCS}.primary_race_backoff`]: 70, [`${DCS}.synchronous_mode`]: false },
      ['--only=patroni-hang'],
      1,
      /^FAIL +patroni-hang .* (until repaired|for [\d.]+ s) !/m,
    ],
  ])('%s gets its verdict', async ([, values, flags, code, text], test) => {
    const outcome = await check(test, values, flags);
    test.expect(outcome.output).toMatch(text);
    test.expect(outcome.code, outcome.output).toBe(code);
  });

  it.concurrent('the advice for the loss of a site is prefer_remote', async (test) => {
    const flags = [SITES, '--only=site-loss-a', '--advice=true'];
    const { code, output, result } = await check(test, {}, flags, [null, null, null]);
    test
      .expect(output)
      .toMatch(/\+ +synchronous_cross_site: prefer_remote\n.*\+ site: b +# on pg3/s);
    test.expect(result.advice, output).toMatchObject([{ recommendedFor: ['site-loss-a'] }]);
    test.expect(code).toBe(1);
  });

  it('remote_only survives the loss of the site that has two nodes', async (test) => {
    const values = { [`${DCS}.synchronous_cross_site`]: 'remote_only' };
    const { code, output } = await check(test, values, [SITES, '--only=site-loss-a'], [...'aab']);
    expect(code, output).toBe(0);
  });

  it('sound files with sites and role sections survive every failure', async (test) => {
    const values = {
      [DCS]: { ttl: 30, synchronous_cross_site: 'prefer_remote' },
      [`${DCS}.postgresql.parameters_primary`]: { synchronous_commit: 'remote_apply' },
      'postgresql.parameters_replica': { hot_standby_feedback: 'on' },
      'postgresql.pg_hba_primary': RULES,
      'postgresql.pg_hba_replica': [...RULES, 'host all report all md5'],
      'postgresql.rewind': ['progress'],
      'watchdog.mode': 'required',
    };
    const { code, output } = await check(test, values, [SITES], [...'aab']);
    expect(output).toContain('it survived 16 of 16 scenarios');
    expect(code, output).toBe(0);
  });

  it("a scenario's sites reach Patroni, and it can set the new settings", async (test) => {
    const scenario = {
      lab: {
        members: 3,
        sync: true,
        sites: { a: ['pg1', 'pg2', 'etcd1'], b: ['pg3', 'etcd2'], c: ['etcd3'] },
      },
      steps: [
        'set synchronous_cross_site=remote_only',
        'set postgresql.parameters_primary.work_mem=7MB',
        'site-loss a',
        'until new-leader',
      ],
      expect: ['no-lost-writes', 'new-leader'],
    };
    const files = { 'sites.yml': JSON.stringify(scenario) };
    const run = new ScenarioRun(['sites.yml', `--patroni=${PATRONI}`], files, test.onTestFinished);
    await run.expectExit(0);
    expect(run.result.verdict?.primary).toBe('pg3');
  });
});
