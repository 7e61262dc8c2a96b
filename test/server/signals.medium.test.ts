// How the server exits on each signal, and what it logs. Expects a fresh build.
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { freeUrl } from '../support/member-flags.ts';
import { IS_POSIX } from '../support/posix.ts';
import { Program } from '../support/program.ts';
import { type Server, THIS_BUILD } from '../support/server.ts';
import { testServer } from '../support/test-server.ts';

const READY = 'successfully notified init daemon';

const STOPPING = [
  'notifying init daemon',
  READY,
  'received signal; shutting down',
  'closing etcd server',
  'skipped leadership transfer for single voting member cluster',
  'stopping serving peer traffic',
  'stopped serving peer traffic',
  'closed etcd server',
];

let server: Server;

beforeEach(async () => {
  server = await testServer({ name: 'm1' });
});

beforeEach(({ skip }) => skip(!IS_POSIX));

it.each([
  ['SIGTERM', 'terminated'],
  ['SIGINT', 'interrupt'],
] as const)('the server shuts down on %s and exits with that signal', async (signal, name) => {
  const program = server.spawn();
  await program.saw(READY);
  expect(await program.stop(signal)).toEqual({ code: null, signal });
  // A slow machine may log other lines in between.
  expect(program.messages.filter((message) => STOPPING.includes(message))).toEqual(STOPPING);
  expect(program.messages.at(-1)).toBe('closed etcd server');
  expect(program.log).toContain(`"msg":"received signal; shutting down","signal":"${name}"}`);
});

it('the server ignores a second signal during shutdown', async () => {
  const program = server.spawn();
  await program.saw(READY);
  program.kill('SIGINT');
  await program.saw('received signal; shutting down');
  expect(await program.stop('SIGTERM')).toEqual({ code: null, signal: 'SIGINT' });
  expect(program.messages.at(-1)).toBe('closed etcd server');
});

it('the server exits at once on a signal before it is ready', async () => {
  const program = server.spawn([`--initial-cluster=m1=${server.peerUrl},m2=${await freeUrl()}`]);
  await program.saw('now serving peer/client/metrics');
  expect(await program.stop()).toEqual({ code: null, signal: 'SIGTERM' });
  expect(program.messages).not.toContain('notifying init daemon');
  expect(program.messages).not.toContain('received signal; shutting down');
});

it('the server is killed by SIGHUP, and exits with code 2 on SIGQUIT, like a Go program', async () => {
  const first = server.spawn();
  await first.saw(READY);
  expect(await first.stop('SIGHUP')).toEqual({ code: null, signal: 'SIGHUP' });
  const second = server.spawn();
  await second.saw(READY);
  expect(await second.stop('SIGQUIT')).toEqual({ code: 2, signal: null });
});

it.each(['member', 'dev', 'gateway'])('%s survives SIGHUP under nohup', async (kind) => {
  const log = join(server.dataDir, '../nohup.out');
  const nohup = ['sh', '-c', 'exec nohup "$@" >"$0" 2>&1', log, ...THIS_BUILD];
  const others: Record<string, string[]> = {
    dev: ['dev', `--port=${server.port}`],
    gateway: [
      'gateway',
      'start',
      `--listen-addr=127.0.0.1:${server.port}`,
      '--endpoints=127.0.0.1:1',
    ],
  };
  const args = others[kind];
  const program = args === undefined ? server.spawn([], nohup) : new Program([...nohup, ...args]);
  onTestFinished(() => program.close());
  await expect.poll(() => readFile(log, 'utf8')).toMatch(/Ctrl\+C|successfully notified/);
  // The lower signal number is delivered first.
  program.kill('SIGHUP');
  expect((await program.stop('SIGTERM')).signal).toBe(kind === 'dev' ? null : 'SIGTERM');
});

it('the server opens no debugger when it is sent SIGUSR1', async () => {
  const program = server.spawn();
  await program.saw(READY);
  program.kill('SIGUSR1');
  program.kill('SIGUSR2');
  // The response comes after both signals have been handled.
  const version = await fetch(`http://127.0.0.1:${server.port}/version`);
  expect(version.status).toBe(200);
  expect(await program.stop()).toEqual({ code: null, signal: 'SIGTERM' });
  expect(program.log).not.toContain('Debugger');
});

it('the server logs the source position of each line when source maps are enabled', async () => {
  const program = server.spawn([], [process.execPath, '--enable-source-maps', 'dist/etcd.js']);
  await program.saw(READY);
  await program.stop('SIGTERM');
  const callers = program.log
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line).caller);
  expect(callers.length).toBeGreaterThan(20);
  expect(callers.filter((caller) => !/^[a-z]+\/[a-z-]+\.ts:\d+$/.test(caller))).toEqual([]);
});
