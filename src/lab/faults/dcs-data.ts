/** Backs up the lab's etcd, and restores that backup or wipes etcd's data. */

import { randomBytes } from 'node:crypto';
import {
  existsSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  renameSync,
  writeFileSync,
} from 'node:fs';
import { rm, writeFile } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { yaml } from '../../config/yaml.ts';
import { type Lab, waitingFor } from '../cluster/lab.ts';
import { openClient } from '../cluster/members.ts';
import { run, startIfDown, stopProgram } from '../cluster/programs.ts';
import { forgetQuota } from '../cluster/quota.ts';
import { asUser } from '../cluster/user.ts';
import {
  type Directory,
  endpointOf,
  fileOf,
  labError,
  memberConfigOf,
} from '../config/directory.ts';
import type { Context, Injected } from './faults.ts';
import { raiseTerm, termOnceServing } from './raft-term.ts';

const RESTORE_MS_MAX = 120_000;

const backupOf = ({ folder }: Directory): string => join(folder, 'dcs-backup.db');

export async function backUp({ lab, print }: Context): Promise<void> {
  const member = lab.members.find((name) => lab.processes.has(name));
  if (member === undefined) throw labError('no etcd member is running');
  await using client = openClient(lab);
  const call = { endpoint: endpointOf(lab, member), signal: lab.end.signal };
  const file = backupOf(lab);
  const save = async (): Promise<void> => {
    // A linearizable read shows that this member is up to date.
    await client.count('/', call);
    await writeFile(`${file}.part`, client.maintenance.snapshot(call), { mode: 0o600 });
  };
  await waitingFor(print, () => `a snapshot of ${member}`, save());
  renameSync(`${file}.part`, file);
  lab.timeline.action(`saved a snapshot of etcd to ${file}`);
}

/** Returns the member's data directory, or null if the lab did not create that directory. */
export function ownDataDirOf(lab: Directory, member: string): string | null {
  const { 'data-dir': dataDir = '', 'wal-dir': walDir } = memberConfigOf(lab, member);
  const own = join(lab.folder, member);
  return resolve(lab.folder, dataDir) === own && !walDir ? own : null;
}

export function wipe(context: Context, kind?: string): Promise<Injected> {
  return replaceData(context, kind, 'all data of etcd is deleted', async () => undefined);
}

export function restore(context: Context, kind?: string): Promise<Injected> {
  const { lab } = context;
  if (!existsSync(backupOf(lab))) throw labError('there is no backup: run "backup-dcs" first');
  const etcdutl = join(dirname(realpathSync(process.argv[1] ?? '')), 'etcdutl.js');
  return replaceData(
    context,
    kind,
    'etcd is restored from its backup',
    (member, dataDir, token) => {
      const config = memberConfigOf(lab, member);
      const args = [
        'snapshot',
        'restore',
        backupOf(lab),
        '--name',
        member,
        '--data-dir',
        dataDir,
        '--initial-cluster',
        config['initial-cluster'],
        '--initial-cluster-token',
        token,
        '--initial-advertise-peer-urls',
        config['initial-advertise-peer-urls'],
      ];
      const options = { ...asUser(null), timeout: RESTORE_MS_MAX, signal: lab.end.signal };
      return run(process.execPath, ['--no-warnings', etcdutl, ...args], options);
    },
  );
}

/**
 * Replaces the data of every etcd member with what `prepare` creates. `prepare` runs before the
 * members stop, so the outage is short, and the old data survives if `prepare` fails.
 */
async function replaceData(
  { lab, print }: Context,
  kind: string | undefined,
  text: string,
  prepare: (member: string, dataDir: string, token: string) => Promise<unknown>,
): Promise<Injected> {
  const foreign = lab.members.find((member) => ownDataDirOf(lab, member) === null);
  if (foreign !== undefined) {
    throw labError(`the lab deletes only its own data, and ${foreign}.yml names another directory`);
  }
  const keepsToken = kind === 'same-token';
  const { 'initial-cluster-token': oldToken = 'etcd-cluster' } = memberConfigOf(lab, 'etcd1');
  const token = keepsToken ? oldToken : `lab-${randomBytes(4).toString('hex')}`;
  const oldTerm = keepsToken ? await raiseTerm(lab, print) : Infinity;
  const prepared = mkdtempSync(join(lab.folder, 'restore-'));
  try {
    for (const member of lab.members) {
      const work = prepare(member, join(prepared, member), token);
      await waitingFor(print, () => `the new data of ${member}`, work);
    }
    await Promise.all(lab.members.map((member) => stopProgram(lab, member, 'SIGKILL')));
    for (const member of lab.members) {
      const from = join(prepared, member);
      const to = join(lab.folder, member);
      await rm(to, { recursive: true, force: true });
      if (existsSync(from)) renameSync(from, to);
      setToken(lab, member, token);
    }
  } finally {
    await rm(prepared, { recursive: true, force: true });
  }
  forgetQuota(lab);
  await startIfDown(lab, lab.members);
  return {
    text: `${text}, with ${keepsToken ? 'the same' : 'a new'} cluster token`,
    targets: lab.members,
    async check() {
      if ((await termOnceServing(lab, print)) < oldTerm) return;
      throw labError('the new etcd has reached the old Raft term, so a lower one was not tested');
    },
  };
}

/** A new token changes the cluster ID, which makes Patroni forget the last Raft term it saw. */
function setToken(lab: Lab, member: string, token: string): void {
  const document = yaml().parseDocument(readFileSync(fileOf(lab, member), 'utf8'));
  document.set('initial-cluster-token', token);
  writeFileSync(fileOf(lab, member), document.toString({ lineWidth: 0 }));
}
