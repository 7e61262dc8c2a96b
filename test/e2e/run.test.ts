// Flags and signals of `etcd-node run`. Expects a fresh build.
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';

const RUN = ['dist/etcd.js', 'run'];
const run = (...words: string[]) => promisify(execFile)(process.execPath, [...RUN, ...words]);

it('passes server flags to every member', async () => {
  const script = `for (const url of process.env.ETCD_ENDPOINTS.split(','))
    fetch(url + '/ui/').then(({ status }) => process.stdout.write(status + ' '))`;
  const flags = ['--ext-ui', '--members', '2', '--pre-vote=false', '--max-txn-ops', '5'];
  expect((await run(...flags, '--', process.execPath, '-e', script)).stdout).toBe('200 200 ');
});

it.each([
  ['--members 1 --no-such-flag', 'unknown flag --no-such-flag'],
  ['--members 1 extra', 'unexpected argument extra'],
  ['--members=1.5', '--members must be a whole number from 1 to 9'],
  ['--max-txn-ops=many', 'invalid value "many" for --max-txn-ops'],
  ['--max-txn-ops', '--max-txn-ops needs a value'],
  ['--name=a', '--name cannot be used with this command'],
])('refuses %s', async (flags, message) => {
  await expect(run(...flags.split(' '), '--', process.execPath, '-v')).rejects.toMatchObject({
    code: 2,
    stdout: '',
    stderr: expect.stringContaining(message),
  });
});

it.runIf(process.platform !== 'win32').each([
  ['no-such-program', 127, 'command not found'],
  ['./LICENSE', 126, 'permission denied'],
])('reports %s as a shell does', async (program, code, cause) => {
  const stderr = `${program}: ${cause}\n`;
  await expect(run('--', program)).rejects.toMatchObject({ code, stderr });
});

it.runIf(process.platform !== 'win32')('delivers each SIGINT to the program once', async () => {
  // Two round trips to the member give `run` time to forward a signal before the count is printed.
  const script = `let count = 0;
    const ask = () => fetch(process.env.ETCD_ENDPOINTS + '/health');
    process.on('SIGINT', () => { count++; ask().then(ask).then(() => console.log('' + count)); });
    process.on('SIGTERM', () => process.exit(count));
    process.stdin.resume();
    console.log('ready');`;
  const args = [...RUN, '--', process.execPath, '-e', script];
  const parent = spawn(process.execPath, args, { detached: true });
  onTestFinished(() => void parent.stdin.destroy());
  const pid = must(parent.pid, 'a process');
  const lines = createInterface(parent.stdout)[Symbol.asyncIterator]();
  await lines.next();
  // A negative id is the process group, which is where a terminal sends Ctrl-C.
  const targets = [-pid, pid, -pid, -pid, -pid, -pid, pid, -pid];
  for (const [index, target] of targets.entries()) {
    process.kill(target, 'SIGINT');
    expect((await lines.next()).value).toBe(String(index + 1));
  }
  parent.kill('SIGTERM');
  expect(await once(parent, 'exit')).toEqual([targets.length, null]);
});
