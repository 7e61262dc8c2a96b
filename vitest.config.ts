// One project per test suite. A file's directory or suffix chooses its suite; see CONTRIBUTING.md.
import { defineConfig, type TestProjectInlineConfiguration } from 'vitest/config';
import { parseCLI } from 'vitest/node';
import { Table } from './test/scale/support/table.ts';
import { BriefReporter } from './test/support/brief-reporter.ts';
import { CACHE } from './test/support/cache.mjs';
import { NoSkips } from './test/support/no-skips.ts';

type Options = NonNullable<TestProjectInlineConfiguration['test']>;

// Some suites replace TMPDIR with a directory that is removed after the run.
process.env['ETCD_TEST_CACHE'] = CACHE;

const LONG = [
  '{src,test}/**/*.long.test.ts',
  'test/e2e/kubernetes.test.ts',
  'test/sim/mutations.test.ts',
];
const SLOW = [
  '{src,test}/**/*.slow.test.ts',
  'test/kit/client-faults.test.ts',
  'test/e2e/{disk-full,kill9,package,pages,patroni-lab,projects,space}.test.ts',
  'test/sim/seeds.test.ts',
];

/** Files share a worker process, which takes longer to start than most of them take to run. */
const SHARED_WORKERS: Options = {
  isolate: false,
  globalSetup: 'test/support/temporary-folder.ts',
  setupFiles: ['test/support/fresh-modules.ts', 'test/support/unexpected.ts'],
  sequence: { setupFiles: 'list' },
  // Transforming a bundle of test/sim/bundle.mjs again would take longer than running it.
  server: { deps: { external: [/\/sim\.mjs$/] } },
  testTimeout: 30_000,
  hookTimeout: 30_000,
};
/** Each file starts real servers of its own, so files run one at a time. */
const SERIAL: Options = { fileParallelism: false, testTimeout: 300_000, hookTimeout: 180_000 };

/** The suites that are a directory under test/. */
const DIRECTORIES: Readonly<Record<string, Options>> = {
  cluster: SERIAL,
  compat: SERIAL,
  package: SERIAL,
  scale: SERIAL,
  ui: SERIAL,
};
const IN_DIRECTORIES = Object.keys(DIRECTORIES).map((name) => `test/${name}/**`);

function suite(name: string, include: string[], exclude: string[], options: Options) {
  // The default of one second is too short for a busy machine.
  const expect = { poll: { timeout: 20_000, interval: 50 } };
  return {
    test: { name, expect, include, exclude: [...exclude, '**/node_modules/**'], ...options },
  };
}

// Some suites need root and hours, so they run only if the command names a project or files.
const cli = parseCLI(['vitest', ...process.argv.slice(2)], { allowUnknownOptions: true });
const isBare = cli.filter.length === 0 && cli.options.project === undefined;

export default defineConfig({
  test: {
    maxWorkers: '100%',
    reporters: [
      isBare ? new BriefReporter() : 'default',
      new Table(),
      ...(process.env['NO_SKIPS'] ? [new NoSkips()] : []),
    ],
    coverage: {
      include: ['src/**/*.ts'],
      exclude: ['**/*.test.ts', 'src/codec/gen/**'],
      reporter: ['text-summary', 'html'],
    },
    projects: [
      suite(
        'unit',
        ['{src,test}/**/*.test.ts'],
        [...SLOW, ...LONG, ...IN_DIRECTORIES],
        SHARED_WORKERS,
      ),
      suite('slow', SLOW, IN_DIRECTORIES, {
        ...SHARED_WORKERS,
        // CI runs other suites at the same time.
        testTimeout: 300_000,
        hookTimeout: 180_000,
      }),
      suite('long', LONG, [], { ...SHARED_WORKERS, ...SERIAL, isolate: true }),
      ...Object.entries(DIRECTORIES).map(([name, options]) =>
        suite(name, [`test/${name}/**/*.test.ts`], LONG, options),
      ),
      suite('bench', ['bench/*.test.ts'], [], SERIAL),
    ].filter(({ test }) => !isBare || test.name === 'unit'),
  },
});
