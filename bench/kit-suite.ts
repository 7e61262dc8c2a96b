// Times a parallel Go suite on the kit, on etcd's `embed` package, and with a process for each test.

import { execFile } from 'node:child_process';
import { cp, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { REFERENCE_VERSION } from '../test/support/go-programs.mjs';

export const SUITE_TESTS = 200;
const SIDES = ['kit', 'embed', 'process'];
const RUN_MS_MAX = 600_000;

/** Returns the seconds of each round for each side, including the start of the kit's server. */
export async function secondsOfSuite(etcd: string, rounds: number): Promise<number[][]> {
  const cwd = await mkdtemp(join(tmpdir(), 'kit-suite-'));
  const env = {
    ...process.env,
    CGO_ENABLED: '0',
    ETCD_NODE_CMD: `node '${resolve('dist/etcd.js')}'`,
  };
  const run = (program: string, ...args: string[]) =>
    promisify(execFile)(program, args, { cwd, env, timeout: RUN_MS_MAX });
  try {
    await cp('bench/kit-go', cwd, { recursive: true });
    await run('go', 'mod', 'init', 'suite');
    await run(
      'go',
      'mod',
      'edit',
      `-replace=etcd-node.invalid/etcdtest=${resolve('fixtures/go')}`,
      '-require=etcd-node.invalid/etcdtest@v0.0.0',
      `-require=go.etcd.io/etcd/server/v3@v${REFERENCE_VERSION}`,
    );
    await run('go', 'test', '-mod=mod', '-vet=off', '-c', '-o', 'suite');
    const seconds: number[][] = SIDES.map(() => []);
    for (let round = 0; round < rounds; round++) {
      for (const [at, side] of SIDES.entries()) {
        const startMs = performance.now();
        await run('./suite', `-side=${side}`, `-etcd=${etcd}`, `-tests=${SUITE_TESTS}`);
        seconds[at]?.push((performance.now() - startMs) / 1000);
      }
    }
    return seconds;
  } finally {
    await rm(cwd, { recursive: true });
  }
}
