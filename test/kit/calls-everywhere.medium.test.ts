// The call log, holds and faults work alike through each way to the kit, for each kind of client.
import { describe, expect, it, onTestFinished } from 'vitest';
import { connect, type Etcd, type EtcdInThread } from '../../src/index.ts';
import { startControl } from '../../src/kit/control/server.ts';
import { controlCaller, type Described } from '../support/control.ts';
import { post as gateway, gatewayPut } from '../support/post.ts';
import { PROBED, startEtcd, startEtcdInThread } from '../support/probed-kit.ts';

const MANUAL = { time: 'manual' } as const;
const timeout = '1m';

/** A store whose methods are requests to the control API. */
async function overHttp(options = {}): Promise<EtcdInThread> {
  const control = await startControl();
  const { post } = controlCaller(control);
  const handle = (described: Described): object =>
    new Proxy(described, {
      get(_, name) {
        if (typeof name === 'symbol') return () => control[Symbol.asyncDispose]();
        if (name === 'then' || name in described) return Reflect.get(described, name);
        return async (given?: object) => {
          const fields = name === 'delay' || name === 'advance' ? { duration: given } : given;
          const body = await post(`${described.path}/${name}`, fields);
          return body.path === undefined ? Object.values(body)[0] : handle(body);
        };
      },
    });
  return handle(await post('/stores', { ...PROBED, ...MANUAL, ...options })) as EtcdInThread;
}

const KITS: Record<string, (options?: object) => Promise<Etcd | EtcdInThread>> = {
  'in process': (options) => startEtcd({ ...MANUAL, ...options }),
  'in a thread': (options) => startEtcdInThread({ ...MANUAL, ...options }),
  'over the control API': overHttp,
};

interface Client {
  /** Whether it succeeded. */
  put(key: string): Promise<boolean>;
  /** The list fills with the keys of the events. */
  watch(): string[];
}

const CLIENTS: Record<string, (to: Pick<Etcd, 'clientUrls'>) => Client> = {
  grpc({ clientUrls }) {
    const client = connect(clientUrls, { timeoutMs: 60_000 });
    onTestFinished(() => client.close());
    return {
      put: (key) => client.put(key, '1').then(Boolean, () => false),
      watch: () =>
        collected(async (keys) => {
          for await (const { key } of client.watch({ prefix: 'w/' })) keys.push(key);
        }),
    };
  },
  gateway: (to) => ({
    put: async (key) => (await gatewayPut(to, key)).ok,
    watch: () =>
      collected(async (keys) => {
        const range = { key: btoa('w/'), range_end: btoa('w0') };
        for await (const chunk of (await gateway(to, 'watch', { create_request: range })).body ??
          []) {
          const found = String(Buffer.from(chunk)).matchAll(/"key":"(.*?)"/g);
          for (const [, key = ''] of found) keys.push(atob(key));
        }
      }),
  }),
};

function collected(read: (keys: string[]) => Promise<void>): string[] {
  const keys: string[] = [];
  read(keys).catch((error: unknown) => keys.push(String(error)));
  return keys;
}

