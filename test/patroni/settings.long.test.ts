// A scenario can fail on the setting that it is about, and says what its verdict depends on.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { describe, expect, it, type TestContext } from 'vitest';
import { isOlder } from '../../src/base/patroni-version.ts';
import { isInstalled, LAB_MS_MAX, temporaryFiles } from '../support/patroni-lab.ts';
import { patroniFile, ScenarioRun } from '../support/patroni-scenario.ts';

/** `scenario` is the name of a shipped one, or the content of a file. */
function start({ onTestFinished }: TestContext, scenario: string | object, config = patroniFile()) {
  const name = typeof scenario === 'string' ? scenario : 's.yml';
  const files = { 's.yml': JSON.stringify(scenario), 'patroni.yml': config };
  const flags = ['--nodes', '2', '--members', '1', '--config', 'patroni.yml'];
  return new ScenarioRun([name, ...flags], files, onTestFinished);
}

const withParameters = (parameters: object) => ({ postgresql: { parameters } });
const statusesOf = (run: ScenarioRun): string[] => run.result.checks.map(({ status }) => status);
const SYNC = { synchronous_mode: true };

describe.runIf(isInstalled).concurrent('a scenario', { timeout: LAB_MS_MAX }, () => {
  it('reports lost writes after a node crash if synchronous_commit is local', async (test) => {
    const local = withParameters({ synchronous_commit: 'local', fsync: 'off' });
    const run = start(test, 'node-crash', patroniFile(SYNC, local));
    await run.expectExit(1);
    expect(run.program.output).toMatch(/^FAIL +no-lost-writes.*\n.*is local.*\n.*fsync is off/m);
  });

  it('in synchronous mode loses only writes whose commit the client cancelled', async (test) => {
    const run = start(test, 'cancelled-commit', patroniFile(SYNC));
    await run.expectExit(1);
    expect(statusesOf(run)).toEqual(['passed', 'passed', 'failed']);
  });

  it('reports downtime only for reconnecting clients if the postmaster is frozen', async (test) => {
    const limit = 'unavailable-at-most 8s';
    const run = start(test, { steps: ['wait 18s'], expect: [limit, `${limit} for reconnecting`] });
    await run.untilPrinted(/wait 18s/);
    const file = join(run.tmp, ...temporaryFiles(run.tmp), 'lab/pg1/data/postmaster.pid');
    const postmaster = Number.parseInt(readFileSync(file, 'utf8'), 10);
    process.kill(postmaster, 'SIGSTOP');
    await setTimeout(12_000);
    process.kill(postmaster, 'SIGCONT');
    await run.expectExit(1);
    expect(statusesOf(run)).toEqual(['passed', 'failed']);
    expect(run.result.checks[0]?.notes?.join()).toContain('new connections could not write');
  });

  it.for([
    ['partition pg2', 1],
    ['partition pg2 for 1s', 0],
  ] as const)(
    'that expects a delayed standby to rejoin after the step "%s" exits with %i',
    async ([step, code], test) => {
      const postgresql = { recovery_conf: { recovery_min_apply_delay: '1h' } };
      const lab = { 'node-config': { pg2: { tags: { nofailover: true }, postgresql } } };
      const steps = [step, 'wait 1s'];
      await start(test, { lab, steps, settle: '10s', expect: ['replicas-rejoin'] }).expectExit(
        code,
      );
    },
  );

  it('reports that tags.failover_priority is ignored only if Patroni is older than 3.2', async (test) => {
    const lab = { 'node-config': { pg2: { tags: { failover_priority: 0 } } } };
    const run = start(test, { lab, steps: ['wait 1s'], expect: ['same-leader'] });
    await run.expectExit(0);
    const isOld = isOlder(run.result.lab?.versions.patroni ?? '', '3.2.0');
    for (const text of [run.program.output, run.file('json'), run.file('xml'), run.file('html')]) {
      expect(text.includes('tags.failover_priority was ignored')).toBe(isOld);
    }
  });

  it('that partitions the primary passes with synchronous_mode_strict', async (test) => {
    const config = patroniFile({ ...SYNC, synchronous_mode_strict: true });
    await start(test, 'partition-sync', config).expectExit(0);
  });

  it('omits and reports a configured library and locale that are not installed', async (test) => {
    const local = withParameters({ shared_preload_libraries: 'absent', lc_time: 'xx_XX.UTF-8' });
    const run = start(
      test,
      { steps: ['wait 1s'], expect: ['one-primary'] },
      patroniFile({}, local),
    );
    await run.expectExit(0);
    expect(run.program.output).toMatch(/^Left out .*lacks absent.*\nLeft out .*xx_XX/m);
  });

  it("gives PostgreSQL's reason for a failed start, and keeps the log", async (test) => {
    const run = start(test, 'switchover', patroniFile({}, withParameters({ timezone: 'Mars' })));
    await run.expectExit(2);
    expect(run.program.log).toMatch(/PostgreSQL says: invalid value .*Mars/);
    expect(run.program.log).not.toContain('Traceback');
    expect(readFileSync(/^See (.*)/m.exec(run.program.log)?.[1] ?? '', 'utf8')).toContain('Mars');
  });

  it.for([
    [1_048_576, 0],
    [1_000_000_000, 1],
  ] as const)(
    'with a lagging replica and maximum_lag_on_failover %i exits with %i',
    async ([bytes, code], test) => {
      const run = start(test, 'lagging-replica', patroniFile({ maximum_lag_on_failover: bytes }));
      await run.expectExit(code);
      expect(statusesOf(run)).toEqual(Array(2).fill(code === 0 ? 'passed' : 'failed'));
    },
  );

  it('that kills Patroni has no split brain if a watchdog resets the node, which then rejoins', async (test) => {
    const expected = ['one-primary', 'new-leader', 'replicas-rejoin'];
    const scenario = { steps: ['kill-patroni', 'until new-leader'], expect: expected };
    const run = start(test, scenario, patroniFile({}, { watchdog: { mode: 'required' } }));
    await run.expectExit(0);
    expect(run.program.output).toContain('the watchdog has reset pg1');
  });

  it('lets a node that its watchdog resets during an etcd outage rejoin without Patroni exiting', async (test) => {
    const steps = ['kill-patroni', 'dcs-outage', 'wait 45s', 'heal'];
    const scenario = { steps, expect: ['replicas-rejoin'] };
    const run = start(test, scenario, patroniFile({}, { watchdog: { mode: 'required' } }));
    await run.expectExit(0);
    expect(run.program.output).toContain('the watchdog has reset pg1');
    expect(run.program.output).not.toContain('exited unexpectedly');
  });

  it.for(['site-latency 3s', 'delay-wal 3s', 'hold-wal'])(
    'reports stalled synchronous commits but no lost writes under the fault "%s"',
    async (fault, test) => {
      const lab = { sites: { east: ['pg1', 'etcd1'], west: ['pg2'] } };
      const expected = ['stall-at-most 2900ms', 'no-lost-writes'];
      const scenario = { lab, steps: [`${fault} for 5s`], expect: expected };
      const run = start(test, scenario, patroniFile(SYNC));
      await run.expectExit(1);
      expect(statusesOf(run)).toEqual(['failed', 'passed']);
    },
  );
});
