// The recordings agree with real builds of the releases. `npm run record-releases` sets UPDATE,
// with which each test first writes its recording again.
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { fill, startMember } from '../../storage/member.ts';
import { scratch } from '../../storage/rows.ts';
import { builtRelease, commitOf, RELEASES } from '../../support/releases.mjs';
import { asOf } from '../../support/versions.ts';
import {
  digestOf,
  IS_UPDATE,
  RECORDINGS,
  recordedData,
  recordedSurface,
  type Surface,
  unpack,
  WITH_DATA,
} from './recordings.ts';
import {
  commandsIn,
  exportsOf,
  helpOf,
  IMPORTS,
  type Method,
  manifestOf,
  namesIn,
  statusesOf,
} from './surface.ts';

const TIMEOUT = { timeout: 1_200_000 };
const NOT_FOUND = 404;
const UNIMPLEMENTED = 12;
/** Commands that their program's own help does not list. */
const UNLISTED = [
  ...['dev', 'run', 'lab'].map((name) => `etcd ${name}`),
  ...['ls', 'history', 'diff', 'export', 'import', 'manual'].map((name) => `etcdctl ${name}`),
];
const PROXIES = ['etcd gateway', 'etcd grpc-proxy'];
const SINCE_0_4 = ['etcd serve', 'etcdctl du'];
const FIRST = ['etcd', 'etcdutl'];
const SECOND = [...FIRST, 'etcdctl', ...UNLISTED];
const FOURTH = [...SECOND, ...PROXIES, ...SINCE_0_4];
/** Where the search for commands starts, and how many names it must find. */
const COMMANDS: Readonly<Record<string, readonly [string[], number]>> = {
  '0.1.0': [FIRST, 120],
  '0.2.0': [SECOND, 350],
  '0.3.0': [[...SECOND, ...PROXIES], 400],
  '0.4.0': [FOURTH, 450],
};

const union = (a: readonly string[] | undefined, b: readonly string[]) => [
  ...new Set([...(a ?? []), ...b]),
];

/** Safety: a later release must not overwrite what an earlier one promised. */
function merge(earlier: object, later: object): object {
  expect({ ...earlier, ...later }).toMatchObject(earlier);
  return Object.assign(earlier, later);
}

function addExports(surface: Surface, release: string): void {
  const { bin, exports } = manifestOf(release);
  merge(surface.bin, bin);
  surface.entryPoints = union(surface.entryPoints, Object.keys(exports));
  for (const expression of IMPORTS) {
    const found = exportsOf(release, expression);
    expect(found).toHaveProperty('startEtcd', 'function');
    surface.exports[expression] = merge(surface.exports[expression] ?? {}, found);
  }
}

async function addCommands(surface: Surface, version: string): Promise<void> {
  const [roots, namesMin] = asOf(version, COMMANDS);
  const commands = [...roots];
  let names = 0;
  for (const command of commands) {
    const help = await helpOf(await builtRelease(version), command);
    names += namesIn(help).length;
    surface.commands[command] = union(surface.commands[command], namesIn(help));
    const children = commandsIn(help).filter((name) => name !== 'help');
    commands.push(...children.map((name) => `${command} ${name}`));
  }
  expect(names, version).toBeGreaterThan(namesMin);
}

async function addRoutes(surface: Surface, release: string): Promise<void> {
  const methods: Method[] = (await import(join(release, 'src/codec/gen/methods.ts'))).methodSchemas;
  const statuses = await statusesOf([process.execPath, join(release, 'dist/etcd.js')], methods);
  const unknown = Object.entries(statuses).filter(([, status]) =>
    [NOT_FOUND, UNIMPLEMENTED].includes(status),
  );
  expect(unknown.map(([path]) => path)).toEqual(['/v3/unknown', '/etcdserverpb.KV/Unknown']);
  merge(surface.statuses, statuses);
  for (const { path, post } of methods) surface.methods[path] = union(surface.methods[path], post);
}

function pack(name: string, cwd: string, files: readonly string[]): void {
  const flags = ['--sparse', '--mtime=@0', '--owner=0', '--group=0', '--numeric-owner'];
  execFileSync('tar', [...flags, '-cJf', join(RECORDINGS, `${name}.tar.xz`), ...files], { cwd });
}

it('the recorded exports, commands and routes match the releases', TIMEOUT, async () => {
  const surface: Surface = {
    releases: RELEASES,
    bin: {},
    entryPoints: [],
    exports: {},
    commands: {},
    methods: {},
    statuses: {},
  };
  for (const version of RELEASES) {
    const release = await builtRelease(version);
    addExports(surface, release);
    await addCommands(surface, version);
    if (version !== RELEASES[0]) await addRoutes(surface, release);
  }
  if (IS_UPDATE) {
    const text = JSON.stringify(surface, null, 1).replace(/\[[^\]]*\]/g, (list) =>
      list.replace(/\n */g, ''),
    );
    writeFileSync(join(RECORDINGS, 'surface.json'), `${text}\n`);
  }
  expect(recordedSurface()).toEqual(surface);
});

it('the recorded type declarations match those of 0.2.0', TIMEOUT, async () => {
  const release = await builtRelease('0.2.0');
  const declarations = readdirSync(join(release, 'dist/esm'), { recursive: true })
    .map((path) => `dist/esm/${path}`)
    .filter((path) => path.endsWith('.d.ts'));
  expect(declarations).toContain('dist/esm/index.d.ts');
  const files = ['docs/api.md', 'dist/esm/package.json', ...declarations.sort()];
  if (IS_UPDATE) pack('declarations', release, files);
  const textsIn = (root: string) => files.map((path) => readFileSync(join(root, path), 'utf8'));
  expect(textsIn(await unpack('declarations'))).toEqual(textsIn(release));
});

/** Each directory has data from before a clean stop, and more from before a crash. */
async function recordData(): Promise<void> {
  const work = await scratch(onTestFinished);
  for (const version of WITH_DATA) {
    const dataDir = join(work, commitOf(version));
    for (const [round, signal] of (['SIGTERM', 'SIGKILL'] as const).entries()) {
      const { client, stop } = await startMember(dataDir, await builtRelease(version));
      await fill(client, round);
      writeFileSync(`${dataDir}.sha256`, await digestOf(client));
      await stop(signal);
    }
  }
  pack('data', work, readdirSync(work));
}

it('each release reads the expected data from its recorded data directory', TIMEOUT, async () => {
  if (IS_UPDATE) await recordData();
  for (const version of WITH_DATA) {
    const { dataDir, digest } = await recordedData(version);
    const { client, stop } = await startMember(dataDir, await builtRelease(version));
    expect(await digestOf(client), version).toBe(digest);
    await stop();
  }
});
