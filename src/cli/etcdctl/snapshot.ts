/** The `snapshot` commands. `save` writes a member's snapshot to a file atomically. */

import type { FileHandle } from 'node:fs/promises';
import { dirname } from 'node:path';
import { ClientError } from '../../client/errors.ts';
import { goDuration } from '../../go-forms/duration.ts';
import { humanBytes } from '../../go-forms/human-bytes.ts';
import { systemClock, timeoutSignal } from '../../platform/clock.ts';
import { fsync } from '../../platform/file-sync.ts';
import { type Call, type Command, CommandError, Exit } from '../commands/command.ts';
import { withEnvironment } from '../commands/environment.ts';
import { pathError } from '../commands/files.ts';
import { interruptible } from '../commands/interruptible.ts';
import { logTo } from '../commands/log.ts';
import { progressOf } from '../commands/progress.ts';
import { statusText } from '../commands/status-text.ts';
import { printStatus, restoreCommand, statusCommand } from '../etcdutl/snapshot-commands.ts';
import { type Cluster, textOf, withCluster } from './cluster.ts';
import { MAINTENANCE } from './groups.ts';
import { hintFor, NO_RESPONSE } from './hints.ts';

const PRIVATE = 0o600;
/** A complete snapshot is a whole number of sectors followed by a SHA-256 digest. */
const SECTOR_BYTES = 512;
const DIGEST_BYTES = 32;

const interrupted = (problem: string): CommandError => new CommandError(Exit.INTERRUPTED, problem);

const examples = `  # Save snapshot to a given file
  etcdctl snapshot save /backup/etcd-snapshot.db
  
  # Get snapshot from given address and save it to file
  etcdctl snapshot save --endpoints=127.0.0.1:3000 /backup/etcd-snapshot.db
  
  # Get snapshot from given address with certificates
  etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/etcd/ca.crt \
--cert=/etc/etcd/etcd.crt --key=/etc/etcd/etcd.key snapshot save /backup/etcd-snapshot.db
  
  # Get snapshot with certain user and password
  etcdctl --user=root --password=password123 snapshot save /backup/etcd-snapshot.db
  
  # Get snapshot from given address with timeout
  etcdctl --endpoints=https://127.0.0.1:2379 --dial-timeout=20s \
snapshot save /backup/etcd-snapshot.db
  
  # Save snapshot with desirable time format
  etcdctl snapshot save /mnt/backup/etcd/backup_$(date +%Y%m%d_%H%M%S).db`;

const saveCommand: Command = {
  use: 'save <filename>',
  short: 'Stores an etcd node backend snapshot to a given file',
  examples,
  run(given) {
    const [path] = given.args;
    if (given.args.length !== 1 || path === undefined) {
      throw new CommandError(Exit.BAD_ARGS, 'snapshot save expects one argument <filename>');
    }
    return withCluster(given, async (cluster) => {
      if (cluster.endpoints.length !== 1) {
        const many = `[${cluster.endpoints.join(' ')}]`;
        throw interrupted(`snapshot must be requested to one selected node, not multiple ${many}`);
      }
      await interruptible((signal) => save(cluster, path, signal));
    });
  },
};

async function save(cluster: Cluster, path: string, interrupt: AbortSignal): Promise<void> {
  // Imported lazily, because this file is loaded with the whole command tree.
  const { lstat, open, rename, rm } = await import('node:fs/promises');
  const { syncOutputDir } = await import('../../platform/disk.ts');
  const { call, log } = cluster;
  if ((await lstat(path).catch(() => null))?.isDirectory()) {
    throw interrupted(`${path} is a directory; give the name of a file`);
  }
  const part = `${path}.part`;
  let file: FileHandle;
  try {
    file = await open(part, 'w', PRIVATE);
  } catch (error) {
    const { message } = pathError('open', part, error);
    throw interrupted(`could not open ${part} (${message})`);
  }
  try {
    log.info('created temporary db file', { path: part });
    // As in etcd, the download has no timeout unless --command-timeout is given.
    const limits = call.isGiven('command-timeout') ? [timeoutSignal(cluster.timeoutMs)] : [];
    const version = await receive(cluster, file, AbortSignal.any([interrupt, ...limits]));
    await fsync(file);
    await file.close();
    await rename(part, path);
    await syncOutputDir(dirname(path));
    log.info('saved', { path });
    call.out(`Snapshot saved at ${path}\n`);
    if (version !== '') call.out(`Server version ${version}\n`);
  } catch (error) {
    if (error instanceof ClientError) {
      if (error.isUnsent) {
        const problem = { error: statusText(error) };
        logTo(call.err, 'client').error('streamer failed to create ClientStream', problem);
      }
      cluster.hint(hintFor(error));
      throw interrupted(textOf(error));
    }
    if (error instanceof DOMException) {
      if (!interrupt.aborted) cluster.hint(NO_RESPONSE);
      throw interrupted('context deadline exceeded');
    }
    throw Error.isError(error) ? interrupted(error.message) : error;
  } finally {
    await file.close().catch(() => undefined);
    await rm(part, { force: true });
  }
}

/** Downloads the snapshot and returns its storage version, which is empty before etcd 3.6. */
async function receive(cluster: Cluster, file: FileHandle, signal: AbortSignal): Promise<string> {
  const { log, endpoints } = cluster;
  const endpoint = endpoints[0] ?? '';
  const since = systemClock.monotonic();
  let progress = progressOf('Saving snapshot', 0, { write: () => undefined });
  let bytes = 0;
  let version = '';
  try {
    for await (const part of cluster.client().rpc.snapshot([{}], { signal })) {
      if (bytes === 0) {
        logTo(cluster.call.err, 'client').info('opened snapshot stream; downloading');
        log.info('fetching snapshot', { endpoint });
        version = part.version;
        const total = part.remainingBytes + part.blob.length;
        progress = progressOf('Saving snapshot', total, process.stderr);
      }
      await file.appendFile(part.blob);
      bytes += part.blob.length;
      progress.advance(part.blob.length);
    }
  } finally {
    progress.end();
  }
  logTo(cluster.call.err, 'client').info('completed snapshot read; closing');
  if (bytes % SECTOR_BYTES !== DIGEST_BYTES) {
    throw interrupted(`sha256 checksum not found [bytes: ${bytes}]`);
  }
  log.info('fetched snapshot', {
    endpoint,
    size: humanBytes(bytes),
    took: goDuration(systemClock.monotonic() - since),
    'etcd-version': version,
  });
  return version;
}

function offline(command: Command, run: (call: Call) => Promise<void>): Command {
  return {
    ...command,
    isExtra: true,
    run: (call) =>
      run(withEnvironment(call, 'ETCDCTL', process.env, logTo(call.err), ['ETCDCTL_API'])),
  };
}

export const snapshotCommand: Command = {
  use: 'snapshot <subcommand>',
  short: 'Manages etcd node snapshots',
  examples,
  group: MAINTENANCE,
  // etcd 3.6 has `status` and `restore` only in etcdutl, but older scripts call them here.
  commands: [
    saveCommand,
    offline(statusCommand, (call) => printStatus(call, 'etcdctl')),
    offline(restoreCommand, restoreCommand.run),
  ],
};