describe.each(Object.entries(KITS))('the test kit, used %s,', (_, start) => {
  it.each(Object.entries(CLIENTS))(
    'logs, fails and holds the calls of a %s client',
    async (protocol, open) => {
      await using etcd = await start();
      const link = await etcd.link({ name: 'app' });
      const [app, other] = [open(link), open(etcd)];

      // A fault on a link and a prefix spares other clients and other keys.
      await link.fail({ method: 'put', prefix: 'b/', isCarriedOut: true, code: 'CANCELLED' });
      const results = [await other.put('b/0'), await app.put('a'), await app.put('b/1')];
      expect(results).toEqual([true, true, false]);
      expect(await link.calls({ method: 'put' })).toMatchObject([
        { link: 'app', protocol, keys: ['a'], outcome: 'OK', revision: 3, fault: null },
        { keys: ['b/1'], outcome: 'CANCELED', revision: 4, fault: 'fail' },
      ]);
      expect(await etcd.calls({ prefix: 'b/' })).toMatchObject([{ link: null }, { link: 'app' }]);

      for (const isCarriedOut of [false, true]) {
        const key = `held/${isCarriedOut}`;
        const hold = await etcd.hold({ key, isCarriedOut });
        const put = app.put(key);
        expect(await hold.reached({ timeout })).toMatchObject({ keys: [key], outcome: 'HELD' });
        const overtaking = app.put('a').then(() => 'overtaken');
        expect(await Promise.race([put, overtaking])).toBe('overtaken');
        expect(key in (await etcd.dump())).toBe(isCarriedOut);
        await hold.release();
        expect([await put, key in (await etcd.dump())]).toEqual([true, true]);
      }

      const [stale, fresh] = [app.watch(), other.watch()];
      await etcd.waitForCall({ method: 'watch', key: 'w/1', count: 2, timeout });
      const events = await link.hold({ method: 'watchEvent', key: 'w/1' });
      for (const key of ['w/1', 'w/2']) await app.put(key);
      await events.reached({ timeout });
      await expect.poll(() => fresh).toEqual(['w/1', 'w/2']);
      expect(stale).toEqual([]);
      await events.release();
      await expect.poll(() => stale).toEqual(['w/1', 'w/2']);

      // Nothing advances manual time here.
      await link.delay('5ms');
      await etcd.disturbDisk({ delay: '5ms' });
      expect(await app.put('late')).toBe(true);
      expect((await etcd.callLog()).text).toMatch(
        /app.delay\("5ms"\).* put "late": OK revision 11/s,
      );
    },
    120_000,
  );

  it('matches calls by isWrite, and lists near misses for a fault that was never hit', async () => {
    await using etcd = await start();
    const txn = async (operation: object) =>
      (await gateway(etcd, 'kv/txn', { success: [operation] })).status;
    const [read, write] = [{ request_range: { key: 'YQ==' } }, { request_put: { key: 'YQ==' } }];
    await etcd.fail({ method: 'put' });
    await etcd.fail({ isWrite: true });
    expect([await txn(read), await txn(write), await txn(write)]).toEqual([200, 503, 200]);
    expect(await etcd.calls({ isWrite: true })).toMatchObject([{ fault: 'fail' }, { fault: null }]);
    expect(await etcd.waitForCall({ isWrite: false })).toMatchObject({ revision: 1 });
    const hold = await etcd.hold({ isWrite: true });
    const held = txn(write);
    await hold.reached({ timeout });
    await hold.release();
    await held;
    expect((await etcd.callLog({ last: 0 })).unhitFaults).toEqual([
      {
        id: expect.any(Number),
        text: 'default.fail({"method":"put"})',
        nearMisses: [expect.stringContaining('2 more like it'), expect.stringContaining('txn')],
        message: expect.stringContaining('was never hit'),
      },
    ]);
  });

  it('logs a cancelled lock call, and a lease expiry', async () => {
    await using etcd = await start({ auth: { rootPassword: 'secret' } });
    const login = await gateway(etcd, 'auth/authenticate', { name: 'root', password: 'secret' });
    const { token } = (await login.json()) as { token: string };
    const abort = new AbortController();
    const options = { token, signal: abort.signal };
    for (const ID of [7, 8]) await gateway(etcd, 'lease/grant', { ID, TTL: ID }, options);
    await gateway(etcd, 'lock/lock', { name: 'YQ==', lease: 7 }, options);
    const waiting = gateway(etcd, 'lock/lock', { name: 'YQ==', lease: 8 }, options).catch(String);
    await expect.poll(async () => Object.keys(await etcd.dump())).toHaveLength(2);
    abort.abort();
    await waiting;
    expect(await etcd.waitForCall({ method: 'lock', count: 2 })).toHaveProperty(
      'isAbandoned',
      true,
    );
    await etcd.advance('7500ms');
    const { entries } = await etcd.callLog();
    expect(entries.at(-1)).toMatchObject({ type: 'lease', lease: '7' });
  });
});
