/** `make-mirror`: copies a prefix to another cluster, then watches it and replays every change. */

import { errors } from '../../base/errors.ts';
import type { EtcdClient } from '../../client/client.ts';
import { keyOf, rangeOf } from '../../client/kv/pairs.ts';
import { type Operation, op } from '../../client/kv/txn.ts';
import { cancellationOf, eventOf } from '../../client/watch/events.ts';
import { WatchQueue } from '../../client/watch/watch-queue.ts';
import { systemClock } from '../../platform/clock.ts';
import { type Call, type Command, CommandError, Exit } from '../commands/command.ts';
import { int, isSet, text } from '../commands/flags.ts';
import { type Cluster, loginOf, withCluster } from './cluster.ts';
import { UTILITY } from './groups.ts';
import { revisionOf } from './numbers.ts';
import { bytesOfWord } from './words.ts';

const badArgs = (problem: string): CommandError => new CommandError(Exit.BAD_ARGS, problem);

const REPORT_INTERVAL_MS = 30_000;

export const makeMirrorCommand: Command = {
  use: 'make-mirror [options] <destination>',
  short: 'Makes a mirror at the destination etcd cluster',
  group: UTILITY,
  flags: [
    { ...text('prefix', '', 'Key-value prefix to mirror'), takesBytes: true },
    int('rev', 'Specify the kv revision to start to mirror'),
    {
      name: 'max-txn-ops',
      kind: 'uint',
      default: '128',
      usage: 'Maximum number of operations permitted in a transaction during syncing updates.',
    },
    {
      ...text(
        'dest-prefix',
        '',
        'destination prefix to mirror a prefix to a different prefix in the destination cluster',
      ),
      takesBytes: true,
    },
    isSet('no-dest-prefix', 'mirror key-values to the root of the destination cluster'),
    text(
      'dest-cert',
      '',
      'Identify secure client using this TLS certificate file for the destination cluster',
    ),
    text('dest-key', '', 'Identify secure client using this TLS key file'),
    text(
      'dest-cacert',
      '',
      'Verify certificates of TLS enabled secure servers using this CA bundle',
    ),
    isSet('dest-insecure-transport', 'Disable transport security for client connections', true),
    text(
      'dest-user',
      '',
      'Destination username[:password] for authentication (prompt if password is not supplied)',
    ),
    text(
      'dest-password',
      '',
      'Destination password for authentication ' +
        "(if this option is used, --user option shouldn't include password)",
    ),
  ],
  run(given) {
    const [endpoint] = given.args;
    if (given.args.length !== 1 || endpoint === undefined) {
      throw badArgs('make-mirror takes one destination argument');
    }
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      const destination = await destinationOf(cluster, endpoint);
      if (call.isSet('no-dest-prefix') && call.flag('dest-prefix') !== '') {
        throw badArgs(
          '`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one',
        );
      }
      const mirror = new Mirror(call, destination);
      const stop = systemClock.every(REPORT_INTERVAL_MS, () => call.out(`${mirror.written}\n`));
      try {
        await copy(cluster, mirror);
      } finally {
        stop();
      }
    });
  },
};

async function destinationOf(cluster: Cluster, endpoint: string): Promise<EtcdClient> {
  const { call, log } = cluster;
  const login = loginOf(
    call.flag('dest-user'),
    call.flag('dest-password'),
    'Destination Password: ',
    call,
  );
  const [cert, key, cacert] = ['dest-cert', 'dest-key', 'dest-cacert'].map(call.flag);
  const files = { cert: cert ?? '', key: key ?? '', cacert: cacert ?? '' };
  const hasFiles = Object.values(files).some((path) => path !== '');
  const secure = call.isSet('dest-insecure-transport') ? undefined : {};
  const { contextOf } = await import('../commands/certificates.ts');
  const tls = hasFiles ? { secureContext: contextOf(files, log) } : secure;
  return cluster.clientOf(cluster.connectTo(endpoint, { ...login, tls }));
}

/** Rewrites keys to the destination prefix and writes them in batches of up to --max-txn-ops. */
class Mirror {
  written = 0;
  readonly #client: EtcdClient;
  readonly #from: Buffer;
  readonly #to: Buffer;
  readonly #opsMax: number;
  #ops: Operation<unknown>[] = [];

  constructor(call: Call, client: EtcdClient) {
    const prefix = call.flag('prefix');
    const other = call.isSet('no-dest-prefix') ? '' : call.flag('dest-prefix') || prefix;
    this.#client = client;
    this.#from = bytesOfWord(prefix);
    this.#to = bytesOfWord(other);
    this.#opsMax = Math.max(1, Number(call.flag('max-txn-ops')));
  }

  /** Queues a put, or a delete if `value` is null. */
  async write(key: Uint8Array, value: Uint8Array | null): Promise<void> {
    if (this.#ops.length >= this.#opsMax) await this.flush();
    const name = Buffer.concat([this.#to, key.subarray(this.#from.length)]);
    this.#ops.push(value === null ? op.delete(name) : op.put(name, value));
    this.written++;
  }

  async flush(): Promise<void> {
    if (this.#ops.length === 0) return;
    const ops = this.#ops;
    this.#ops = [];
    await this.#client
      .txn()
      .do(...ops)
      .commit();
  }
}

/** Keeps a batch well below the default --max-request-bytes. A larger key-value is sent alone. */
const COPY_BATCH_BYTES_MAX = 256 * 1024;

async function copy(cluster: Cluster, mirror: Mirror): Promise<void> {
  const { call } = cluster;
  const target = { prefix: call.flag('prefix') };
  const client = cluster.client();
  let revision = revisionOf(call.flag('rev')) - 1;
  if (revision <= 0) {
    const { header } = await client.rpc.range({ key: keyOf(target.prefix || 'foo') });
    revision = header?.revision ?? 0;
    let batchBytes = 0;
    for await (const { keyBytes, bytes } of client.range(target, { revision })) {
      const size = keyBytes.length + bytes.length;
      batchBytes += size;
      if (batchBytes > COPY_BATCH_BYTES_MAX) {
        await mirror.flush();
        batchBytes = size;
      }
      await mirror.write(keyBytes, bytes);
    }
    await mirror.flush();
  }
  const request = { ...rangeOf(target), startRevision: revision + 1 };
  for await (const response of new WatchQueue(cluster.connection(), request, {})) {
    if (response.compactRevision > 0) throw new CommandError(Exit.ERROR, errors.compacted.message);
    if (response.canceled) throw cancellationOf(response);
    let last = 0;
    for (const { type, keyBytes, bytes, modRevision } of response.events.map(eventOf)) {
      // Flush between revisions, because a transaction must not write a key twice.
      if (modRevision !== last) await mirror.flush();
      last = modRevision;
      await mirror.write(keyBytes, type === 'delete' ? null : bytes);
    }
    await mirror.flush();
  }
}
