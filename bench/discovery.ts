/** The rows for the memory of a small store that is listed often, as in service discovery. */

import { setTimeout as sleep } from 'node:timers/promises';
import { keyOf } from '../src/client/kv/pairs.ts';
import { streamMethods, unaryMethods } from '../src/client/rpc.ts';
import { decodeWatchCreateRequest } from '../src/codec/gen/etcdserverpb.ts';
import { decode } from '../src/codec/wire.ts';
import { frame, messagesOf } from '../test/support/grpc.ts';
import type { Member } from './cluster.ts';
import { inParallel } from './processes.ts';
import { check, grouped, type Line, type Row, scaled } from './row.ts';

const PUTS = 11_000;
const PUT_INTERVAL_MS = 10;
const VALUE = Buffer.alloc(100, 'v');
const SERVICES = { key: keyOf('/services/'), rangeEnd: keyOf('/services0') };
const MEMORY: Line = { figure: 'anon', what: 'peak private memory, MiB' };

async function list({ connection }: Member, keys: number): Promise<void> {
  const bytes = await connection.responseBytes(unaryMethods.range, SERVICES);
  check('a list is as large as its values', bytes > keys * VALUE.length, true);
}

function rowOf(keys: number, line: Line): Row {
  return {
    name: `discovery-${keys}`,
    group: 'operations',
    title: (scale) =>
      `${grouped(keys)} keys, a watcher, and ${grouped(scaled(PUTS, scale))} puts with three lists each`,
    lines: [line],
    async measure({ cluster, scale }) {
      const member = await cluster.start(1);
      const { connection } = member;
      const put = (i: number): Promise<unknown> =>
        connection.call(unaryMethods.put, { key: keyOf(`/services/${i % keys}`), value: VALUE });
      await inParallel(keys, 50, put);

      const { watch } = streamMethods;
      const stream = connection.open(watch.path);
      const value = { ...decode(decodeWatchCreateRequest, new Uint8Array(0)), ...SERVICES };
      stream.write(frame(watch.encode({ requestUnion: { case: 'createRequest', value } })));
      const responses = messagesOf(stream);
      await responses.next();

      let anon = 0;
      for (let i = 0; i < scaled(PUTS, scale); i++) {
        const lists = Array.from({ length: 3 }, () => list(member, keys));
        await Promise.all([put(i), ...lists, sleep(PUT_INTERVAL_MS)]);
        const { value: response } = await responses.next();
        check('events of a put', response && watch.decode(response).events.length, 1);
        anon = Math.max(anon, cluster.memory().anon);
      }
      await responses.return();
      return { anon };
    },
  };
}

export const DISCOVERY: readonly Row[] = [
  rowOf(200, { ...MEMORY, limit: 130 }),
  rowOf(2000, MEMORY),
];
