// What surrounds the members of another program: their start, their end, and the tests that cannot
// run on them.
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import type * as api from '../../src/index.ts';
import { EmbeddedOnlyError, startCluster, startEtcd } from '../../src/index.ts';
import { ETCD_3_7, script } from '../support/etcd-programs.ts';
import { gatewayPut } from '../support/post.ts';
import { RUNNERS, runnerProject } from '../support/runners.ts';
import { spyOnWarnings } from '../support/warnings.ts';

const SOON = { timeout: 20_000 };
const program = ETCD_3_7;
const newFolder = (): string => mkdtempSync(join(tmpdir(), 'other-etcd-'));

/** The processes whose command line names `folder`. */
function processesIn(folder: string): string[] {
  return readdirSync('/proc').filter((pid) => {
    try {
      return /^\d+$/.test(pid) && readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(folder);
    } catch {
      return false;
    }
  });
}

describe('the start', () => {
  const asEtcd = (version: string, otherwise: string): string =>
    script(
      `etcd-${version}`,
      `[ "$1" != --version ] || exec echo etcd Version: ${version}\n${otherwise}`,
    );

  it.each([
    ['is missing', () => '/nowhere/etcd', /cannot run \/nowhere\/etcd as etcd: there is no such/],
    ['is not on the PATH', () => 'no-such-etcd', /there is no such program/],
    ['is a directory', tmpdir, /cannot run .* as etcd: .*EACCES/],
    ['is no etcd', () => script('other', 'echo I am other'), /not an etcd server.*\nI am other/],
    ['is too old', () => asEtcd('3.3.27', ''), /is etcd 3.3.27, and the kit runs only 3.4 to 3.7/],
    [
      'exits',
      () => asEtcd('3.5.0', 'echo first; printf "no licence" >&2; exit 1'),
      /m\d \(.*\) has exited. The end of its log:\nfirst\nno licence$/,
    ],
  ])('fails if the program %s, and leaves nothing behind', async (_, find, error) => {
    const given = find();
    const folder = newFolder();
    onTestFinished(() => void vi.unstubAllEnvs());
    vi.stubEnv('TMPDIR', folder);
    await expect(startCluster(3, { program: given })).rejects.toThrow(error);
    expect(readdirSync(folder)).toEqual([]);
  });

  it('waits for the cluster version, however short the election timeout is', async () => {
    // The third member starts once the others have chosen a first version without it.
    const late = script(
      'late',
      `case "$*" in *--name=m3*) until grep -qs 'initial cluster version' ./*.log; do sleep 0.1; done;; esac
exec '${program}' "$@"`,
    );
    await using _ = await startCluster(3, {
      program: late,
      electionTimeout: 100,
      heartbeatInterval: 10,
    });
  });

  it("shows the cause if Go's etcd cannot open a directory, which stays whole", async () => {
    const dataDir = newFolder();
    await (await startEtcd({ dataDir, seed: { a: '1' } })).close();
    await expect(startEtcd({ dataDir, program })).rejects.toThrow(/has exited.*database/s);
    await using etcd = await startEtcd({ dataDir });
    expect(await etcd.dump()).toEqual({ a: '1' });
  });

  it("takes the variable unless the option is set, and ignores etcd's own variables", async () => {
    onTestFinished(() => void vi.unstubAllEnvs());
    vi.stubEnv('ETCD_NODE_PROGRAM', program);
    vi.stubEnv('ETCD_NAME', 'shadowed');
    const built: typeof api = createRequire(import.meta.url)('../../dist/index.js');
    await using chosen = await startEtcd();
    await using embedded = await startEtcd({ program: '' });
    await using inThread = await built.startEtcdInThread();
    expect([chosen, embedded, inThread].map((each) => each.program)).toEqual([
      program,
      null,
      program,
    ]);
    await inThread.client.put('a', '1');
    await expect(inThread.fail()).rejects.toThrow(built.EmbeddedOnlyError);
  });

  it('fails a restart if the program exits before it is ready', async () => {
    const marker = join(newFolder(), 'broken');
    const listening = JSON.stringify({ level: 'info', msg: 'now serving peer/client/metrics' });
    const fragile = `[ -e ${marker} ] || exec ${program} "$@"; echo '${listening}'; echo no disk`;
    await using cluster = await startCluster(3, { program: script('fragile', fragile) });
    await cluster.client.put('a', '1');
    writeFileSync(marker, '');
    await expect(cluster.restart('m1')).rejects.toThrow(/m1 .* has exited.*no disk/s);
    expect(cluster.clientUrls).toHaveLength(2);
  });

  it('reports a member that exits later', async () => {
    const dataDir = newFolder();
    const onFatal = vi.fn();
    await using _ = await startEtcd({ program, dataDir, onFatal });
    process.kill(Number(processesIn(dataDir)[0]), 'SIGKILL');
    await expect.poll(() => String(onFatal.mock.calls), SOON).toMatch(/has exited.*elected/s);
  });
});

