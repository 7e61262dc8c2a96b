/** The program: etcd's client for the command line. */

import { writeSync } from 'node:fs';
import { Exit, type Output } from './commands/command.ts';
import { execute } from './commands/command-line.ts';
import { etcdctl } from './etcdctl/program.ts';

/** What a shell makes of a program that SIGPIPE has ended. */
const BROKEN_PIPE = 141;

/** Output that was lost, such as an export to a full disk, must not look like success. */
function exitOnWriteError({ code = '', message }: NodeJS.ErrnoException): never {
  // The reader has gone, as `head` does.
  if (['EPIPE', 'EOF', 'ECONNRESET'].includes(code)) process.exit(BROKEN_PIPE);
  writeSync(process.stderr.fd, `Error: cannot write to standard output: ${message}\n`);
  process.exit(Exit.ERROR);
}
process.stdout.on('error', exitOnWriteError);

async function main(): Promise<void> {
  const args = process.argv.slice(2);
  const output: Output = {
    out: (text) => process.stdout.write(text),
    err: (text) => writeSync(process.stderr.fd, text),
  };
  if (process.env['ETCDCTL_API'] === '2') {
    const { executeV2 } = await import('./etcdctl/v2/program.ts');
    process.exitCode = await executeV2(args, output);
  } else {
    process.exitCode = await execute(etcdctl, args, output);
  }
  // grpc-js goes on dialing where nobody answers, for minutes.
  process.stdout.write('', (error) => (error ? exitOnWriteError(error) : process.exit()));
}

void main();
