// The settings of the listeners, of client connections and of the APIs.
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import http2 from 'node:http2';
import { createRequire } from 'node:module';
import { connect } from 'node:net';
import { join } from 'node:path';
import { vi } from 'vitest';
import type * as api from '../../../src/index.ts';
import { systemClock } from '../../../src/platform/clock.ts';
import { freeUrl } from '../../support/member-flags.ts';
import { mustPost, post } from '../../support/post.ts';
import { until } from '../../support/until.ts';
import { effect, mediumEffect, noEffect, type Table, testedIn } from './entry.ts';
import { newDirectory, onMember } from './members.ts';
import { ask, frameCounter, PING, SETTINGS, SETTINGS_ACK } from './sockets.ts';

const KEY = { key: btoa('key') };
const ROOT = { name: 'root', password: 'root' };
const first = await freeUrl();
const second = await freeUrl();
const jwtKey = join(newDirectory(), 'jwt.key');
writeFileSync(jwtKey, 'secret');

/** The effect of a setting that chooses the URL under which `path` is served. */
function listensFor(path: string) {
  const statusAt = async (url: string) => (await ask(url + path)).status;
  const observe = onMember(() => Promise.all([first, second].map(statusAt)));
  return effect(observe, [[first], [200, null]], [[second], [null, 200]]);
}

const statusOf = (path: string, body?: object) =>
  onMember(async (etcd) => (await ask(etcd.clientUrls[0] + path, {}, body)).status);

/** Client connections use the system's clock even in manual time, so this moves that clock. */
function skippableTime() {
  const { monotonic } = systemClock;
  let skippedMs = 0;
  const spy = vi.spyOn(systemClock, 'monotonic').mockImplementation(() => monotonic() + skippedMs);
  return {
    skip(ms: number) {
      skippedMs += ms;
    },
    [Symbol.dispose]: () => spy.mockRestore(),
  };
}