it('a pause and a crash reach an etcd that a script has started', async () => {
  const dataDir = newFolder();
  await using etcd = await startEtcd({
    program: script('parent', `${program} "$@"; exit`),
    dataDir,
  });
  await etcd.client.put('a', '1');
  const pause = etcd.pause();
  const local = { serializable: true, timeoutMs: 200 };
  await expect.poll(() => etcd.client.get('a', local).catch(() => 'frozen'), SOON).toBe('frozen');
  pause.clear();
  await etcd.crash();
  await expect.poll(() => processesIn(dataDir), SOON).toEqual([]);
});

describe('what needs the embedded server', () => {
  it('throws', async () => {
    await using cluster = await startCluster(2, { program });
    const [member, link] = [await cluster.leader(), await cluster.link()];
    await link.client.put('a', '', { lease: await link.client.lease(61) });
    const calls = [cluster, member, link].flatMap((each) => [
      () => each.fail(),
      () => each.hold(),
      () => each.calls(),
      () => each.waitForCall(),
      () => each.expireLeases({ key: 'a', notifyHolder: true }),
    ]);
    const state = [cluster, member].flatMap((each) => [
      () => each.advance('1s'),
      () => each.checkpoint(),
      () => each.rewind('a'),
    ]);
    const others = [
      () => cluster.disturb('m1', 'm2', { loss: 1 }),
      () => cluster.disturbDisk('m1', { delay: 1 }),
      () => member.fork(),
      () => member.changeMembers([]),
      () => member.metricsRegistry(),
      () => link.expireLeases({ key: 'a' }),
    ];
    for (const call of [...calls, ...state, ...others]) {
      await expect(async () => call(), String(call)).rejects.toThrow(EmbeddedOnlyError);
    }
    expect(await cluster.dump()).toEqual({ a: '' });
  });

  it.each<api.EtcdOptions>([
    { time: 'manual' },
    { behaveAs: 'etcd-node' },
    { extUi: true },
    { logOutputs: ['stdout'] },
    { peerAutoTls: true },
  ])('includes the option %j', (options) =>
    expect(startCluster(2, { program, ...options })).rejects.toThrow(EmbeddedOnlyError),
  );

  it('does not include the call log, which has the faults and says what it lacks', async () => {
    await using etcd = await startEtcd({ program });
    const link = await etcd.link({ name: 'a' });
    link.cut().optional();
    for (const each of [etcd, link]) {
      expect(each.callLog().text).toMatch(/^\(calls are not recorded.*-- a\.cut\(\)/s);
    }
  });

  const SUITE = `import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { simulate } from 'etcd-node';
import { clusterTest, test, useEtcd } from 'etcd-node/node-test';
const counts = async ({ etcd, client }) => {
  await client.put('a', '1');
  assert.equal(etcd.calls({ method: 'put' }).length, 1);
};

test('ok: a fixture', ({ client }) => client.put('a', '1'));
test('bad: a fixture that counts calls', counts);
test('ok: a fixture that stays embedded', { program: '' }, counts);
clusterTest('bad: an option', { time: 'manual' }, ({ client }) => client.get('a'));
describe('hooks', () => {
  const kit = useEtcd();
  it('bad: counts calls', () => counts(kit));
  it('ok: reads the log', () => assert.match(kit.etcd.callLog().text, /not recorded/));
  it('bad: has the log in its message', () => assert.fail(kit.etcd.callLog().text));
  it('bad: catches a refusal, and fails later', () => {
    assert.throws(() => kit.etcd.calls());
    assert.fail('on purpose');
  });
});
describe('embedded hooks', () => {
  const kit = useEtcd({ program: '' });
  it('ok: stays embedded', () => counts(kit));
});
const simulation = { seeds: 1, duration: '1s', faults: [], workers: [({ client }) => client.get('a')] };
it('ok: a simulation', () => simulate(simulation).then(() => {}));
it('bad: a simulation', () => simulate({ ...simulation, check: () => false }).then(() => {}));`;

  it.each(RUNNERS)('fails its test under %s, unless that stays embedded', async (runner) => {
    await using project = await runnerProject(runner, { 'a.test.js': SUITE });
    const { output, ...results } = await project.run({ ETCD_NODE_PROGRAM: program });
    const [passed, failed] = ['ok', 'bad'].map((kind) =>
      SUITE.match(RegExp(`${kind}: [^']+`, 'g')),
    );
    expect(results, output).toMatchObject({ code: 1, passed, failed, skipped: [] });
    expect(output).toMatch(/calls\(\) needs the embedded server.* the option program: ''/);
    expect(output).toMatch(/etcd's log:\n\{"level".*\.go:/s);
  });
});

it("a link's expireLeases says why a test has timed out meanwhile", async () => {
  const warnings = spyOnWarnings('ETCD_NODE_UNFINISHED_EXPIRY');
  await using etcd = await startEtcd({ program });
  const link = await etcd.link();
  await link.client.put('a', '', { lease: await link.client.lease(60) });
  link.blackHole().optional();
  const expiry = link.expireLeases();
  await gatewayPut(etcd, 'b');
  etcd.heal();
  await expect(expiry).rejects.toThrow('raise its timeout');
  expect(warnings()).toHaveLength(1);
});

describe('no member or directory outlives a test process', () => {
  const source = `const { startCluster } = require(${JSON.stringify(resolve('dist/index.js'))});
    startCluster(3).then((cluster) => {
      cluster.pause('m1');
      console.log('started');
      process.stdin.resume();
    });`;

  it.each(['SIGINT', 'SIGKILL', 'no close()'] as const)('after %s', async (ending) => {
    const folder = newFolder();
    const env = { ...process.env, TMPDIR: folder, ETCD_NODE_PROGRAM: program };
    const child = spawn(process.execPath, ['--eval', source], { env, detached: true });
    onTestFinished(() => void child.kill('SIGKILL'));
    await once(child.stdout, 'data');
    // The members, and the process that guards them.
    expect([processesIn(folder).length, readdirSync(folder).length]).toEqual([4, 1]);
    if (ending === 'no close()') child.stdin.end();
    else process.kill(-Number(child.pid), ending);
    await once(child, 'exit');
    await expect.poll(() => [...processesIn(folder), ...readdirSync(folder)], SOON).toEqual([]);
  });
});

describe('the commands', () => {
  const etcdNode = (words: string[], env = {}) =>
    promisify(execFile)(process.execPath, [resolve('dist/etcd.js'), ...words], {
      env: { ...process.env, ...env },
    });

  it('run --etcd starts that program, also for the fixtures of its command', async () => {
    const check = `fetch(process.env.ETCD_ENDPOINTS + '/metrics').then((response) => response.text())
      .then((text) => console.log(text.includes('go_info{version="go1'), process.env.ETCD_NODE_PROGRAM))`;
    const command = ['--', process.execPath, '--eval', check];
    expect((await etcdNode(['run', '--etcd', program, ...command])).stdout).toBe(
      `true ${program}\n`,
    );
    expect((await etcdNode(['run', ...command])).stdout).toBe('false undefined\n');
    await expect(etcdNode(['run', '--etcd', program, '--', 'false'])).rejects.toMatchObject({
      code: 1,
    });
  });

  it('dev ignores the variable', async () => {
    const dataDir = newFolder();
    const words = ['dist/etcd.js', 'dev', '--port=0', `--data-dir=${dataDir}`];
    const env = { ...process.env, ETCD_NODE_PROGRAM: script('unused', `touch ${dataDir}/ran`) };
    const child = spawn(process.execPath, words, { env });
    onTestFinished(() => void child.kill('SIGKILL'));
    expect(String(await once(child.stdout, 'data'))).toContain('Ctrl+C stops it');
    expect(existsSync(join(dataDir, 'ran'))).toBe(false);
  });
});
