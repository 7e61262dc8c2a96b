/** Entry point of `etcdctl`, the command-line client. */

import { CommandError, Exit, type Output } from './cli/commands/command.ts';
import { execute } from './cli/commands/command-line.ts';
import { isCommon, root } from './cli/etcdctl/root.ts';
import { argumentWords, bytesOfWord } from './cli/etcdctl/words.ts';
import { honorNohup } from './platform/nohup.ts';
import { flushStdio, stdio } from './platform/stdio.ts';

const output: Output = {
  ...stdio,
  out: (text) => stdio.out(typeof text === 'string' ? bytesOfWord(text) : text),
};

async function run(): Promise<number> {
  const args = argumentWords();
  if (process.env['ETCDCTL_API'] === '2') {
    const { executeV2 } = await import('./cli/etcdctl/v2/program.ts');
    return executeV2(args, output);
  }
  const program = isCommon(args) ? root : (await import('./cli/etcdctl/program.ts')).etcdctl;
  return execute(program, args, output);
}

async function main(): Promise<void> {
  honorNohup();
  process.exitCode = await run().catch((error: Error) => {
    stdio.err(`Error: ${error.message}\n`);
    return error instanceof CommandError ? error.exitCode : Exit.ERROR;
  });
  await flushStdio();
  // Exit explicitly: a pending DNS lookup or unread stdin could keep the process alive.
  process.exit();
}

void main();
