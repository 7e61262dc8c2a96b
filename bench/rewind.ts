/** The test kit's `rewind`. The row `rewind-envtest` needs Go, and kube-apiserver on the PATH. */

import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { devNull } from 'node:os';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { referenceProgram } from '../test/support/go-programs.mjs';
import { run } from './processes.ts';
import { grouped, type Row, scaled } from './row.ts';

const EXAMPLE = join(import.meta.dirname, '../examples/envtest');
/** The first run compiles controller-runtime. */
export const GO_MS_MAX = 900_000;
const GO_TEST = ['test', '-vet=off'];
const GO_ENV = { ...process.env, CGO_ENABLED: '0' };

/** Fills Go's caches with the modules and packages of the row `rewind-envtest`. */
export async function compileEnvtest(): Promise<void> {
  const options = { cwd: EXAMPLE, env: GO_ENV, timeout: GO_MS_MAX };
  await promisify(execFile)('go', [...GO_TEST, '-c', '-o', devNull], options);
}

const BY_SIZE: Row = {
  name: 'rewind',
  group: 'other',
  reference: 'none',
  title: (scale) => `10 changed keys among 1 000 and among ${grouped(scaled(100_000, scale))}`,
  lines: [
    { figure: 'small', what: 'a rewind of the small store, ms' },
    { figure: 'large', what: 'a rewind of the large store, ms' },
    { figure: 'growth', what: 'large divided by small', limit: 2 },
    { figure: 'compacted', what: 'the first rewind of the large store after a compaction, ms' },
  ],
  async measure({ side: { build }, scale }) {
    if (build === null) throw new Error('etcd has no test kit');
    const script = fileURLToPath(new URL('rewind-process.mjs', import.meta.url));
    return JSON.parse((await run([build.node, script, build.dist, String(scale)])).output);
  },
};

const UNDER_ENVTEST: Row = {
  name: 'rewind-envtest',
  group: 'other',
  reference: 'none',
  title: () => '100 objects under kube-apiserver',
  lines: [
    { figure: 'rewind', what: 'until an informer has seen the whole rewind, ms' },
    { figure: 'restart', what: "a start and stop of envtest with Go's etcd, ms" },
    { figure: 'percent', what: 'the rewind as a percentage of that', limit: 2 },
  ],
  async measure({ side: { build }, scale }) {
    if (build === null) throw new Error('etcd has no test kit');
    const env = {
      ...GO_ENV,
      KUBEBUILDER_ASSETS: directoryOf('kube-apiserver'),
      TEST_ASSET_ETCD: await referenceProgram('etcd'),
    };
    const meanMs = async (name: string, count: number): Promise<number> => {
      const test = ['go', ...GO_TEST, '-run=^$', `-bench=${name}`, `-benchtime=${count}x`];
      const args = [join(build.dist, 'etcd.js'), 'run', '--control', '--', ...test];
      const options = { cwd: EXAMPLE, env, timeout: GO_MS_MAX };
      const { stdout } = await promisify(execFile)(build.node, args, options).catch((error) => {
        throw new Error(`${error.message}${error.stdout}`);
      });
      const nanoseconds = /(\d+) ns\/op/.exec(stdout)?.[1];
      if (nanoseconds === undefined) throw new Error(`Benchmark${name} has no result:\n${stdout}`);
      return Number(nanoseconds) / 1e6;
    };
    const rewind = await meanMs('Rewind', scaled(10, scale));
    const restart = await meanMs('Restart', 1);
    return { rewind, restart, percent: (100 * rewind) / restart };
  },
};

function directoryOf(program: string): string {
  const found = process.env['PATH']?.split(delimiter).find((dir) => existsSync(join(dir, program)));
  if (found === undefined) throw new Error(`${program} is not on the PATH`);
  return found;
}

export const REWIND: readonly Row[] = [BY_SIZE, UNDER_ENVTEST];
