// One project per test suite. Only a file's suffix chooses its suite; see CONTRIBUTING.md.
import { defineConfig, type TestProjectInlineConfiguration } from 'vitest/config';
import { parseCLI } from 'vitest/node';
import { Table } from './test/server/scale/table.ts';
import { BriefReporter } from './test/support/brief-reporter.ts';
import { CACHE } from './test/support/cache.mjs';
import { CI_TAGS, NoSkips } from './test/support/no-skips.ts';

type Options = NonNullable<TestProjectInlineConfiguration['test']>;

// Some suites replace TMPDIR with a directory that is removed after the run.
process.env['ETCD_TEST_CACHE'] = CACHE;
// grpc-js sends even calls to loopback through `http_proxy`.
process.env['no_grpc_proxy'] = '127.0.0.0/8,localhost';

/** The quick suites reach nothing beyond this machine. The others may need a proxy for downloads. */
const NO_PROXIES = Object.fromEntries(
  Object.keys(process.env)
    .filter((name) => /^(https?|grpc|all)_proxy$/i.test(name))
    .map((name) => [name, '']),
);

/** Files share a worker process, which takes longer to start than most of them take to run. */
const SHARED_WORKERS: Options = {
  isolate: false,
  globalSetup: 'test/support/temporary-folder.ts',
  setupFiles: ['test/support/fresh-modules.ts', 'test/support/unexpected.ts'],
  sequence: { setupFiles: 'list' },
  // Transforming a bundle of test/cluster/sim/bundle.mjs again would take longer than running it.
  server: { deps: { external: [/\/sim\.mjs$/] } },
  // These only detect a hang. On slow cores that CI shares among suites, some tests compute for 30 s.
  testTimeout: 90_000,
  hookTimeout: 90_000,
};
/** Each file starts real servers of its own, so files run one at a time. */
const SERIAL: Options = { fileParallelism: false, testTimeout: 300_000, hookTimeout: 180_000 };

const UNIT: Options = {
  ...SHARED_WORKERS,
  env: NO_PROXIES,
  // Many tests of the kit provoke these. Node still emits them, but does not print them.
  execArgv: ['SEED_WITHOUT_CALLS', 'SKIPPED_OUTAGE'].map(
    (code) => `--disable-warning=ETCD_NODE_${code}`,
  ),
};

/** `*.NAME.test.ts` is in the suite NAME, and any other test file is in `unit`. */
const SUITES: Readonly<Record<string, Options>> = {
  medium: { ...SHARED_WORKERS, env: NO_PROXIES },
  // CI runs other suites at the same time.
  slow: { ...SHARED_WORKERS, testTimeout: 300_000, hookTimeout: 180_000 },
  long: { ...SHARED_WORKERS, ...SERIAL, isolate: true },
  cluster: SERIAL,
};

/** The npm scripts of these names run one directory of a suite, and still accept a filter. */
const SHORTCUTS = [
  { name: 'compat', directory: 'test/compat', of: 'slow' },
  { name: 'ui', directory: 'test/ui', of: 'slow' },
  { name: 'scale', directory: 'test/server/scale', of: 'long' },
];

const filesOf = (name: string): string => `{src,test,bench}/**/*.${name}.test.ts`;

function suite(name: string, include: string, exclude: string[], options: Options) {
  // The default of one second is too short for a busy machine.
  const expect = { poll: { timeout: 20_000, interval: 50 } };
  const files = { include: [include], exclude: [...exclude, '**/node_modules/**'] };
  return { test: { name, expect, tags: CI_TAGS, ...files, ...options } };
}

// Some suites need root and hours, so they run only if the command names a project or files.
const cli = parseCLI(['vitest', ...process.argv.slice(2)], { allowUnknownOptions: true });
const isBare = cli.filter.length === 0 && cli.options.project === undefined;
const shortcuts = SHORTCUTS.filter(({ name }) => [cli.options.project].flat().includes(name));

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
      suite('unit', '{src,test,bench}/**/*.test.ts', Object.keys(SUITES).map(filesOf), UNIT),
      ...Object.entries(SUITES).map(([name, options]) => suite(name, filesOf(name), [], options)),
      ...shortcuts.map(({ name, directory, of }) =>
        suite(name, `${directory}/**/*.${of}.test.ts`, [], { ...SUITES[of], ...SERIAL }),
      ),
    ].filter(({ test }) => !isBare || test.name === 'unit'),
  },
});
