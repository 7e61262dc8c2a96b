// Unread responses, on every transport: who waits, who never does, and who is reset.

import { spawn } from 'node:child_process';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { ResponseMemory } from '../../../src/base/flow/response-memory.ts';
import { limits } from '../../../src/base/limits.ts';
import { connect as connectClient } from '../../../src/client/client.ts';
import { KV, Lease, Maintenance, Watch } from '../../../src/codec/gen/methods.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import type { Slots } from '../../../src/server/services/slots.ts';
import { referenceProgram } from '../../support/go-programs.mjs';
import { startProxy } from '../../support/proxies.ts';
import { newAccount } from '../../support/response-memory.ts';
import { testServer } from '../../support/test-server.ts';
import { LARGE_BYTES, laterFor, type Member, startMember, until, withLimits } from './member.ts';
import { type Call, Client, TRANSPORTS, type Transport } from './transports.ts';

const MIB = 1024 * 1024;
// The size classes then have 8, 16, 16 and 16 MiB.
vi.hoisted(() => vi.spyOn(process, 'constrainedMemory').mockReturnValue(256 * 1024 * 1024));
const [SMALL, VALUES, LISTS, HUGE] = [20_000, MIB, 8 * MIB, 70 * MIB];
const FILLER = new Uint8Array(HUGE);
const HOUR_MS = 3_600_000;
const LARGE = { key: btoa('large/'), range_end: btoa('large0') };

const unary = ({ api }: Transport) => api === 'gRPC' || api === 'gateway';
const v3 = (transport: Transport) => unary(transport) || transport.api === 'WebSocket';
const listing = (transport: Transport) => unary(transport) || transport.api === 'v2';
const watching = ({ api }: Transport) => api !== 'plain';
const grpc = ({ name }: Transport) => name === 'gRPC';

/** That of the member or proxy under test. */
let responseMemory: ResponseMemory;

/** Stands in for healthy clients that fill the classes of these sizes. Returns what frees them. */
function fill(...sizes: number[]): () => void {
  const calls = sizes.flatMap((bytes) => {
    const [, budget = 0] = limits.responseClasses.find(([largest]) => bytes <= largest) ?? [];
    return Array.from({ length: Math.ceil(budget / bytes) }, () => {
      const call = newAccount(responseMemory);
      laterFor(responseMemory, HOUR_MS, () => call.hold(FILLER.subarray(0, bytes)));
      return call;
    });
  });
  const free = (): void => {
    for (const { connection } of calls) connection.close();
  };
  onTestFinished(free);
  return free;
}

interface Setting {
  readonly member: Member;
  readonly transport: Transport;
  readonly connect: () => Promise<Client>;
}

/** Has the values under `large/`. Tests that change much, or end the member, get their own. */
let shared: Member;
beforeAll(async () => {
  shared = await startMember();
  await shared.putLarge();
});
afterAll(() => shared[Symbol.asyncDispose]());

function on(
  which: (transport: Transport) => boolean,
  name: string,
  test: (setting: Setting) => Promise<void>,
  isAlone = false,
): void {
  it.each(TRANSPORTS.filter(which))(`$name: ${name}`, async (transport) => {
    await using own = isAlone ? await startMember() : null;
    const member = own ?? shared;
    member.warnings.length = 0;
    responseMemory = member.memory;
    await test({ member, transport, connect: () => member.client(transport).connect() });
    member.closeClients();
    await until(() => responseMemory.bytes + responseMemory.waiting + member.sockets.size === 0);
  });
}

const alone: typeof on = (which, name, test) => on(which, name, test, true);

async function expectWhole(call: Call, bytes: number): Promise<void> {
  await until(() => call.outcome !== null);
  expect(call.outcome).toMatch(/^20[01]$/);
  expect(call.text.length).toBeGreaterThan(bytes);
  for (const line of call.text.trim().split('\n')) expect(JSON.parse(line).error).toBeUndefined();
}

