// Loaded into a member of the fuzzer with --import, beside --expose-gc: on SIGUSR2 it collects its
// garbage and writes down what it still holds, in MiB, into `<pid>.memory` in the folder TURNS.
// What a process has of the system says little: V8 and the allocator keep what they may need again.

import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isMainThread } from 'node:worker_threads';

const { TURNS: folder } = process.env;

if (isMainThread && folder !== undefined) {
  const file = join(folder, `${process.pid}.memory`);
  process.on('SIGUSR2', async () => {
    globalThis.gc();
    // Buffers that nobody refers to any more are let go in the background, and then told.
    await new Promise((resolve) => setTimeout(resolve, 200));
    globalThis.gc();
    const { heapUsed, external } = process.memoryUsage();
    // Whole or not at all.
    writeFileSync(`${file}.new`, String(Math.round((heapUsed + external) / 2 ** 20)));
    renameSync(`${file}.new`, file);
  });
}
