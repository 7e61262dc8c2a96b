// A member and a proxy with the least memory that the manual allows, which the kernel enforces.
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect } from 'node:http2';
import { expect, it, onTestFinished } from 'vitest';
import { keyOf } from '../../../src/client/kv/pairs.ts';
import { streamMethods, unaryMethods } from '../../../src/client/rpc.ts';
import { WATCH_DEFAULTS } from '../../../src/client/watch/events.ts';
import { Connection, frame, messagesOf } from '../../support/grpc.ts';
import { freePort } from '../../support/ports.ts';
import { mustPost } from '../../support/post.ts';
import { Program } from '../../support/program.ts';
import { testServer } from '../../support/test-server.ts';
import { CAN_LIMIT, limitedMember, SERVER } from './limited-member.ts';
import { MemoryGroup } from './memory-group.ts';

const MEMORY_MIB = 256;
const key = keyOf('key');
const value = randomBytes(1e6);
const { put, range, authenticate } = unaryMethods;
const { watch } = streamMethods;
const WATCH = frame(
  watch.encode({ requestUnion: { case: 'createRequest', value: { ...WATCH_DEFAULTS, key } } }),
);

function connectTo(url: string, token: string | null = null): Connection {
  const connection = new Connection(url, {}, token);
  onTestFinished(() => connection.close());
  return connection;
}

/** Creates `count` watches on one stream. Returns their refusals, and the further responses. */
async function watches(connection: Connection, count: number) {
  const stream = connection.open(watch.path);
  const responses = messagesOf(stream);
  const next = async () => watch.decode((await responses.next()).value as Buffer);
  stream.write(Buffer.concat(Array(count).fill(WATCH)));
  const refusals = new Set<string>();
  for (let i = 0; i < count; i++) refusals.add((await next()).cancelReason);
  refusals.delete('');
  return { refusals: [...refusals], next };
}

it.runIf(CAN_LIMIT)('a member stores the large puts that it has memory for', async () => {
  const member = await limitedMember(MEMORY_MIB);
  await member.spawn().ready();
  const clients = Array.from({ length: 30 }, () => connectTo(member.url));
  await Promise.all(
    clients.map(async (client) => {
      for (let i = 0; i < 3; i++) await client.call(put, { key, value });
    }),
  );
  expect((await connectTo(member.url).call(range, { key, countOnly: true })).header).toMatchObject({
    revision: 1 + 3 * clients.length,
  });
});

it.runIf(CAN_LIMIT)('a member with 512 MiB takes a put of 100 KiB in one round trip', async () => {
  const member = await limitedMember(512);
  await member.spawn().ready();
  const session = connect(member.url);
  onTestFinished(() => session.destroy());
  const [{ initialWindowSize }] = await once(session, 'remoteSettings');
  const request = frame(put.encode({ key, value: value.subarray(0, 100 * 1024) }));
  expect(initialWindowSize).toBeGreaterThan(request.length);
});

it.runIf(CAN_LIMIT).each([MEMORY_MIB, 512])(
  'a member with %i MiB refuses only the excess of a burst of large puts',
  async (mib) => {
    const member = await limitedMember(mib);
    await member.spawn().ready();
    const clients = Array.from({ length: 200 }, () => connectTo(member.url));
    const bystander = connectTo(member.url);
    for (let round = 0; round < 5; round++) {
      const burst = [...clients, ...clients, ...clients].map((client) =>
        client.call(put, { key, value }).then(() => 'stored', String),
      );
      let isOver = false;
      const outcomes = Promise.all(burst).finally(() => {
        isOver = true;
      });
      const bystanders = [200, 2000, 40_000].map(async (bytes) => {
        const small = { key: keyOf('bystander'), value: value.subarray(0, bytes) };
        const json = { key: btoa('bystander'), value: small.value.toString('base64') };
        while (!isOver)
          await Promise.all([bystander.call(put, small), mustPost(member, 'kv/put', json)]);
      });
      await Promise.all(bystanders);
      expect([...new Set(await outcomes)].sort()).toEqual([
        expect.stringMatching(/gRPC status 8: .*too.many.requests/),
        'stored',
      ]);
    }
    await bystander.call(put, { key, value });
  },
);

it.runIf(CAN_LIMIT)('a member refuses the watches that it has no memory for', async () => {
  const member = await limitedMember(MEMORY_MIB);
  await member.spawn().ready();
  const refusals = [];
  for (let i = 0; i < 6; i++)
    refusals.push((await watches(connectTo(member.url), 50_000)).refusals);
  expect(refusals).toEqual([[], ...Array(5).fill([expect.stringContaining('too many watches')])]);
  const bystander = connectTo(member.url);
  expect((await watches(bystander, 1)).refusals).toEqual([]);
  await bystander.call(range, { key });
});

it.runIf(CAN_LIMIT)(
  'a proxy sends a large value to 400 watchers with their own tokens',
  async () => {
    const member = await testServer({ flags: ['--bcrypt-cost=4'] });
    await member.spawn().ready();
    const root = { name: 'root', password: 'secret' };
    await mustPost(member, 'auth/user/add', root);
    await mustPost(member, 'auth/user/grant', { user: 'root', role: 'root' });
    await mustPost(member, 'auth/enable', {});
    const address = `127.0.0.1:${await freePort()}`;
    const group = new MemoryGroup(MEMORY_MIB);
    onTestFinished(() => group.remove());
    const flags = [`--listen-addr=${address}`, `--endpoints=${member.endpoint}`];
    const proxy = new Program(group.within([...SERVER, 'grpc-proxy', 'start', ...flags]));
    onTestFinished(() => proxy.close());
    await proxy.saw('started gRPC proxy');

    const anonymous = connectTo(member.url);
    const logIn = async (url: string) =>
      connectTo(url, (await anonymous.call(authenticate, root)).token);
    const watchers = [];
    for (let i = 0; i < 400; i++) watchers.push(await watches(await logIn(`http://${address}`), 1));
    const writer = await logIn(member.url);
    for (let round = 0; round < 3; round++) {
      await writer.call(put, { key, value });
      const counts = watchers.map(async ({ next }) => (await next()).events.length);
      expect(await Promise.all(counts)).toEqual(Array(400).fill(1));
    }
  },
);
