/** Checks that a program is an etcd that the kit can run, and writes its command lines. */

import { execFile } from 'node:child_process';
import { ValueError } from '../../../base/value-error.ts';
import { flagNames, settingName, specOf } from '../../../config/flags.ts';
import type { GivenSettings } from '../../../config/options.ts';
import { isProgramMissing } from '../../../platform/missing-program.ts';
import { missingStartSettings } from '../../../platform/start-settings.ts';

export interface Program {
  readonly path: string;
  /** Whether it is our own executable, which has the `ext-` flags. */
  readonly isEtcdNode: boolean;
  /** The flags that this version has only with the prefix `experimental-`. */
  readonly experimental: ReadonlySet<string>;
}

const RUN_MS_MAX = 30_000;
const LINES_SHOWN = 40;
const LINE_LENGTH_SHOWN = 500;

/** Each program is inspected once in a process. */
const known = new Map<string, Program>();

/** Rejects with a `ValueError` unless `path` is etcd 3.4 to 3.7, or etcd-node. */
export async function inspect(path: string): Promise<Program> {
  if (process.platform === 'win32') {
    throw new ValueError(`cannot run ${path}: members of another program need Linux or macOS`);
  }
  const program = known.get(path) ?? (await ask(path));
  known.set(path, program);
  return program;
}

async function ask(path: string): Promise<Program> {
  const about = await outputOf(path, '--version');
  const version = /^etcd Version: (\S+)/m.exec(about)?.[1];
  if (version === undefined) {
    const printed = endOf(about.split('\n')) || '(nothing)';
    throw new ValueError(`${path} is not an etcd server. With --version, it printed:\n${printed}`);
  }
  if (!/^3\.[4-7]\./.test(version)) {
    throw new ValueError(`${path} is etcd ${version}, and the kit runs only 3.4 to 3.7`);
  }
  const isEtcdNode = about.includes('etcd-node Version');
  const help = isEtcdNode ? '' : await outputOf(path, '--help');
  const flags = new Set(help.match(/(?<=^\s*--)[\w-]+/gm));
  // etcd 3.5 has this flag, but its help does not list it.
  if (version.startsWith('3.5.')) flags.add('experimental-snapshot-catchup-entries');
  const experimental = flagNames.filter(
    (name) => !flags.has(name) && flags.has(`experimental-${name}`),
  );
  return { path, isEtcdNode, experimental: new Set(experimental) };
}

function outputOf(path: string, flag: string): Promise<string> {
  const options = { env: environment(), timeout: RUN_MS_MAX, killSignal: 'SIGKILL' } as const;
  return new Promise((resolve, reject) => {
    execFile(path, [flag], options, (error, stdout, stderr) => {
      if (error?.syscall === undefined) return resolve(stdout + stderr);
      const isMissing = isProgramMissing(path, error as NodeJS.ErrnoException);
      const reason = isMissing ? 'there is no such program' : error.message;
      reject(new ValueError(`cannot run ${path} as etcd: ${reason}`, { cause: error }));
    }).stdin?.end();
  });
}

/** Like an embedded member, the program takes no setting from the test's `ETCD_` variables. */
function environment(): NodeJS.ProcessEnv {
  const isSetting = (name: string): boolean => /^ETCD_(?!UNSUPPORTED_ARCH$)/.test(name);
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !isSetting(name)));
}

export function memberEnvironment({ isEtcdNode }: Program): NodeJS.ProcessEnv {
  return { ...environment(), ...(isEtcdNode && missingStartSettings()) };
}

export function commandOf(program: Program, settings: GivenSettings): [string, ...string[]] {
  const flags = flagNames.flatMap((name) => {
    const value: unknown = Reflect.get(settings, settingName(name));
    const prefix = program.experimental.has(name) ? 'experimental-' : '';
    return value === undefined ? [] : [`--${prefix}${name}=${specOf(name).kind.show(value)}`];
  });
  return [program.path, ...flags];
}

/** The last lines of a program's output, for an error message. */
export function endOf(lines: readonly string[]): string {
  const shown = lines.slice(-LINES_SHOWN).map((line) => line.slice(0, LINE_LENGTH_SHOWN));
  return shown.join('\n').trim();
}