/** Starts a call, and stops reading early in its response. */
async function stall(client: Client, start = () => client.read()): Promise<Call> {
  client.wire.pauseAfter(10_000);
  const call = start();
  await until(() => client.wire.tcp.isPaused() && responseMemory.bytes > 0);
  return call;
}

const waiting = (count: number) => until(() => responseMemory.waiting === count);
const values = ({ text }: Call) =>
  [...text.matchAll(/"value":"(.*?)".*?(?="kv"|$)/gm)].map(([, value]) => value);
const resets = ({ warnings }: Member) =>
  warnings.filter((line) => line.startsWith('reset a client'));
const counted = async (member: Member) =>
  Number(
    /^etcd_ext_response_resets_total{reason="stalled"} (\d+)/m.exec(
      await member.ask('GET /metrics'),
    )?.[1] ?? -1,
  );
const pass = (ms: number) => laterFor(responseMemory, ms, () => responseMemory.tick());

describe('a large read', () => {
  on(listing, 'waits for the response budget, and uses none meanwhile', async ({ connect }) => {
    const free = fill(LISTS);
    const filled = responseMemory.bytes;
    const [stays, leaves] = [await connect(), await connect()];
    const call = stays.read();
    leaves.read();
    await waiting(2);
    expect([responseMemory.bytes, call.hasBegun]).toEqual([filled, false]);
    leaves.close();
    await waiting(1);
    free();
    await expectWhole(call, LARGE_BYTES);
  });

  on(
    unary,
    'fails if its deadline passes while it waits for response memory',
    async ({ member, connect, transport }) => {
      await member.put(transport, 'k', 'v'.repeat(100_000));
      const free = fill(VALUES);
      const headers = { 'grpc-timeout': '100m', 'content-type': 'application/grpc' };
      const client = await connect();
      const call =
        transport.api === 'gRPC'
          ? client.http(`POST ${KV.Range.path}`, '\0\0\0\0\x03\n\x01k', headers)
          : client.http('POST /v3/kv/range', '{"key":"aw=="}', { 'grpc-timeout': '100m' });
      await until(() => call.outcome !== null);
      expect([call.outcome, responseMemory.waiting]).toEqual([
        transport.api === 'gRPC' ? 'broken' : '504',
        0,
      ]);
      free();
    },
  );

  on(
    grpc,
    'waits for response memory whether it is sorted, filtered, streamed or in a transaction',
    async ({ connect }) => {
      const free = fill(LISTS);
      const client = await connect();
      const points = Array.from({ length: 7 }, (_, i) => ({
        request_range: { key: btoa(`large/${i}`) },
      }));
      const calls = [
        client.rpc(KV.Range, { ...LARGE, sort_target: 'VALUE', sort_order: 'DESCEND' }),
        client.rpc(KV.Range, { ...LARGE, min_mod_revision: 1, limit: 100 }),
        client.rpc(KV.RangeStream, { ...LARGE, limit: -1 }),
        client.rpc(KV.Txn, { success: [{ request_range: LARGE }] }),
        client.rpc(KV.Txn, { success: points }),
        client.rpc(KV.Txn, { success: [{ request_txn: { success: points } }] }),
      ];
      await waiting(calls.length);
      free();
      for (const call of calls) await expectWhole(call, LARGE_BYTES);
    },
  );

  on(listing, 'does not wait behind much larger or smaller responses', async ({ connect }) => {
    const free = fill(SMALL, VALUES, HUGE);
    await expectWhole((await connect()).read(), LARGE_BYTES);
    free();
  });
});

