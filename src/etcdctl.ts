/** The program: etcd's client for the command line. */

import { execute } from './commands/command-line.ts';
import { etcdctl } from './etcdctl/program.ts';
import { honorNohup } from './platform/nohup.ts';
import { flushStdio, stdio } from './platform/stdio.ts';

async function main(): Promise<void> {
  honorNohup();
  const args = process.argv.slice(2);
  if (process.env['ETCDCTL_API'] === '2') {
    const { executeV2 } = await import('./etcdctl/v2/program.ts');
    process.exitCode = await executeV2(args, stdio);
  } else {
    process.exitCode = await execute(etcdctl, args, stdio);
  }
  await flushStdio();
  // grpc-js goes on dialing where nobody answers, for minutes.
  process.exit();
}

void main();
