// The log format with and without a terminal. Expects a fresh build.
import { afterEach, expect, it } from 'vitest';
import { Program } from '../support/program.ts';

/** What Node says where a stream is a terminal. */
const ON_A_TERMINAL = "--import=data:text/javascript,import t from 'tty';t.isatty=()=>true";
/** It ends at once, and says why. */
const REFUSED = '--heartbeat-interval=0';

const programs: Program[] = [];
afterEach(async () => {
  for (const program of programs.splice(0)) await program.close();
});

async function logOf(nodeFlags: readonly string[], ...flags: readonly string[]): Promise<string> {
  const etcd = [process.execPath, '--no-warnings', ...nodeFlags, 'dist/etcd.js'];
  const program = new Program([...etcd, REFUSED, ...flags]);
  programs.push(program);
  await program.end();
  return program.log;
}

it('the server logs in a human-readable format on a terminal, unless a log flag is set', async () => {
  expect(await logOf([ON_A_TERMINAL])).toMatch(
    /^\d\d:\d\d:\d\d warn: failed to verify flags error=/m,
  );
  for (const told of ['--log-level=info', '--log-format=json', '--logger=zap']) {
    expect(await logOf([ON_A_TERMINAL], told)).toMatch(/^{"level":"warn","ts":".*"failed to/m);
  }
});

it("the server logs in etcd's format without a terminal", async () => {
  expect(await logOf([])).toMatch(/^{"level":"warn","ts":".*"failed to verify flags"/m);
});
