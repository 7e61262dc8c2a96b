// Runs a command with slow and closed pipes on each side, and with extreme values of all its
// duration flags, and compares each result with an undisturbed run. Expects a fresh build.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { allFlags } from '../../src/cli/commands/command.ts';
import { Fifo } from '../support/fifo.ts';
import { startEtcd } from '../support/kit.ts';
import { COMMANDS, EXAMPLES } from './command-examples.ts';

const BROKEN_PIPE = 141;
const RUN_MS_MAX = 60_000;
/** What Node says, and a user of the tools should never see. */
const FROM_NODE = /\n +at |ERR_|Warning: .*32-bit|out of range|EAGAIN|EPIPE/;

interface Conditions {
  /** For so long both outputs are full, and half of the input is missing. */
  readonly slowMs?: number;
  readonly closed?: 'stdin' | 'stdout' | 'stderr';
  /** The value of every duration flag. */
  readonly duration?: string;
  /** It is expected to exit even if it usually runs until it is stopped. */
  readonly mustExit?: boolean;
}

async function run(name: string, { slowMs = 0, closed, duration, mustExit }: Conditions) {
  const { tool, path } = must(COMMANDS.get(name), 'a command of the tables');
  const directory = mkdtempSync(join(tmpdir(), 'command-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  await using etcd = await startEtcd({ seed: { k: 'v' }, bcryptCost: 4, enableV2: tool === 'v2' });
  const example = (await EXAMPLES[name]?.({ etcd, directory })) ?? {};
  const { args = '', input = '', isDone } = example;
  const durations = allFlags(path).filter(({ kind }) => kind === 'duration' && duration);
  const words = [
    resolve(`dist/${tool === 'v2' ? 'etcdctl' : tool}.js`),
    ...name.split(' ').slice(1),
    ...(tool === 'etcdutl' ? [] : [`--endpoints=${etcd.clientUrls[0]}`]),
    ...durations.map((flag) => `--${flag.name}=${duration}`),
    ...args.split(' ').filter((word) => word !== ''),
  ];

  using stdin = new Fifo();
  using stdout = slowMs > 0 ? new Fifo().fill() : new Fifo();
  using stderr = slowMs > 0 ? new Fifo().fill() : new Fifo();
  const read = (side: 'stdout' | 'stderr'): string =>
    side === closed ? '' : { stdout, stderr }[side].read();
  if (closed === 'stdout') stdout.close(stdout.readEnd);
  if (closed === 'stderr') stderr.close(stderr.readEnd);
  const half = input.length >> 1;
  if (closed !== 'stdin') writeSync(stdin.writeEnd, input.slice(0, half));

  const startMs = performance.now();
  const child = spawn(process.execPath, words, {
    cwd: directory,
    env: { PATH: process.env['PATH'], ETCDCTL_API: tool === 'v2' ? '2' : '3' },
    stdio: [stdin.readEnd, stdout.writeEnd, stderr.writeEnd],
  });
  onTestFinished(() => void child.kill('SIGKILL'));
  const exited = once(child, 'exit');
  const isRunning = () => child.exitCode === null && child.signalCode === null;
  stdin.makeNonBlocking();
  await sleep(slowMs);
  if (closed !== 'stdin') writeSync(stdin.writeEnd, input.slice(half));
  stdin.close(stdin.writeEnd);

  let wasStopped = false;
  while (isRunning()) {
    const [output, errors] = [read('stdout'), read('stderr')];
    expect(performance.now() - startMs, `no exit:\n${output}${errors}`).toBeLessThan(RUN_MS_MAX);
    wasStopped = mustExit !== true && (await isDone?.(output)) === true;
    if (wasStopped) child.kill('SIGKILL');
    await (wasStopped ? exited : sleep(5));
  }
  const [code, signal] = await exited;
  const [out, err] = [read('stdout'), read('stderr')];
  expect(err, words.join(' ')).not.toMatch(FROM_NODE);
  const result = { exit: wasStopped ? 0 : (code ?? signal), out: masked(out) };
  return { result, err, example, ms: performance.now() - startMs };
}

/** IDs, ports, sizes and times differ from run to run, and so does the order of members. */
function masked(text: string): string {
  return text
    .replace(/ *[0-9a-f]*\d[0-9a-f.]*( ?(k?B|[\xc2\xb5m]*s)\b)?/g, '#')
    .replace(/(?<=CLUSTER=).*/, '#');
}

export async function checkPipesAndTimeouts(name: string): Promise<void> {
  const usual = await run(name, {});
  const { result, example } = usual;
  expect(result.exit, `does "${name}" need an example? ${usual.err}`).toBe(example.exitCode ?? 0);
  const lines = (text: string): number => text.split('\n').length;

  const slow = await run(name, { slowMs: usual.ms + 100 });
  expect(slow.result, 'slow pipes').toEqual(result);
  if (example.isDone === undefined) expect(lines(slow.err), slow.err).toBe(lines(usual.err));

  const prints = result.out !== '';
  const unread = await run(name, { closed: 'stdout', mustExit: prints });
  expect(unread.result.exit, 'closed stdout').toBe(prints ? BROKEN_PIPE : result.exit);
  expect((await run(name, { closed: 'stderr' })).result, 'closed stderr').toEqual(result);
  if (example.input !== undefined) {
    const empty = await run(name, { closed: 'stdin' });
    const isRefused = empty.result.exit !== 0 && empty.err !== '';
    expect(isRefused, `closed stdin: ${empty.result.out}`).toBe(example.isInputOptional !== true);
  }

  // Go's longest duration; anything above 596h overflows a timer of Node.
  const long = await run(name, { duration: '2562047h' });
  expect(long.result, `long timeouts: ${long.err}`).toEqual(result);
  for (const duration of ['1ns', '-1s']) {
    const short = await run(name, { duration });
    if (short.result.exit === result.exit) continue;
    expect(short.err + short.result.out, duration).toMatch(/deadline exceeded|timeout/);
  }
}
