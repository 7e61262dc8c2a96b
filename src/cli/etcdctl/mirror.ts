/** `make-mirror`: copies a prefix to another cluster, then watches it and replays every change. */

import { errors } from '../../base/errors.ts';
import type { LeaseId } from '../../base/types.ts';
import type { EtcdClient } from '../../client/client.ts';
import type { Lease } from '../../client/concurrency/lease.ts';
import { type KeyValue, keyOf, rangeOf } from '../../client/kv/pairs.ts';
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
      const mirror = new Mirror(call, destination, new Leases(cluster.client(), destination));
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

/** The mirror survives an outage of the destination of about this length. */
const TTL_MIN = 60;
/** Limit: the leases of the source whose TTL is remembered. */
const KNOWN_MAX = 100_000;

/**
 * Makes keys with a lease expire at the destination once the mirror has stopped. Until then, the
 * watch reports each expiry as a deletion, so all keys with the same TTL can share a lease.
 */
class Leases {
  readonly lost = new AbortController();
  readonly #source: EtcdClient;
  readonly #destination: EtcdClient;
  readonly #bySourceId = new Map<bigint, Lease>();
  readonly #byTtl = new Map<number, Lease>();

  constructor(source: EtcdClient, destination: EtcdClient) {
    this.#source = source;
    this.#destination = destination;
  }

  /** Returns the lease at the destination for the keys of the source's lease `id`. */
  async of(id: bigint): Promise<Lease> {
    const known = this.#bySourceId.get(id);
    if (known !== undefined) return known;
    const { grantedTtl } = await this.#source.rpc.leaseTimeToLive({ id: id as LeaseId });
    const ttl = Math.max(TTL_MIN, grantedTtl);
    const lease = this.#byTtl.get(ttl) ?? (await this.#grant(ttl));
    if (this.#bySourceId.size >= KNOWN_MAX) this.#bySourceId.clear();
    this.#bySourceId.set(id, lease);
    return lease;
  }

  async #grant(ttl: number): Promise<Lease> {
    const lease = await this.#destination.lease(ttl);
    const problem = 'the destination may have lost the keys of a lease; start the mirror again';
    lease.signal.onabort = () => this.lost.abort(new CommandError(Exit.ERROR, problem));
    this.#byTtl.set(ttl, lease);
    return lease;
  }
}

/** Rewrites keys to the destination prefix and writes them in batches of up to --max-txn-ops. */
class Mirror {
  written = 0;
  readonly leases: Leases;
  readonly #client: EtcdClient;
  readonly #from: Buffer;
  readonly #to: Buffer;
  readonly #opsMax: number;
  #ops: Operation<unknown>[] = [];

  constructor(call: Call, client: EtcdClient, leases: Leases) {
    const prefix = call.flag('prefix');
    const other = call.isSet('no-dest-prefix') ? '' : call.flag('dest-prefix') || prefix;
    this.leases = leases;
    this.#client = client;
    this.#from = bytesOfWord(prefix);
    this.#to = bytesOfWord(other);
    this.#opsMax = Math.max(1, Number(call.flag('max-txn-ops')));
  }

  async write(type: 'put' | 'delete', pair: KeyValue): Promise<void> {
    if (this.#ops.length >= this.#opsMax) await this.flush();
    const name = Buffer.concat([this.#to, pair.keyBytes.subarray(this.#from.length)]);
    const options = pair.lease === 0n ? {} : { lease: await this.leases.of(pair.lease) };
    this.#ops.push(type === 'delete' ? op.delete(name) : op.put(name, pair.bytes, options));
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
  const resumed = revisionOf(call.flag('rev')) - 1;
  const { header } = await client.rpc.range({ key: keyOf(target.prefix || 'foo') });
  const revision = header?.revision ?? 0;
  let batchBytes = 0;
  for await (const pair of client.range(target, { revision })) {
    // A resumed mirror copies the older keys with a lease again, because no one renews them.
    if (resumed > 0 && (pair.lease === 0n || pair.modRevision > resumed)) continue;
    const size = pair.keyBytes.length + pair.bytes.length;
    batchBytes += size;
    if (batchBytes > COPY_BATCH_BYTES_MAX) {
      await mirror.flush();
      batchBytes = size;
    }
    await mirror.write('put', pair);
  }
  await mirror.flush();
  const request = { ...rangeOf(target), startRevision: (resumed > 0 ? resumed : revision) + 1 };
  const { signal } = mirror.leases.lost;
  for await (const response of new WatchQueue(cluster.connection(), request, { signal })) {
    if (response.compactRevision > 0) throw new CommandError(Exit.ERROR, errors.compacted.message);
    if (response.canceled) throw cancellationOf(response);
    let last = 0;
    for (const event of response.events.map(eventOf)) {
      // Flush between revisions, because a transaction must not write a key twice.
      if (event.modRevision !== last) await mirror.flush();
      last = event.modRevision;
      await mirror.write(event.type, event);
    }
    await mirror.flush();
  }
}
