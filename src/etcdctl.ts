/** The program: etcd's client for the command line. */

import { execute } from './commands/command-line.ts';
import { isCommon, root } from './etcdctl/root.ts';
import { honorNohup } from './platform/nohup.ts';
import { flushStdio, stdio } from './platform/stdio.ts';

async function main(): Promise<void> {
  honorNohup();
  const args = process.argv.slice(2);
  if (process.env['ETCDCTL_API'] === '2') {
    const { executeV2 } = await import('./etcdctl/v2/program.ts');
    process.exitCode = await executeV2(args, stdio);
  } else {
    const program = isCommon(args) ? root : (await import('./etcdctl/program.ts')).etcdctl;
    process.exitCode = await execute(program, args, stdio);
  }
  await flushStdio();
  // A name lookup or an unread standard input may still be pending.
  process.exit();
}

void main();
