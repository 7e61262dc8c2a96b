/** Entry point of `etcdutl`, the tool for snapshots and offline data directories. */

import { execute } from './cli/commands/command-line.ts';
import { etcdutl } from './cli/etcdutl/commands.ts';
import { honorNohup } from './platform/nohup.ts';
import { flushStdio, stdio } from './platform/stdio.ts';

async function main(): Promise<void> {
  honorNohup();
  process.exitCode = await execute(etcdutl, process.argv.slice(2), stdio);
  await flushStdio();
}

void main();
