/**
 * Defines `snapshot status` and `snapshot restore` for both etcdutl and etcdctl. To keep etcdctl's
 * startup fast, the backend code is imported only when one of these commands runs.
 */

import { humanBytes } from '../../go-forms/human-bytes.ts';
import { yieldToLoop } from '../../platform/clock.ts';
import { type Call, type Command, CommandError, Exit, type Flag } from '../commands/command.ts';
import { join, statOf } from '../commands/files.ts';
import { text } from '../commands/flags.ts';
import { interruptible } from '../commands/interruptible.ts';
import { progressOf } from '../commands/progress.ts';
import { dataDirFlag, onlyArg } from './arguments.ts';
import { printerOf } from './printer.ts';

export const statusCommand: Command = {
  use: 'status <filename>',
  short: 'Gets backend snapshot status of a given file',
  flags: [
    {
      name: 'skip-hash-check',
      kind: 'bool',
      default: 'false',
      usage: 'Do not check the integrity hash, which a file copied from a data directory lacks',
    },
  ],
  run: (call) => printStatus(call, 'etcdutl'),
};

/**
 * Runs `snapshot status`. The `etcdctl` form follows etcdctl 3.4 and 3.5, which print no version
 * and count every record as a key.
 */
export async function printStatus(call: Call, form: 'etcdutl' | 'etcdctl'): Promise<void> {
  const path = onlyArg(call, 'snapshot status');
  const { size } = statOf(path);
  const print = printerOf(call);
  const { snapshotStatus } = await import('./snapshot-status.ts');
  const progress = progressOf('Checking snapshot', 2 * size, process.stderr);
  const status = await snapshotStatus(
    path,
    call.isSet('skip-hash-check'),
    progress.advance,
  ).finally(progress.end);
  const { hash, revision, totalSize } = status;
  const totalKey = form === 'etcdutl' ? status.totalKey : status.totalRecords;
  const versions = form === 'etcdutl' ? [status.version] : [];
  print({
    columns: [
      ['hash', hash.toString(16)],
      ['revision', String(revision)],
      ['total keys', String(totalKey)],
      ['total size', humanBytes(totalSize)],
      ...versions.map((version) => ['version', version] as const),
    ],
    fields: [
      ['Hash', hash],
      ['Revision', revision],
      ['Keys', totalKey],
      ['Size', totalSize],
      ...versions.map((version) => ['Version', version] as const),
    ],
    json: { hash, revision, totalKey, totalSize, version: versions[0] },
  });
}

const restoreFlags: readonly Flag[] = [
  { ...dataDirFlag, usage: 'Path to the output data directory' },
  {
    ...text('wal-dir', '', 'Path to the WAL directory (use --data-dir if none given)'),
    isDirectory: true,
  },
  text(
    'initial-cluster',
    'default=http://localhost:2380',
    'Initial cluster configuration for restore bootstrap',
  ),
  text(
    'initial-cluster-token',
    'etcd-cluster',
    'Initial cluster token for the etcd cluster during restore bootstrap',
  ),
  text(
    'initial-advertise-peer-urls',
    'http://localhost:2380',
    "List of this member's peer URLs to advertise to the rest of the cluster",
  ),
  text('name', 'default', 'Human-readable name for this member'),
  {
    name: 'skip-hash-check',
    kind: 'bool',
    default: 'false',
    usage: 'Ignore snapshot integrity hash value (required if copied from data directory)',
  },
  {
    name: 'initial-memory-map-size',
    kind: 'uint',
    default: '10737418240',
    usage:
      'Initial memory map size of the database in bytes. ' +
      'It uses the default value if not defined or defined to 0',
  },
  {
    name: 'revision',
    kind: 'uint',
    default: '0',
    usage: 'Restore the keys as they were at this revision (default: latest revision)',
  },
  {
    name: 'skip-v2',
    kind: 'bool',
    default: 'false',
    usage: 'Do not restore v2 keys, users and roles',
  },
  {
    ...text('source-wal-dir', '', 'The --wal-dir of the member whose data directory is restored'),
    isDirectory: true,
  },
  {
    name: 'skip-wal',
    kind: 'bool',
    default: 'false',
    usage: 'Restore a data directory without its last writes, which are only in its WAL',
  },
  {
    name: 'bump-revision',
    kind: 'uint',
    default: '0',
    usage: 'How much to increase the latest revision after restore',
  },
  {
    name: 'mark-compacted',
    kind: 'bool',
    default: 'false',
    usage:
      'Mark the latest revision after restore as the point of scheduled compaction ' +
      '(required if --bump-revision > 0, disallowed otherwise)',
  },
];

export const restoreCommand = {
  use: 'restore <filename> --data-dir {output dir} [options]',
  short: 'Restores an etcd member snapshot to an etcd directory',
  flags: restoreFlags,
  async run(call) {
    const { flag, isSet } = call;
    const path = onlyArg(call, 'snapshot restore');
    const bumpRevision = BigInt(flag('bump-revision'));
    if (bumpRevision > 0n !== isSet('mark-compacted')) {
      const problem = '--mark-compacted required if --revision-bump > 0';
      throw new CommandError(Exit.BAD_ARGS, problem);
    }
    const dataDir = flag('data-dir') || `${flag('name')}.etcd`;
    const { restoreSnapshot } = await import('./restore.ts');
    const { consoleLog } = await import('./console-log.ts');
    const bytes = fileBytes(path);
    const progress = progressOf('Restoring snapshot', 2 * bytes, process.stderr);
    await interruptible((signal) =>
      restoreSnapshot({
        path,
        name: flag('name'),
        dataDir,
        walDir: flag('wal-dir') || join(dataDir, 'member', 'wal'),
        initialCluster: flag('initial-cluster'),
        initialClusterToken: flag('initial-cluster-token'),
        initialAdvertisePeerUrls: flag('initial-advertise-peer-urls'),
        skipHashCheck: isSet('skip-hash-check'),
        skipV2: isSet('skip-v2'),
        sourceWalDir: flag('source-wal-dir'),
        skipWal: isSet('skip-wal'),
        revision: Number(flag('revision')),
        bumpRevision,
        memoryMapBytes: Number(flag('initial-memory-map-size')),
        log: consoleLog(call),
        advance: progress.advance,
        yieldToLoop,
        signal,
      }),
    ).finally(progress.end);
  },
} satisfies Command;

/**
 * Returns the file's size, or 0 if it is missing. The restore reports a missing file later, so that
 * errors come in the same order as in etcd.
 */
function fileBytes(path: string): number {
  try {
    return statOf(path).size;
  } catch {
    return 0;
  }
}
