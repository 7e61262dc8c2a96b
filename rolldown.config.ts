// Bundles this project's own modules, which load much faster as a few files than as hundreds.
// Run-time dependencies stay in node_modules. tsc has written the declarations before this runs.
import { resolve } from 'node:path';
import { defineConfig, type RolldownOptions } from 'rolldown';
import manifest from './package.json' with { type: 'json' };
import { bundlerInterop } from './scripts/bundler-interop.ts';
import { declarations } from './scripts/declarations.ts';
import { esmEntries, LOCATION } from './scripts/esm-entries.ts';
import { webUiAssets } from './scripts/web-ui-assets.ts';

/** Globals that DOM test environments remove or replace. The global Buffer is also slower. */
const inject: Record<string, [module: string, name: string]> = {
  Buffer: ['node:buffer', 'Buffer'],
  performance: ['node:perf_hooks', 'performance'],
  TextDecoder: ['node:util', 'TextDecoder'],
  URL: ['node:url', 'URL'],
  URLSearchParams: ['node:url', 'URLSearchParams'],
};

/** `entries` maps file names in dist/ to modules in src/. */
function forNode(name: string, format: 'cjs' | 'esm', entries: Record<string, string>) {
  const input = Object.entries(entries).map(([file, module]) => [file, `src/${module}.ts`]);
  const isLibrary = /^(index|vitest)/.test(name);
  return {
    input: Object.fromEntries(input),
    platform: 'node',
    external: Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies }).map(
      (dependency) => new RegExp(`^${dependency}(/|$)`),
    ),
    checks: { ineffectiveDynamicImport: false }, // Lazy in one program, eager in another.
    // An older Node must parse the library to be refused, and so must a user's bundler. This target
    // replaces only `using`.
    transform: { target: isLibrary ? 'es2025' : 'node26', inject },
    output: {
      dir: 'dist',
      format,
      entryFileNames: '[name]',
      chunkFileNames: `${name}-[name].${format === 'esm' ? 'mjs' : 'cjs'}`,
      strict: format === 'cjs',
      dynamicImportInCjs: false, // Jest supports import() only behind a flag.
      comments: false,
      // One character above U+00FF would make V8 keep the whole source at two bytes a character.
      minify: {
        compress: false,
        mangle: false,
        codegen: { asciiOnly: true, removeWhitespace: false },
      },
      // The programs' maps let a log name the source files. Those of the library would add 5 MB.
      sourcemap: !isLibrary,
      sourcemapExcludeSources: true,
    },
  } satisfies RolldownOptions;
}

/** CommonJS starts faster than ES modules, but calls between its chunks are slow. */
function program(name: string): RolldownOptions {
  const options = forNode(name, 'cjs', { [`${name}.js`]: 'launch', [`${name}.cjs`]: name });
  const test = (id: string): boolean => !/(launch|supported-node)\.ts$/.test(id);
  const codeSplitting = { groups: [{ name: 'core', tags: ['$initial' as const], test }] };
  return { ...options, output: { ...options.output, codeSplitting } };
}

/** As in a program, the library's code that always loads is one chunk, without `node:test`. */
function coreGroup({ input }: { input: Record<string, string> }) {
  const entryPoints = Object.values(input).map((path) => resolve(path));
  const test = (id: string): boolean => !entryPoints.includes(id) && !id.endsWith('node-test.ts');
  return { name: 'core', tags: ['$initial' as const], test };
}

/** The library as Node loads it. */
function library(): RolldownOptions {
  const published = { 'index.js': 'index', 'node-test.cjs': 'node-test', 'jest.cjs': 'jest' };
  const options = forNode('index', 'cjs', {
    ...published,
    'thread.cjs': 'thread',
    'index-fixture.cjs': 'kit/embed/runners/vitest',
  });
  const codeSplitting = { groups: [coreGroup(options)] };
  const define = { 'import.meta.url': `require('${LOCATION}').url` };
  return {
    ...options,
    transform: { ...options.transform, define },
    plugins: [declarations(), esmEntries(Object.keys(published))],
    output: { ...options.output, codeSplitting, cleanDir: true },
  };
}

/** Vitest cannot be required, so its entry point is an ES module that imports the library. */
function vitestEntry(): RolldownOptions {
  const resolveId = (id: string) =>
    id === './kit/embed/runners/vitest.ts' ? { id: './index-fixture.cjs', external: true } : null;
  return {
    ...forNode('vitest', 'esm', { 'vitest.mjs': 'vitest' }),
    plugins: [{ name: 'built-fixture', resolveId }],
  };
}

/**
 * The library for the `module` export condition, which bundlers apply to both `import` and
 * `require`. They can drop unused code only from ES modules. Some versions of Vitest apply the
 * condition too, so every entry point is here, and the files lie beside those that they open.
 */
function libraryForBundlers(): RolldownOptions {
  const entries = ['index', 'node-test', 'jest', 'vitest'].map((name) => [
    `${name}-module.mjs`,
    name,
  ]);
  const options = forNode('index-module', 'esm', Object.fromEntries(entries));
  // An application's CommonJS bundle has no `import.meta.url`.
  const define = { 'import.meta.url': '(import.meta.url ?? fileUrlOf(__filename).href)' };
  const fileUrlOf: [string, string] = ['node:url', 'pathToFileURL'];
  // A bundler skips the whole core chunk if the application imports nothing from it. So
  // the client's chunk includes the modules that the client imports lazily, and the check of Node.
  const groups = [
    { name: 'client', test: /src[\\/](client[\\/]|tls[\\/]dial\.ts|base[\\/]supported-node\.ts)/ },
    coreGroup(options),
  ];
  return {
    ...options,
    transform: { ...options.transform, define, inject: { ...inject, fileUrlOf } },
    plugins: [bundlerInterop()],
    output: { ...options.output, codeSplitting: { groups } },
  };
}

export default defineConfig([
  library(),
  vitestEntry(),
  libraryForBundlers(),
  forNode('backup', 'cjs', { 'backup-process.cjs': 'backup-process' }),
  forNode('relay', 'cjs', { 'relay-process.cjs': 'relay-process' }),
  ...['etcd', 'etcdctl', 'etcdutl'].map(program),
  {
    input: 'src/ui/main.tsx',
    platform: 'browser',
    transform: { target: 'es2023' },
    plugins: [webUiAssets()],
    output: {
      dir: 'dist',
      entryFileNames: 'ui/[name]-[hash:12].js',
      assetFileNames: 'ui/[name]-[hash:12][extname]',
      hashCharacters: 'hex',
      minify: true,
    },
  },
]);
