/** The program: etcd's tool for snapshots and for data folders that no server uses. */

import { execute } from './commands/command-line.ts';
import { etcdutl } from './etcdutl/commands.ts';
import { honorNohup } from './platform/nohup.ts';
import { flushStdio, stdio } from './platform/stdio.ts';

async function main(): Promise<void> {
  honorNohup();
  process.exitCode = await execute(etcdutl, process.argv.slice(2), stdio);
  await flushStdio();
}

void main();
