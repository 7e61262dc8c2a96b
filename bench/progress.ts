/**
 * The row for a watch progress request under read load. As in etcd's e2e test of watch delays, the
 * watch shares its connection with ten readers of 5 MB each. The times include the delay of this
 * Node client.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { keyOf } from '../src/client/kv/pairs.ts';
import { streamMethods, unaryMethods } from '../src/client/rpc.ts';
import { decodeWatchCreateRequest } from '../src/codec/gen/etcdserverpb.ts';
import { decode } from '../src/codec/wire.ts';
import { type Connection, frame, messagesOf } from '../test/support/grpc.ts';
import { elapsedMs, inParallel } from './processes.ts';
import { check, type Row, scaled } from './row.ts';
import { median } from './statistics.ts';

const KEYS = 100;
const VALUE = Buffer.alloc(50_000, 'v');
const READERS = 10;
const REQUESTS = 15;
const PAUSE_MS = 100;
const EVERYTHING = { key: keyOf('large/'), rangeEnd: keyOf('large0') };

/** Only counts the bytes, so that this process delays the watch's responses as little as it can. */
async function readAll(connection: Connection): Promise<void> {
  const bytes = await connection.responseBytes(unaryMethods.range, EVERYTHING);
  check('values read', Math.floor(bytes / VALUE.length), KEYS);
}

export const PROGRESS: Row = {
  name: 'progress',
  group: 'operations',
  title: () => 'a progress request beside ten readers of 5 MB',
  lines: [
    { figure: 'medianMs', what: 'median latency, ms' },
    { figure: 'maxMs', what: 'highest latency, ms', limit: 150 },
    { figure: 'reads', what: 'reads per second', isRate: true },
  ],
  async measure({ cluster, scale }) {
    const member = await cluster.start(1);
    const { connection } = member;
    await inParallel(KEYS, READERS, (i) =>
      connection.call(unaryMethods.put, { key: keyOf(`large/${i}`), value: VALUE }),
    );
    const { revision } = await member.state();
    const { watch } = streamMethods;
    const stream = connection.open(watch.path);
    const responses = messagesOf(stream);
    const ask = async (request: Parameters<typeof watch.encode>[0]): Promise<void> => {
      stream.write(frame(watch.encode(request)));
      const { value } = await responses.next();
      check("the watch's revision", value && watch.decode(value).header?.revision, revision);
    };
    const value = { ...decode(decodeWatchCreateRequest, new Uint8Array(0)), key: keyOf('idle') };
    await ask({ requestUnion: { case: 'createRequest', value } });

    const latencies: number[] = [];
    let reads = 0;
    const isRunning = (): boolean => latencies.length < scaled(REQUESTS, scale);
    const reader = async (): Promise<void> => {
      for (; isRunning(); reads++) await readAll(connection);
    };
    const asker = async (): Promise<void> => {
      while (isRunning()) {
        await sleep(PAUSE_MS);
        const request = { requestUnion: { case: 'progressRequest', value: {} } } as const;
        latencies.push(await elapsedMs(() => ask(request)));
      }
    };
    const { ms } = await cluster.timed('reads', () =>
      Promise.all([asker(), ...Array.from({ length: READERS }, reader)]),
    );
    await responses.return();
    return {
      medianMs: median(latencies),
      maxMs: Math.max(...latencies),
      reads: (1000 * reads) / ms,
    };
  },
};
