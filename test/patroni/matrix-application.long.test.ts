// `lab patroni check` passes only what an application would survive. PATRONI is the program, which
// must be of version 4: an older one fails a hang for another reason.
import { execFile, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, it } from 'vitest';
import type { Report } from '../../src/lab/check/report/report.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { isInstalled, LAB_MS_MAX } from '../support/patroni-lab.ts';
import { filesWith, WITH_SLOT } from '../support/patroni-rules.ts';
import { patroniFile, QUICK, ScenarioRun, startCheck } from '../support/patroni-scenario.ts';

const { PATRONI = 'patroni' } = process.env;
const isCurrent = isInstalled && / [4-9]\./.test(String(spawnSync(PATRONI, ['--version']).stdout));
const SYNC = { synchronous_mode: true };
const only = (failures: string): string[] => ['--only', failures, '--patroni', PATRONI];
const statusesOf = ({ failures }: Report) =>
  failures.map(({ checks }) => Object.fromEntries(checks.map((one) => [one.text, one.status])));

describe.runIf(isCurrent).concurrent('the check', { timeout: LAB_MS_MAX }, () => {
  it('measures the same write stall with its own libpq client as an independent psql does', async ({
    expect,
    onTestFinished,
  }) => {
    const config = {
      bootstrap: { dcs: { ...QUICK, ...SYNC, postgresql: { use_pg_rewind: true } } },
    };
    const scenario = {
      lab: { members: 1, config },
      steps: [
        'patroni-hang leader',
        'until new-leader',
        'wait 20s',
        'heal',
        'until healthy',
        'wait 10s',
      ],
      expect: ['stall-at-most 15s', 'stall-at-most 15s for libpq'],
    };
    const args = ['hang.yml', '--dir', 'lab', '--patroni', PATRONI];
    const run = new ScenarioRun(args, { 'hang.yml': JSON.stringify(scenario) }, onTestFinished);
    const env = { ...process.env, PGSERVICEFILE: join(run.dir, 'lab/pg_service.conf') };
    const psql = (text: string) =>
      new Promise<string | null>((resolve) => {
        // SIGKILL, because psql would cancel the commit after any other signal.
        const options = { env, timeout: 5000, killSignal: 'SIGKILL' } as const;
        execFile('psql', ['-XAt', 'service=lab', '-c', text], options, (error, output) =>
          resolve(error ? null : output.trim()),
        );
      });
    await run.untilPrinted(/step +wait 20s/);
    expect(await psql('show transaction_read_only')).toBe('off');
    expect(await psql('create table during ()')).toBe(null);
    await run.untilPrinted(/step +wait 10s/);
    expect(await psql('create table later ()')).toBe('CREATE TABLE');
    await run.expectExit(1);
    const { checks, record, steps } = run.result;
    expect(checks.map(({ status }) => status)).toEqual(['passed', 'failed']);
    const [, , fromMs = 0, toMs = 0] = steps.map(({ atMs }) => atMs);
    const writes = record?.clients.libpq ?? [];
    const during = writes.filter(({ startMs, endMs }) => startMs > fromMs && Number(endMs) < toMs);
    expect(new Set(during.map(({ node, outcome }) => `${node} ${outcome}`))).toEqual(
      new Set(['pg1 unknown']),
    );
    expect(writes.findLast(({ endMs }) => endMs !== null)?.outcome).toBe('acknowledged');
  });

  it('reports the outage after etcd is wiped and restarted with the same cluster token', async ({
    expect,
    onTestFinished,
  }) => {
    const scenario = {
      lab: { nodes: 2, config: { bootstrap: { dcs: QUICK } } },
      steps: ['wipe-dcs same-token', 'wait 1s'],
      settle: '15s',
      expect: ['unavailable-at-most 15s'],
    };
    const files = { 'wipe.yml': JSON.stringify(scenario) };
    const run = new ScenarioRun(['wipe.yml', '--patroni', PATRONI], files, onTestFinished);
    await run.expectExit(1);
    expect(run.program.output).toMatch(/with the same cluster token.*demot/s);
    expect(run.file('pg1.log')).toContain('Old known term');
  });

  it('reports failures for a hung Patroni and for a node that lacks the WAL to rejoin', async ({
    expect,
    onTestFinished,
  }) => {
    const run = startCheck(patroniFile(SYNC), only('patroni-hang,partition'), onTestFinished);
    await run.expectExit(1);
    const { output } = run.program;
    expect(statusesOf(run.result), output).toMatchObject([
      { 'writes-resume': 'failed', 'replicas-rejoin': 'passed' },
      { 'writes-resume': 'passed', 'replicas-rejoin': 'failed' },
    ]);
    expect(output).toMatch(/stayed read-write.*did not rejoin.*what it needed had been removed/s);
    const [advice] = run.result.advice;
    expect(advice, output).toMatchObject({
      recommendedFor: ['patroni-hang', 'partition'],
      command: 'patronictl edit-config --set postgresql.parameters.wal_keep_size=2048MB',
      reruns: [{ isConditional: true }, { isConditional: true }],
    });
    const changed = readFileSync(advice?.file ?? '', 'utf8');
    expect(changed).toMatch(/mode: required.*wal_keep_size: 2048MB/s);
  });

  it('reports a standby that cannot rejoin once its slot has expired', async ({
    expect,
    onTestFinished,
  }) => {
    const file = patroniFile();
    const run = startCheck(file, [...only('standby-loss'), '--nodes', '2'], onTestFinished);
    await run.expectExit(1);
    expect(run.program.output).toMatch(/pg2 did not rejoin.*has already been removed/);
    expect(run.result.advice, run.program.output).toMatchObject([
      { recommendedFor: ['standby-loss'], parts: [{ change: 'wal_keep_size: 2048MB' }] },
    ]);
  });

  it('passes a standby whose permanent slot keeps its WAL', async ({ onTestFinished }) => {
    const file = patroniFile({ slots: { pg1: { type: 'physical' }, pg2: { type: 'physical' } } });
    await startCheck(file, [...only('standby-loss'), '--nodes', '2'], onTestFinished).expectExit(0);
  });

  it("finds that a logical slot misses no change in a failover, with per-node configurations and Go's etcd", async ({
    expect,
    onTestFinished,
  }) => {
    const both = { ...WITH_SLOT, 'bootstrap.dcs.synchronous_mode': true };
    const [a, b] = filesWith({ both }).map((file) => JSON.stringify(file));
    const flags = [...only('node-crash'), '--etcd', await referenceProgram('etcd')];
    const files = { 'a.yml': a ?? '', 'b.yml': b ?? '' };
    const args = ['a.yml', 'b.yml', ...flags, '--fail-conditional', '--max-downtime', '1m'];
    const run = new ScenarioRun<Report>(args, files, onTestFinished, 'check');
    await run.expectExit(0);
    expect(statusesOf(run.result)).toMatchObject([
      { 'no-missed-changes': 'passed', 'max-downtime': 'passed' },
    ]);
    expect(run.program.output).toMatch(
      /, etcd 3\.7.*\npg1 is db-a, pg2 is db-b.*^PASS a.yml, b.yml/ms,
    );
  });

  it('does not fail a node because etcd is slow to restart', async ({ expect, onTestFinished }) => {
    const dir = mkdtempSync(join(tmpdir(), 'slow-etcd-'));
    onTestFinished(() => rmSync(dir, { recursive: true }));
    const script = `#!/bin/sh\n[ "$1" = --version ] || sleep 10\nexec '${await referenceProgram('etcd')}' "$@"\n`;
    writeFileSync(join(dir, 'etcd'), script, { mode: 0o755 });
    const flags = [...only('standby-and-dcs'), '--nodes', '2', '--etcd', join(dir, 'etcd')];
    const run = startCheck(patroniFile(), [...flags, '--advice=false'], onTestFinished);
    await run.expectExit(0);
    expect(statusesOf(run.result)).toMatchObject([{ 'replicas-rejoin': 'passed' }]);
  });

  it('reports a slot that Patroni cannot create, and recommends wal_level: logical', async ({
    expect,
    onTestFinished,
  }) => {
    const file = patroniFile({ slots: { feed: { database: 'shop', plugin: 'pgoutput' } } });
    const run = startCheck(file, [...only('switchover'), '--nodes', '2'], onTestFinished);
    await run.expectExit(1);
    expect(run.result.failures[0]?.checks.at(-1)).toMatchObject({
      labStatus: 'failed',
      labObserved: 'pg1 has no usable slot feed',
    });
    expect(run.result.advice, run.program.output).toMatchObject([
      { recommendedFor: ['switchover'], diff: expect.stringContaining('wal_level: logical') },
    ]);
  });

  it('recommends a third node for two nodes in strict synchronous mode', async ({
    expect,
    onTestFinished,
  }) => {
    const file = patroniFile({ ...SYNC, synchronous_mode_strict: true });
    const run = startCheck(file, [...only('node-crash'), '--nodes', '2'], onTestFinished);
    await run.expectExit(1);
    expect(run.result.advice, run.program.output).toMatchObject([
      { recommendedFor: ['node-crash'], diff: '- --nodes 2\n+ --nodes 3' },
    ]);
  });
});