async function afterFourSilentMinutes(etcd: api.Etcd): Promise<string> {
  using time = skippableTime();
  const { hostname, port } = new URL(etcd.clientUrls[0] ?? '');
  const socket = connect(Number(port), hostname).on('error', () => undefined);
  const count = frameCounter(socket);
  const roundTrip = async (): Promise<void> => {
    const before = count(SETTINGS_ACK);
    socket.write(SETTINGS, 'hex');
    await until('an acknowledgement', () => socket.closed || count(SETTINGS_ACK) > before);
  };
  socket.write('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
  await roundTrip();
  await etcd.advance(200);
  for (let minute = 0; minute < 4; minute++) {
    time.skip(60_000);
    await etcd.advance(200);
  }
  await roundTrip();
  if (socket.closed) return 'closed';
  socket.destroy();
  return count(PING) > 0 ? 'pinged' : 'left alone';
}

async function mayPingEveryMinute(etcd: api.Etcd): Promise<boolean> {
  using time = skippableTime();
  const session = http2.connect(etcd.clientUrls[0] ?? '').on('error', () => undefined);
  await once(session, 'connect');
  const watch = { ':method': 'POST', ':path': '/etcdserverpb.Watch/Watch', te: 'trailers' };
  session.request({ ...watch, 'content-type': 'application/grpc' }).on('error', () => undefined);
  for (let i = 0; i < 8; i++) {
    time.skip(60_000);
    const error = await new Promise((resolve) => session.ping(resolve));
    if (error !== null || session.destroyed) return false;
  }
  session.destroy();
  return true;
}

/** Observes which requests need no token while authentication is on. */
export const clientSettings = {
  'listen-client-urls': listensFor('/version'),
  'listen-client-http-urls': listensFor('/version'),
  'listen-metrics-urls': listensFor('/health'),
  'listen-peer-urls': listensFor('/members'),
  'socket-reuse-address': noEffect('Node always sets SO_REUSEADDR on a TCP listener on Unix.'),
  'socket-reuse-port': noEffect('Two members on one port would split its clients.'),

  'max-concurrent-streams': effect(
    onMember(async (etcd) => {
      const session = http2.connect(etcd.clientUrls[0] ?? '');
      const [settings] = await once(session, 'remoteSettings');
      session.destroy();
      return settings.maxConcurrentStreams;
    }),
    [3, 3],
    [50, 50],
  ),
  'grpc-keepalive-min-time': effect(onMember(mayPingEveryMinute), ['50s', true], ['2m', false]),
  'grpc-keepalive-interval': effect(
    onMember(afterFourSilentMinutes, { grpcKeepaliveTimeout: 600_000 }),
    ['3m', 'pinged'],
    ['5m', 'left alone'],
  ),
  'grpc-keepalive-timeout': effect(
    onMember(afterFourSilentMinutes, { grpcKeepaliveInterval: 60_000 }),
    ['2m', 'closed'],
    ['4m', 'pinged'],
  ),

  'enable-grpc-gateway': effect(statusOf('/v3/kv/range', KEY), [true, 200], [false, 404]),
  'enable-v2': effect(statusOf('/v2/keys'), [true, 200], [false, 404]),
  'ext-ui': effect(
    async (setting) => {
      // Only the build has the files of the web UI.
      const built: typeof api = createRequire(import.meta.url)('../../../dist/index.js');
      await using etcd = await built.startEtcd(setting);
      return (await ask(`${etcd.clientUrls[0]}/ui/`)).status;
    },
    [true, 200],
    [false, 404],
  ),
  'ext-behave-as': effect(statusOf('/v3alpha/kv/range', KEY), ['etcd-node', 200], ['3.7', 404]),
  'ext-order-seed': testedIn(
    'test/kit/order.medium.test.ts',
    'reproduces the same order for the same value, and gives another order for another value',
  ),
  'max-txn-ops': effect(
    statusOf('/v3/kv/txn', { success: Array(3).fill({ request_range: KEY }) }),
    [2, 400],
    [3, 200],
  ),
  'max-request-bytes': [
    effect(
      statusOf('/v3/kv/put', { ...KEY, value: btoa('v'.repeat(1000)) }),
      [1000, 400],
      [1100, 200],
    ),
    // The transports have limits of their own, which must rise with the setting.
    mediumEffect(
      onMember(async (etcd) => {
        const key = 'k'.repeat(2_200_000);
        const reads = [etcd.client.get(key), mustPost(etcd, 'kv/range', { key: btoa(key) })];
        return (await Promise.allSettled(reads)).map(({ status }) => status);
      }),
      [1_500_000, ['rejected', 'rejected']],
      [2_300_000, ['fulfilled', 'fulfilled']],
    ),
  ],
  'watch-progress-notify-interval': mediumEffect(
    onMember(async (etcd) => {
      const watch = await post(etcd, 'watch', {
        create_request: { ...KEY, progress_notify: true },
      });
      await etcd.advance('6s');
      await mustPost(etcd, 'kv/put', KEY);
      let received = '';
      for await (const chunk of watch.body ?? []) {
        received += Buffer.from(chunk);
        if (received.includes('events')) break;
      }
      return received.split('\n').filter((line) => !/created|events|^$/.test(line)).length;
    }),
    ['4s', 1],
    ['8s', 0],
  ),

  cors: effect(
    onMember(async (etcd) => {
      const headers = { origin: 'http://a.test' };
      const response = await ask(`${etcd.clientUrls[0]}/version`, { headers });
      return response.headers['access-control-allow-origin'];
    }),
    [['http://a.test'], 'http://a.test'],
    [['http://b.test'], undefined],
  ),
  'host-whitelist': effect(
    onMember(async (etcd) => {
      const headers = { host: 'a.test' };
      return (await ask(`${etcd.clientUrls[0]}/v3/kv/range`, { headers }, KEY)).status;
    }),
    [['a.test'], 200],
    [['b.test'], 421],
  ),
  'auth-token': effect(
    onMember(
      async (etcd) => {
        const { token } = await mustPost(etcd, 'auth/authenticate', ROOT);
        const own = await post(etcd, 'kv/range', KEY, { token });
        const altered = await post(etcd, 'kv/range', KEY, { token: `x${token}` });
        return { parts: token.split('.').length, own: own.status, altered: altered.status };
      },
      { auth: true },
    ),
    ['simple', { parts: 2, own: 200, altered: 401 }],
    [`jwt,sign-method=HS256,priv-key=${jwtKey}`, { parts: 3, own: 200, altered: 401 }],
  ),
  'auth-token-ttl': effect(
    onMember(
      async (etcd) => {
        const { token } = await mustPost(etcd, 'auth/authenticate', ROOT);
        await etcd.advance('6s');
        return (await post(etcd, 'kv/range', KEY, { token })).status;
      },
      { auth: true },
    ),
    ['4s', 401],
    ['8s', 200],
  ),
  'bcrypt-cost': effect(
    onMember(async (etcd) => {
      await mustPost(etcd, 'auth/user/add', ROOT);
      const blobs: Uint8Array[] = [];
      for await (const { blob } of etcd.client.rpc.snapshot([{}])) blobs.push(Buffer.from(blob));
      return /\$2.\$(\d\d)\$/.exec(Buffer.concat(blobs).toString('latin1'))?.[1];
    }),
    [4, '04'],
    [5, '05'],
  ),
  'ext-user-requests-per-second': testedIn(
    'src/server/calls/user-limits.test.ts',
    'the rate limit applies to requests through the JSON gateway',
  ),
} satisfies Partial<Table>;
