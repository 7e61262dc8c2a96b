// A faulty client opens streams until the member refuses them. The limit on their total must be
// reached before the heap is full, and a bystander must not notice.
import { expect } from 'vitest';
import { Election, Lease, Lock, Watch } from '../../../src/codec/gen/methods.ts';
import type { MethodSchema } from '../../../src/codec/schema.ts';
import type { Call } from './transports.ts';
import { MEMORY_MIB, succeed, testUses, times, transportNamed, until } from './use-site.ts';

const TOTAL = (MEMORY_MIB * 1024) / 8;
const WAITER = { name: btoa('queue'), lease: 1 };

/** Each call creates one watcher. */
const KINDS: [MethodSchema, number, (i: number) => object][] = [
  [Watch.Watch, 1, (i) => ({ create_request: { key: btoa(`key/${i}`) } })],
  [Election.Observe, 2, () => ({ name: WAITER.name })],
  [Election.Campaign, 2, () => WAITER],
  [Lock.Lock, 2, () => WAITER],
];

testUses(
  ['gRPC', 'gateway, HTTP/2'].map(transportNamed).flatMap((transport) =>
    KINDS.map(([method, grpcWeight, requestOf]) => ({
      limits: ['HTTP/2 streams'],
      what: `a client calls ${method.name} until it is refused`,
      transport,
      // This raises the shortest lease to 30 s. The bystander shares its process with these streams.
      flags: ['--election-timeout=20000'],
      async run(site) {
        const client = await site.client().connect();
        await succeed([client.rpc(Lease.LeaseGrant, { ID: WAITER.lease, TTL: 3600 })]);
        await site.put('queue/holder', 'value');
        const calls: Call[] = [];
        const ended = () => calls.filter(({ outcome }) => outcome !== null);
        const open = () => site.metric('etcd_debugging_mvcc_watcher_total');
        while (ended().length === 0 && calls.length <= TOTAL) {
          calls.push(...(await times(500, (i) => client.rpc(method, requestOf(calls.length + i)))));
          await until(async () => (await open()) + ended().length > calls.length);
        }
        expect(new Set(ended().map(({ outcome }) => outcome))).toEqual(new Set(['broken']));
        await site.atPeak(await open(), TOTAL / (transport.api === 'gRPC' ? grpcWeight : 4));
      },
    })),
  ),
);
