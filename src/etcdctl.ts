/** Entry point of `etcdctl`, the command-line client. */

import { execute } from './cli/commands/command-line.ts';
import { isCommon, root } from './cli/etcdctl/root.ts';
import { honorNohup } from './platform/nohup.ts';
import { flushStdio, stdio } from './platform/stdio.ts';

async function main(): Promise<void> {
  honorNohup();
  const args = process.argv.slice(2);
  if (process.env['ETCDCTL_API'] === '2') {
    const { executeV2 } = await import('./cli/etcdctl/v2/program.ts');
    process.exitCode = await executeV2(args, stdio);
  } else {
    const program = isCommon(args) ? root : (await import('./cli/etcdctl/program.ts')).etcdctl;
    process.exitCode = await execute(program, args, stdio);
  }
  await flushStdio();
  // Exit explicitly: a pending DNS lookup or unread stdin could keep the process alive.
  process.exit();
}

void main();