describe('with clients that read slowly or pause', () => {
  alone(
    grpc,
    'a list larger than every budget blocks no other call, even on its connection',
    async ({ member, connect, transport }) => {
      for (let i = 0; i < 40; i++) await member.put(transport, `large/${i}`, 'v'.repeat(1e6));
      const [lister, other] = [await connect(), await connect()];
      const watches = [lister.watch(), other.watch()];
      await until(() => watches.every(({ hasBegun }) => hasBegun));
      const list = await stall(lister);
      await member.put(transport, 'watched', 'v'.repeat(SMALL));
      await until(() => values(watches[1] as Call).length === 1);
      await expectWhole(other.rpc(KV.Range, { key: btoa('large/0') }), 1e6);
      const put = lister.write(1);
      lister.wire.pauseAfter(1e6);
      await until(async () =>
        (await member.ask('POST /v3/kv/range', { key: btoa('written') })).includes('kvs'),
      );
      lister.wire.tcp.resume();
      await expectWhole(put, 1);
      await until(() => lister.wire.tcp.isPaused());
      expect([values(watches[0] as Call).length, list.outcome]).toEqual([1, null]);
      lister.wire.tcp.resume();
      await expectWhole(list, 40e6);
    },
  );

  alone(
    grpc,
    "Go's client resumes its watch after a reset",
    async ({ member, connect, transport }) => {
      const flags = [`--endpoints=127.0.0.1:${member.port}`, '--keepalive-time=1h'];
      const child = spawn(await referenceProgram('etcdctl'), [...flags, 'watch', 'watched']);
      onTestFinished(() => void child.kill('SIGKILL'));
      let output = '';
      child.stdout.on('data', (data) => {
        output += data;
      });
      await member.put(transport, 'other', 'v'.repeat(100_000));
      await until(async () => (await member.watchers()) === 1);
      await member.put(transport, 'watched', 'first');
      await until(() => output.includes('first'));
      child.kill('SIGSTOP');
      for (let i = 0; i < 5; i++) await member.put(transport, 'watched', `${i}`.padEnd(1e6, 'v'));
      const free = fill(VALUES);
      (await connect()).rpc(KV.Range, { key: btoa('other') });
      await waiting(1);
      pass(limits.responseStallMs);
      expect(resets(member)).toEqual([expect.stringContaining(Watch.Watch.path)]);
      free();
      child.kill('SIGCONT');
      await until(() => output.length > 5e6 || child.exitCode !== null);
      expect(output.match(/^\d/gm)).toEqual(['0', '1', '2', '3', '4']);
      child.kill('SIGKILL');
    },
  );
});

describe('a write that returns large values', () => {
  alone(
    unary,
    'waits for response memory before it is applied',
    async ({ member, connect, transport }) => {
      await member.putLarge([transport.api]);
      const free = fill(LISTS);
      const call = (await connect()).rpc(KV.DeleteRange, { ...LARGE, prev_kv: true });
      await waiting(1);
      const count = () => member.ask('POST /v3/kv/range', { ...LARGE, count_only: true });
      expect(await count()).toContain('"count":"7"');
      free();
      await expectWhole(call, LARGE_BYTES);
      expect(await count()).not.toContain('count');
    },
  );

  on(
    unary,
    'is not reset when its client stalls, even if other calls wait for memory',
    async ({ connect }) => {
      const client = await connect();
      const success = [{ request_put: { key: 'aw==' } }, { request_range: LARGE }];
      const write = await stall(client, () => client.rpc(KV.Txn, { success }));
      const free = fill(LISTS);
      (await connect()).read();
      await waiting(1);
      pass(5 * limits.responseStallMs);
      client.wire.tcp.resume();
      await expectWhole(write, LARGE_BYTES);
      free();
    },
  );
});

