/** Prepares a Patroni lab: finds its programs, user and free ports, and creates its directory. */

import { spawnSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { createServer, type Server } from 'node:net';
import { dirname, join, resolve } from 'node:path';
import { isOlder } from '../../base/patroni-version.ts';
import type { Call, CommandError } from '../../cli/commands/command.ts';
import { describeCommands } from '../config/commands.ts';
import type { ConfigChange } from '../config/differences.ts';
import {
  configOf,
  type Directory,
  dcsOf,
  isLab,
  labError,
  readDirectory,
} from '../config/directory.ts';
import { type Plan, portsOf, writeFiles } from '../config/files.ts';
import { inspectMachine } from '../config/machine.ts';
import { checkOptions, type LabOptions, namesOf } from '../config/options.ts';
import { parseSites, type Sites } from '../config/sites.ts';
import { describeChanges, readConfig, UserConfig } from '../config/user-config.ts';
import { findHaproxy } from './haproxy.ts';
import type { Lab, Print, Programs, Sandbox } from './lab.ts';
import { findProgram, run } from './programs.ts';
import { asUser, type User } from './user.ts';

export const DEFAULT_DIR = 'patroni-lab';
/** The port ranges for labs. All are below the system's ephemeral ports. */
const RANGES = { first: 24_000, count: 87 };
const PORTS_STEP = 100;
/** The file that holds a hash of the user's configuration from which the lab was created. */
const DIGEST = 'config.sha256';

type Options = Omit<LabOptions, 'dir'>;

export interface Prepared {
  readonly sandbox?: Sandbox;
  readonly directory: Directory;
  readonly programs: Programs;
  readonly versions: Lab['versions'];
  readonly sites: Sites;
  readonly isNew: boolean;
  readonly changes: readonly ConfigChange[];
  readonly releasePorts: () => void;
}

export async function prepare(options: LabOptions, print: Print): Promise<Prepared> {
  const folder = resolve(options.dir);
  const isNew = !isLab(folder);
  // An existing lab takes its number of nodes from its files, so `--nodes` is not checked.
  checkOptions(isNew ? options : { ...options, nodes: 9 });
  const given = new UserConfig(options);
  if (options.allowCommands) {
    const file = options.config && { settings: readConfig(options.config) };
    print(describeCommands({ ...options, ...file }));
  }
  const digest = createHash('sha256').update(given.identity).digest('hex');
  const existing = isNew ? null : readDirectory(folder);
  if (existing !== null) checkExisting(existing, options, given.isEmpty ? null : digest);
  const sites = parseSites(options.sites, existing ?? namesOf(options));
  if (options.haproxy) findHaproxy();
  const own = existing === null ? undefined : configOf(existing, 'pg1').postgresql.bin_dir;
  const programs = findPrograms(options, own);
  const common = { programs, sites, isNew, versions: await versionsOf(options, programs) };
  if (existing !== null) {
    print(`Using the existing lab in ${folder}\n`);
    return { ...common, directory: existing, changes: [], releasePorts: () => undefined };
  }
  if (existsSync(folder) && readdirSync(folder).length > 0) {
    throw labError(`${folder} is not empty and is not a lab: choose another --dir`);
  }
  const { postgres } = common.versions;
  const machine = await inspectMachine(programs.binDir, postgres, options.buffersBytesMax);
  const config = new UserConfig(options, machine);
  const { nodes = 3, members = 3, tls: isTls = false } = options;
  const { firstPort, releasePorts } = await freePorts(rangesOf(folder), { nodes, members });
  const dcs = options.dcs === 'etcd' ? 'etcd' : 'etcd3';
  const password = randomBytes(12).toString('hex');
  const { binDir, user } = programs;
  const server = options.etcd ? 'etcd' : options.behavesAsEtcd ? 'as-etcd' : 'etcd-node';
  const plan: Plan = { folder, nodes, members, dcs, isTls, firstPort, binDir, password, server };
  await makeFolder(plan, user, config, digest).catch((error: unknown) => {
    releasePorts();
    throw error;
  });
  print(`Wrote commented configuration files to ${folder}\n${describeChanges(config.changes)}`);
  return { ...common, directory: readDirectory(folder), changes: config.changes, releasePorts };
}

/** Refuses options that differ from the existing lab's, since they would have no effect. */
function checkExisting(lab: Directory, options: LabOptions, digest: string | null): void {
  const refuse = (what: string): never => {
    throw labError(`this lab uses ${what}: delete it or choose another --dir`);
  };
  const { dcs, members, postgresBin } = options;
  if (dcs !== undefined && dcs !== dcsOf(lab, 'pg1')) refuse(`--dcs ${dcsOf(lab, 'pg1')}`);
  if (members && members !== lab.members.length) refuse(`--members ${lab.members.length}`);
  const binDir = configOf(lab, 'pg1').postgresql.bin_dir;
  if (postgresBin && resolve(postgresBin) !== binDir) refuse(`--postgres-bin ${binDir}`);
  const file = join(lab.folder, DIGEST);
  if (digest !== null && !(existsSync(file) && readFileSync(file, 'utf8') === digest)) {
    refuse('another --config');
  }
}

/**
 * Returns the postgres account if this process is root, since PostgreSQL refuses to run as root.
 */
function postgresUser(): User | null {
  if (process.getuid?.() !== 0) return null;
  const script = 'id -u postgres && id -g postgres && echo ~postgres';
  const { status, stdout } = spawnSync('sh', ['-c', script], { encoding: 'utf8' });
  if (status !== 0) throw notInstalled('PostgreSQL');
  const [uid, gid, home = ''] = stdout.split('\n');
  return { uid: Number(uid), gid: Number(gid), home };
}

export function findPrograms({ patroni, postgresBin, etcd }: Options, binDir?: string): Programs {
  const path = patroni?.includes('/') ? resolve(patroni) : undefined;
  const [node = '', self = ''] = process.argv;
  return {
    etcd: etcd ? [etcd.includes('/') ? resolve(etcd) : etcd] : [node, '--no-warnings', self],
    user: postgresUser(),
    binDir: binDir ?? (postgresBin ? resolve(postgresBin) : postgresPrograms()),
    patroni: path ?? (patroni || 'patroni'),
    patronictl: path === undefined ? 'patronictl' : join(dirname(path), 'patronictl'),
  };
}

/** Returns the directory of `postgres` on the PATH, or else of Debian's newest version. */
export function postgresPrograms(): string {
  const debian = '/usr/lib/postgresql';
  const versions = existsSync(debian) ? readdirSync(debian) : [];
  const newestFirst = versions.sort((a, b) => Number(b) - Number(a));
  const folders = newestFirst.map((version) => join(debian, version, 'bin'));
  const postgres = findProgram('postgres', folders);
  if (postgres === undefined) throw notInstalled('PostgreSQL');
  return dirname(realpathSync(postgres));
}

export async function versionsOf(options: Options, programs: Programs): Promise<Lab['versions']> {
  const [patroni, postgres, etcd] = await Promise.all([
    versionOf('Patroni', programs.patroni, programs.user),
    versionOf('PostgreSQL', join(programs.binDir, 'postgres'), programs.user),
    describeEtcd(options, programs.etcd[0]),
  ]);
  return { patroni, postgres, etcd };
}

/** Needs no PostgreSQL, unlike `versionsOf`. */
export const installedPatroni = ({ patroni = 'patroni' }: Options): Promise<string> =>
  versionOf('Patroni', patroni.includes('/') ? resolve(patroni) : patroni, postgresUser());

async function versionOf(what: string, program: string, user: User | null): Promise<string> {
  const options = { cwd: '/', ...asUser(user) };
  const { stdout } = await run(program, ['--version'], options).catch((error) => {
    if (error.code === 'ENOENT' && program === 'patroni') throw notInstalled(what);
    const as = user === null ? '' : ' as the user postgres';
    throw labError(`cannot run ${program}${as}: ${error.message.trim().split('\n').at(-1)}`);
  });
  return /\d[\w.]*/.exec(stdout)?.[0] ?? 'unknown';
}

async function describeEtcd(options: Options, program: string): Promise<string> {
  if (!options.etcd) return options.behavesAsEtcd ? 'etcd-node behaving as etcd 3.7' : 'etcd-node';
  const version = await versionOf('etcd', program, null);
  if (options.dcs === 'etcd' && !isOlder(version, '3.6')) {
    throw labError(
      `etcd ${version} has no v2 API, which Patroni's "etcd" section uses: use "etcd3"`,
    );
  }
  return `etcd ${version} (${program})`;
}

export function notInstalled(what: string): CommandError {
  const advice = 'On Debian: apt-get install postgresql patroni python3-etcd';
  return labError(`${what} is not installed. ${advice}`);
}

export const canEnter = (user: User | null, dir: string): boolean =>
  spawnSync('test', ['-x', dir], asUser(user)).status === 0;

/**
 * Returns the lab's directory. Under root, the default moves to the home of the user postgres if
 * that user cannot enter the current directory.
 */
export function folderOf(call: Call): string {
  const folder = resolve(call.flag('dir'));
  const user = postgresUser();
  if (user === null || call.isGiven('dir') || canEnter(user, dirname(folder))) return folder;
  return join(user.home, call.flag('dir'));
}

/** Creates the lab's directory atomically, so that an interrupted start leaves no partial lab. */
async function makeFolder(plan: Plan, user: User | null, config: UserConfig, digest: string) {
  const parent = dirname(plan.folder);
  mkdirSync(parent, { recursive: true });
  if (user !== null && !canEnter(user, parent)) {
    throw labError(`the user postgres cannot enter ${parent}: choose another --dir`);
  }
  // mkdtemp guarantees a new directory that only its owner can enter.
  const unfinished = mkdtempSync(`${plan.folder}.new-`);
  try {
    writeFiles(plan, unfinished, (text, node) => config.mergeOver(text, node));
    if (!config.isEmpty) writeFileSync(join(unfinished, DIGEST), digest);
    if (user !== null) await run('chown', ['-R', `${user.uid}:${user.gid}`, unfinished]);
    renameSync(unfinished, plan.folder);
  } catch (error) {
    rmSync(unfinished, { recursive: true, force: true });
    throw error;
  }
}

/**
 * Returns the first port of each port range, in the order in which to try them. `folder` rotates
 * the order, so that a new lab is unlikely to take the ports that a stopped lab will need again.
 */
function rangesOf(folder: string): number[] {
  const { first, count } = RANGES;
  const start = createHash('sha256').update(folder).digest().readUInt32BE();
  return Array.from({ length: count }, (_, i) => first + ((start + i) % count) * PORTS_STEP);
}

/**
 * Finds a free port range. Its last port stays bound until `releasePorts`, so that a lab that
 * starts at the same time takes another range.
 */
async function freePorts(ranges: readonly number[], size: Pick<Plan, 'nodes' | 'members'>) {
  for (const firstPort of ranges) {
    const reserved = await listenAt(firstPort + PORTS_STEP - 1);
    if (reserved === null) continue;
    const servers = await Promise.all(portsOf({ ...size, firstPort }).map(listenAt));
    for (const server of servers) server?.close();
    if (!servers.includes(null)) return { firstPort, releasePorts: () => void reserved.close() };
    reserved.close();
  }
  throw labError(`no free ports from ${Math.min(...ranges)} on`);
}

function listenAt(port: number): Promise<Server | null> {
  const server = createServer().unref();
  return new Promise((resolve) => {
    server.once('error', () => resolve(null));
    server.listen(port, '127.0.0.1', () => resolve(server));
  });
}
