/** The program: etcd's client for the command line. */

import { writeSync } from 'node:fs';
import type { Output } from './commands/command.ts';
import { execute } from './commands/command-line.ts';
import { etcdctl } from './etcdctl/program.ts';

/** What a shell makes of a program that SIGPIPE has ended. */
const BROKEN_PIPE = 141;
// Whoever read the output has gone, as `head` does.
process.stdout.on('error', () => process.exit(BROKEN_PIPE));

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
  process.stdout.write('', () => process.exit());
}

void main();
