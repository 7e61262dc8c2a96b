/** What a Patroni lab needs before it starts: programs, a user, free ports and its directory. */

import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, readdirSync, realpathSync, renameSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:net';
import { delimiter, dirname, join, resolve } from 'node:path';
import type { Call, CommandError } from '../commands/command.ts';
import { CERTIFICATES, type Plan, portsOf, writeFiles } from './files.ts';
import { type Lab, labError } from './lab.ts';
import { asUser, type User } from './processes.ts';

const NODES_MIN = 2;
const NODES_MAX = 9;
const FIRST_PORT = 12_300;
const PORTS_STEP = 100;
const LABS_MAX = 20;

/** PostgreSQL refuses to run as root. Null if this process is not root. */
export function postgresUser(): User | null {
  if (process.getuid?.() !== 0) return null;
  const script = 'id -u postgres && id -g postgres && echo ~postgres';
  const { status, stdout } = spawnSync('sh', ['-c', script], { encoding: 'utf8' });
  if (status !== 0) throw notInstalled('PostgreSQL');
  const [uid, gid, home = ''] = stdout.split('\n');
  return { uid: Number(uid), gid: Number(gid), home };
}

/** The directory on the PATH, or else that of Debian's newest version. */
export function postgresPrograms(): string {
  const onPath = (process.env['PATH'] ?? '').split(delimiter);
  const debian = '/usr/lib/postgresql';
  const versions = existsSync(debian) ? readdirSync(debian) : [];
  const newestFirst = versions.sort((a, b) => Number(b) - Number(a));
  const folders = [...onPath, ...newestFirst.map((version) => join(debian, version, 'bin'))];
  const postgres = folders.map((folder) => join(folder, 'postgres')).find(existsSync);
  if (postgres === undefined) throw notInstalled('PostgreSQL');
  if (spawnSync('patroni', ['--version']).status !== 0) throw notInstalled('Patroni');
  return dirname(realpathSync(postgres));
}

function notInstalled(what: string): CommandError {
  const advice = 'On Debian: apt-get install postgresql patroni python3-etcd';
  return labError(`${what} is not installed. ${advice}`);
}

/** Falls back to the home of `user` if that user cannot enter the current directory. */
export function folderOf(call: Call, user: User | null): string {
  const folder = resolve(call.flag('dir'));
  if (user === null || call.isGiven('dir')) return folder;
  const { status } = spawnSync('test', ['-x', dirname(folder)], asUser(user));
  return status === 0 ? folder : join(user.home, call.flag('dir'));
}

/** Atomic: an interrupted start leaves no partial lab. */
export async function makeFolder(
  call: Call,
  { folder, binDir, dcs, user }: Pick<Plan, 'folder' | 'binDir' | 'dcs'> & Pick<Lab, 'user'>,
): Promise<void> {
  const nodes = Number(call.flag('nodes'));
  if (nodes < NODES_MIN || nodes > NODES_MAX) {
    throw labError(`--nodes must be from ${NODES_MIN} to ${NODES_MAX}`);
  }
  if (existsSync(folder) && readdirSync(folder).length > 0) {
    throw labError(`${folder} is not empty and is not a lab: choose another --dir`);
  }
  const isTls = call.isSet('tls');
  const isFailsafe = call.isSet('failsafe');
  const firstPort = await freePorts(nodes);
  const password = randomBytes(12).toString('hex');
  const unfinished = `${folder}.new`;
  rmSync(unfinished, { recursive: true, force: true });
  writeFiles({ folder, nodes, dcs, isTls, isFailsafe, firstPort, binDir, password }, unfinished);
  if (isTls) execFileSync('sh', [join(unfinished, CERTIFICATES)], { stdio: 'pipe' });
  if (user !== null) execFileSync('chown', ['-R', `${user.uid}:${user.gid}`, unfinished]);
  renameSync(unfinished, folder);
  call.out(`Wrote commented configuration files to ${folder}\n`);
}

/**
 * The first port of a free range. The last port stays bound while this process runs, so that a lab
 * that starts at the same time takes another range.
 */
async function freePorts(nodes: number): Promise<number> {
  for (let lab = 0; lab < LABS_MAX; lab++) {
    const firstPort = FIRST_PORT + lab * PORTS_STEP;
    const reserved = await listenAt(firstPort + PORTS_STEP - 1);
    if (reserved === null) continue;
    const servers = await Promise.all(portsOf({ nodes, firstPort }).map(listenAt));
    for (const server of servers) server?.close();
    if (!servers.includes(null)) return firstPort;
    reserved.close();
  }
  throw labError(`no free ports from ${FIRST_PORT} on`);
}

/** Null if the port is in use. */
function listenAt(port: number): Promise<Server | null> {
  const server = createServer().unref();
  return new Promise((resolve) => {
    server.once('error', () => resolve(null));
    server.listen(port, '127.0.0.1', () => resolve(server));
  });
}
