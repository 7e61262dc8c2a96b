/** Entry point of `etcdutl`, the tool for snapshots and offline data directories. */

import { Exit } from './cli/commands/command.ts';
import { execute } from './cli/commands/command-line.ts';
import { etcdutl } from './cli/etcdutl/commands.ts';
import { replacedBytesError } from './config/replaced-bytes.ts';
import { honorNohup } from './platform/nohup.ts';
import { flushStdio, stdio } from './platform/stdio.ts';

async function main(): Promise<void> {
  honorNohup();
  const args = process.argv.slice(2);
  const replaced = replacedBytesError(args);
  if (replaced !== null) stdio.err(`Error: ${replaced}\n`);
  process.exitCode = replaced === null ? await execute(etcdutl, args, stdio) : Exit.BAD_ARGS;
  await flushStdio();
}

void main();