describe('while other clients fill every response budget', () => {
  on(unary, 'a conditional update of a large value is served', async ({ connect }) => {
    const free = fill(SMALL, VALUES, LISTS, HUGE);
    const success = [{ request_put: { key: 'aw==' } }];
    const failure = [{ request_range: { key: btoa('large/0') } }];
    await expectWhole((await connect()).rpc(KV.Txn, { success, failure }), 1);
    free();
  });

  alone(
    watching,
    'only large watch events are delayed, and only until the budget for values has room',
    async ({ member, connect, transport }) => {
      const call = (await connect()).watch();
      await until(() => call.hasBegun);
      const written = ['v'.repeat(SMALL), 'v'.repeat(300_000), 'last'];
      const [freeValues, freeOthers] = [fill(VALUES), fill(SMALL, LISTS, HUGE)];
      for (const value of written) await member.put(transport, 'watched', value);
      await until(() => responseMemory.waiting === 1 && values(call).length === 1);
      freeValues();
      await until(() => values(call).length === 3);
      expect(values(call)).toEqual(transport.api === 'v2' ? written : written.map(btoa));
      freeOthers();
    },
  );

  alone(
    grpc,
    'a prev_kv watcher of small values does not wait behind large responses',
    async ({ member, connect }) => {
      const client = connectClient(`127.0.0.1:${member.port}`);
      const keys = Array.from({ length: 1000 }, (_, i) => `deleted/${i}`);
      const puts = await Promise.all(keys.map((key) => client.put(key, 'v'.repeat(SMALL))));
      await Promise.all(keys.map((key) => client.delete(key)));
      await client.close();
      const start_revision = Math.max(...puts.map(({ revision }) => revision)) + 1;
      const watch = {
        key: btoa('deleted/'),
        range_end: btoa('deleted0'),
        start_revision,
        prev_kv: true,
      };
      for (const sizes of [[HUGE], [VALUES, LISTS, HUGE]]) {
        const free = fill(...sizes);
        const call = (await connect()).rpc(Watch.Watch, { create_request: watch });
        let events = 0;
        call.onText = (text) => {
          events += text.split('"prev_kv"').length - 1;
        };
        await until(() => events === keys.length || responseMemory.waiting > 0);
        expect(events).toBe(keys.length);
        free();
      }
    },
  );

  alone(v3, 'a watcher catches up in small responses', async ({ member, connect, transport }) => {
    const written = Array.from({ length: 40 }, (_, i) => `${i}`.padEnd(1000));
    for (const value of written) await member.put(transport, 'history', value);
    const free = fill(SMALL, VALUES, LISTS, HUGE);
    const watch = { key: btoa('history'), start_revision: 1 };
    const call = (await connect()).rpc(Watch.Watch, { create_request: watch });
    await until(() => values(call).length >= written.length);
    expect(values(call)).toEqual(written.map(btoa));
    expect(Math.max(...call.text.split('\n').map(({ length }) => length))).toBeLessThan(16_384);
    free();
  });
});

describe('authorization is checked again for a queued', () => {
  const failureOf = ({ outcome, text }: Call) => (outcome === '200' ? null : `${outcome}${text}`);
  const CALLS = {
    list: [KV.Range, LARGE],
    'read-only transaction': [KV.Txn, { success: [{ request_range: LARGE }] }],
    'write that returns a list': [
      KV.Txn,
      { success: [{ request_put: { key: btoa('large/new') } }, { request_range: LARGE }] },
    ],
  } as const;
  const CHANGES = {
    'another user is added': [(auth: Auth) => auth.addUser('other', 'secret'), null],
    'its role is revoked': [(auth: Auth) => auth.revokeRole('reader', 'readers'), /denied/],
    'its password is changed': [
      (auth: Auth) => auth.changePassword('reader', 'new'),
      /invalid auth token/,
    ],
    'authentication is enabled': [(auth: Auth) => auth.enable(), /user name is empty/],
  } as const;
  type Auth = Member['etcd']['client']['auth'];

  it.each([Maintenance.Snapshot, Maintenance.HashKV])(
    '$name call if authentication is enabled while it waits',
    async (method) => {
      withLimits({ snapshotsMax: 1, hashesMax: 1 });
      await using member = await startMember({ bcryptCost: 4 });
      responseMemory = member.memory;
      let release = () => {};
      const held = new Promise<void>((resolve) => {
        release = resolve;
      });
      for (const slots of member.memory.slotQueues)
        void (slots as Slots).run({ ...LOCAL_CALLER, cancelled: true }, () => held);
      const client = await member.client(TRANSPORTS.find(grpc) as Transport).connect();
      const call = client.rpc(method, {});
      await waiting(1);
      const { auth } = member.etcd.client;
      await auth.addUser('root', 'secret');
      await auth.grantRole('root', 'root');
      await auth.enable();
      release();
      await until(() => call.outcome !== null);
      expect([call.outcome, call.text]).toEqual(['etcdserver: user name is empty', '']);
    },
  );

  describe.each(Object.entries(CALLS))('%s', (_, [method, request]) => {
    it.each(Object.entries(CHANGES))('if, during the wait, %s', async (name, [change, failure]) => {
      await using member = await startMember({ bcryptCost: 4 });
      responseMemory = member.memory;
      await member.putLarge(['gateway']);
      let { auth } = member.etcd.client;
      for (const user of ['root', 'reader']) await auth.addUser(user, 'secret');
      await auth.addRole('readers');
      await auth.grantPermission('readers', 'readwrite', { prefix: 'large/' });
      await auth.grantRole('root', 'root');
      await auth.grantRole('reader', 'readers');
      const headers: Record<string, string> = {};
      if (name !== 'authentication is enabled') {
        await auth.enable();
        const root = connectClient(`127.0.0.1:${member.port}`, {
          username: 'root',
          password: 'secret',
        });
        onTestFinished(() => root.close());
        auth = root.auth;
        const login = { name: 'reader', password: 'secret' };
        headers['authorization'] = JSON.parse(
          await member.ask('POST /v3/auth/authenticate', login),
        ).token;
      }
      const free = fill(LISTS);
      const client = await member
        .client(TRANSPORTS.find(({ name }) => name === 'gateway') as Transport)
        .connect();
      const call = client.http(`POST ${method.post[0]}`, JSON.stringify(request), headers);
      await waiting(1);
      await change(auth);
      free();
      await until(() => call.outcome !== null);
      expect(failureOf(call)?.slice(0, 200) ?? null).toEqual(
        failure && expect.stringMatching(failure),
      );
    });
  });
});

