/** Finds out, before any sandbox starts, which parts of this machine to share and which to hide. */

import { existsSync, readFileSync, readlinkSync, realpathSync } from 'node:fs';
import { homedir } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';
import type { Lab, Programs } from '../cluster/lab.ts';
import { findProgram, run } from '../cluster/programs.ts';
import { findPrograms, versionsOf } from '../cluster/setup.ts';
import { commandsIn, pathsIn } from '../config/commands.ts';
import { labError, valueAt } from '../config/directory.ts';
import { inspectMachine, type Machine } from '../config/machine.ts';
import type { LabOptions } from '../config/options.ts';
import { type Layout, NoSandbox } from './layout.ts';

export interface Host {
  readonly programs: Programs;
  readonly versions: Lab['versions'];
  readonly machine: Machine;
  /** The interpreter of Patroni. */
  readonly python: string;
  readonly tools: Readonly<Record<keyof typeof PACKAGES, string>>;
  /** The only paths that a node can see. They are read-only. */
  readonly shared: readonly string[];
  /**
   * The sockets, pipes and data directories under `shared` that a node must not see. Each maps to
   * the path whose absence in the sandbox verifies that it is hidden.
   */
  readonly hidden: ReadonlyMap<string, string>;
  /** The IDs of the host's namespaces, as the links in /proc/self/ns give them. */
  readonly namespaces: readonly string[];
  readonly env: Readonly<Record<string, string>>;
}

export const NAMESPACES = ['user', 'mnt', 'net', 'pid', 'ipc', 'uts'];
const PACKAGES = { bwrap: 'bubblewrap', ip: 'iproute2', nsenter: 'util-linux', find: 'findutils' };
const SYSTEM = ['/usr', '/etc', '/bin', '/sbin', '/lib', '/lib32', '/lib64'];
const SYSTEM_PATH = ['/usr/local/bin', '/usr/bin', '/bin', '/usr/sbin', '/sbin'];
const SCAN_MS_MAX = 300_000;

export const isWithin = (path: string, directory: string): boolean =>
  path === directory || path.startsWith(directory === '/' ? '/' : `${directory}/`);

const isProgram = (path: string): boolean => findProgram(path, []) !== undefined;

function findTool(name: keyof typeof PACKAGES): string {
  const path = findProgram(name, SYSTEM_PATH);
  if (path === undefined) throw new NoSandbox(`it needs ${name}: install ${PACKAGES[name]}`);
  return path;
}

/** The parts of the installation that a program belongs to, such as a virtual environment. */
function installationOf(program: string): string[] {
  if (!existsSync(program)) return [];
  return [program, realpathSync(program)].flatMap((path) =>
    basename(dirname(path)) === 'bin'
      ? ['bin', 'lib', 'lib64', 'share', 'pyvenv.cfg'].map((part) => join(path, '../..', part))
      : path,
  );
}

/**
 * Finds the host's tools, and the paths to share with a sandbox or hide from it. `extra` has the
 * paths of `--share`. Throws `NoSandbox` if a tool is missing.
 */
export async function inspectHost(
  options: Omit<LabOptions, 'dir'>,
  { machines }: Layout,
  extra: readonly string[],
  signal: AbortSignal,
): Promise<Host> {
  if (process.platform !== 'linux') throw new NoSandbox('it needs Linux');
  const missing = extra.find((path) => !existsSync(path));
  if (missing !== undefined) throw labError(`--share: ${missing} does not exist`);
  const tools = {
    bwrap: findTool('bwrap'),
    ip: findTool('ip'),
    nsenter: findTool('nsenter'),
    find: findTool('find'),
  };
  // Safety: use bin_dir only if it is in /usr or /opt: its programs run unconfined for --version.
  const own = resolve('/', String(valueAt(machines[0]?.settings, 'postgresql.bin_dir')));
  const isInstalled = /^\/(usr|opt)\//.test(own) && isProgram(join(own, 'postgres'));
  const found = findPrograms(options, isInstalled && !options.postgresBin ? own : undefined);
  const versions = await versionsOf(options, found);
  const [patroni = '', patronictl = ''] = [found.patroni, found.patronictl].map(
    (one) => findProgram(one, SYSTEM_PATH) ?? one,
  );
  const python = /^#! *(\S+)/.exec(readFileSync(patroni, 'latin1'))?.[1] ?? '';
  const scripts = (options.allowCommands ? machines : [])
    .flatMap(({ settings }) => [...commandsIn(settings)])
    .flatMap(([, text]) => pathsIn(text))
    .filter(isProgram);
  const { PYTHONPATH = '', LD_LIBRARY_PATH = '' } = process.env;
  const libraries = `${PYTHONPATH}:${LD_LIBRARY_PATH}`.split(':').filter((one) => one[0] === '/');
  const installations = [patroni, patronictl, python, join(found.binDir, 'postgres')].flatMap(
    installationOf,
  );
  const paths = [...SYSTEM, ...installations, found.binDir, ...libraries, ...scripts, ...extra]
    .filter((path) => existsSync(path))
    .flatMap((path) => [resolve(path), realpathSync(path)]);
  const special = paths.find((path) => /^\/((dev|proc|sys|run)(\/|$)|$)/.test(path));
  if (special !== undefined) throw new NoSandbox(`it cannot share ${special}`);
  const shared = [...new Set(paths)].filter(
    (path) => !paths.some((other) => other !== path && isWithin(path, other)),
  );
  return {
    programs: { ...found, patroni, patronictl },
    versions,
    tools,
    shared,
    python: basename(python).startsWith('python') ? python : 'python3',
    machine: await inspectMachine(found.binDir, versions.postgres, options.buffersBytesMax),
    hidden: await findHidden(tools.find, shared, signal),
    namespaces: NAMESPACES.map((kind) => readlinkSync(`/proc/self/ns/${kind}`)),
    env: {
      PATH: [found.binDir, dirname(patroni), ...SYSTEM_PATH].join(':'),
      PYTHONPATH,
      LD_LIBRARY_PATH,
      PYTHONUSERBASE: join(homedir(), '.local'),
    },
  };
}

/**
 * Finds the sockets, pipes and data directories in `shared`. Safety: a read-only mount does not
 * prevent a connection to a socket, or a write to a pipe.
 */
async function findHidden(find: string, shared: readonly string[], signal: AbortSignal) {
  const expression = [
    // Also hide a directory that can be entered but not listed, since it may contain anything.
    '-ignore_readdir_race -type d ! -executable -prune -o -type d ! -readable -prune -print0',
    '-o ( -type s -o -type p -o -name PG_VERSION -o -path */member/wal ) -print0',
  ].flatMap((part) => part.split(' '));
  const options = { cwd: '/', timeout: SCAN_MS_MAX, signal };
  const { stdout } = await run(find, [...shared, ...expression], options).catch((error) => {
    throw new NoSandbox(`it cannot search for sockets to hide: ${error.stderr || error.message}`);
  });
  const found = stdout
    .split('\0')
    .filter((path) => existsSync(path))
    .map((path) => realpathSync(path));
  return new Map(found.map((path) => [path.replace(/\/(PG_VERSION|member\/wal)$/, ''), path]));
}