describe('a client that has stopped reading', () => {
  on(
    listing,
    'is reset only after the stall timeout, and only if other calls wait for memory',
    async ({ member, connect }) => {
      const client = await connect();
      const call = await stall(client);
      pass(10 * limits.responseAbandonedMs);
      const free = fill(LISTS);
      (await connect()).read();
      await waiting(1);
      const before = await counted(member);
      pass(10_000);
      expect(resets(member)).toEqual([]);
      pass(limits.responseStallMs);
      expect(resets(member)).toEqual([
        expect.stringMatching(/127\.0\.0\.1.*(range|large)","reason":"stalled"/i),
      ]);
      expect(await counted(member)).toBe(before + 1);
      client.wire.tcp.resume();
      await until(() => call.outcome === 'broken');
      free();
    },
  );

  on(
    v3,
    'shares the memory of its buffered events with other watchers',
    async ({ member, connect, transport }) => {
      for (let id = 0; id < 8; id++) {
        const client = await connect();
        const call = client.watch(id);
        await until(() => call.hasBegun);
        client.wire.tcp.pause();
      }
      withLimits({ streamBufferedBytesMax: 4 * MIB, streamTightBytesMax: 4 * MIB });
      for (let i = 0; i < 10; i++) await member.put(transport, 'watched', `${i}`.repeat(1e6));
      expect(responseMemory.bytes).toBeGreaterThan(3e6);
      // Each watcher has about 4 MiB, and the JSON of all the values has 13 MiB.
      expect(responseMemory.bytes).toBeLessThan(14 * MIB);
      await waiting(0);
    },
  );

  on(
    grpc,
    'loses its connection if it floods the member with responses that cannot wait',
    async ({ member, connect }) => {
      const ID = await member.lease();
      await member.ask('POST /v3/kv/put', { key: btoa('k'.repeat(1e6)), lease: ID });
      const [client, other] = [await connect(), await connect()];
      const ask = (from: Client) => from.rpc(Lease.LeaseTimeToLive, { ID, keys: true });
      const kept = await stall(other, () => ask(other));
      client.wire.tcp.pause();
      for (let i = 0; i < 50; i++) ask(client);
      await until(() => resets(member).length > 0);
      other.wire.tcp.resume();
      await expectWhole(kept, 1e6);
      expect(resets(member)).toEqual([expect.stringContaining('"reason":"overflow"')]);
    },
  );

  on(
    grpc,
    'gets "too many requests" if responses to its watch requests pile up',
    async ({ connect }) => {
      withLimits({ streamBufferedBytesMax: 0, watchesPerStreamMax: 10 });
      const refused = { create_request: { start_revision: -1 } };
      const call = (await connect()).rpc(Watch.Watch, ...Array(2000).fill(refused));
      await until(() => call.outcome !== null);
      expect(call.outcome).toContain('too many requests');
    },
  );
});

it('grpc-proxy delays reads and events while its response budget is full', async () => {
  // In a process of its own, so that only the proxy is short of memory.
  const server = await testServer();
  await server.spawn().ready();
  await using proxy = await startProxy('grpc-proxy', `--endpoints=${server.url}`);
  const ticks = vi.spyOn(ResponseMemory.prototype, 'tick');
  const ofProxy = () => ticks.mock.contexts.find((memory) => memory !== shared.memory);
  await until(() => ofProxy() !== undefined);
  responseMemory = ofProxy() as ResponseMemory;
  ticks.mockRestore();
  const client = await new Client(
    Number(new URL(proxy.url).port),
    TRANSPORTS.find(grpc) as Transport,
  ).connect();
  onTestFinished(() => client.close());
  const watch = client.watch();
  await until(() => watch.hasBegun);
  const free = fill(VALUES, LISTS);
  const [key, written] = [btoa('watched'), ['a', 'b'].map((text) => btoa(text.repeat(100_000)))];
  for (const value of written) await expectWhole(client.rpc(KV.Put, { key, value }), 1);
  const reads = [
    client.rpc(KV.Range, { key }),
    client.rpc(KV.RangeStream, { key }),
    client.rpc(KV.Txn, { success: [{ request_range: { key } }] }),
  ];
  await waiting(4);
  free();
  for (const read of reads) await expectWhole(read, 100_000);
  await until(() => values(watch).length >= 2 && responseMemory.bytes === 0);
  expect(values(watch)).toEqual(written);
});

describe('a shutdown', () => {
  /** Resolves when the member has been shutting down for several heartbeats. */
  async function shutDown(member: Member) {
    withLimits({ closeGraceMs: 0, h2LingerMs: 0 });
    const closed = member.etcd.close();
    const ticks = vi.spyOn(responseMemory, 'tick');
    onTestFinished(() => ticks.mockRestore());
    await Promise.race([closed, until(() => ticks.mock.calls.length > 4)]);
    return { closed };
  }

  alone(listing, 'lets a client finish reading', async ({ member, connect, transport }) => {
    await member.putLarge([transport.api]);
    const client = await connect();
    const call = await stall(client);
    const { closed } = await shutDown(member);
    client.wire.tcp.resume();
    await expectWhole(call, LARGE_BYTES);
    client.close();
    await closed;
  });

  alone(unary, 'lets a backup finish', async ({ member, connect, transport }) => {
    await member.putLarge([transport.api]);
    const client = await connect();
    const call = await stall(client, () => client.rpc(Maintenance.Snapshot, {}));
    const { closed } = await shutDown(member);
    client.wire.tcp.resume();
    await expectWhole(call, LARGE_BYTES);
    client.close();
    await closed;
  });

  it('does not wait for idle connections, or for watches that are not read', async () => {
    // The request timeout is 105 s.
    await using member = await startMember({ electionTimeout: 50_000 });
    responseMemory = member.memory;
    for (const transport of TRANSPORTS.filter(watching)) {
      const [idle, watcher] = [
        await member.client(transport).connect(),
        await member.client(transport).connect(),
      ];
      const call = watcher.watch();
      await until(() => call.hasBegun);
      for (const { wire } of [idle, watcher]) wire.tcp.pause();
    }
    for (const api of ['gateway', 'v2'] as const) {
      for (let i = 0; i < 7; i++) await member.put({ api }, 'watched', 'v'.repeat(1e6));
    }
    expect(responseMemory.bytes).toBeGreaterThan(MIB);
    void member.etcd.close();
    await until(() => member.sockets.size + responseMemory.bytes === 0);
  });
});
