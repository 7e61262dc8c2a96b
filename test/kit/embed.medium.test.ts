/** A member inside another program: what `startEtcd` promises. */

import { execFile } from 'node:child_process';
import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { Agent, request } from 'node:http';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { pino } from 'pino';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { limits } from '../../src/base/limits.ts';
import {
  EngineError,
  type Etcd,
  type EtcdOptions,
  startCluster,
  startEtcd,
  ValueError,
} from '../../src/index.ts';
import { post } from '../support/post.ts';

let folder = '';

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'etcd-embed-'));
});

afterAll(async () => {
  await rm(folder, { recursive: true, force: true });
});

async function withEtcd(options: EtcdOptions, use: (etcd: Etcd) => Promise<void>): Promise<void> {
  const etcd = await startEtcd(options);
  try {
    await use(etcd);
  } finally {
    await etcd.close();
  }
}

describe('a member in memory', () => {
  it('is the default without a dataDir, and writes nothing to the working directory', async () => {
    const empty = await mkdtemp(join(folder, 'cwd-'));
    // Workers of vitest cannot change their folder, a process can.
    const script = `
      import { startEtcd } from '${process.cwd()}/dist/index.mjs';
      await (await startEtcd()).close();
      await (await startEtcd({ dataDir: '' })).close();
    `;
    await promisify(execFile)('node', ['--input-type=module', '-e', script], { cwd: empty });
    expect(await readdir(empty)).toEqual([]);
  });

  it('is ready for a linearizable write at once', async () => {
    await withEtcd({ memory: true }, async (etcd) => {
      expect(await etcd.client.put('a', 'b')).toMatchObject({ revision: 2 });
      expect(await etcd.client.get('a')).toBe('b');
    });
  });

  it('runs beside others in one process, each with its own port and data', async () => {
    const members = await Promise.all([1, 2, 3].map(() => startEtcd({ memory: true })));
    const urls = members.flatMap(({ clientUrls }) => clientUrls);
    expect(new Set(urls).size).toBe(3);
    for (const url of urls) expect(url).toMatch(/^http:\/\/127\.0\.0\.1:[1-9]\d*$/);
    const [one, two] = members;
    await one?.client.put('a', 'b');
    expect(await two?.client.get('a')).toBeNull();
    await Promise.all(members.map((member) => member.close()));
  });

  it('is closed by `await using`', async () => {
    let url = '';
    {
      await using etcd = await startEtcd({ memory: true });
      url = must(etcd.clientUrls[0], 'a URL');
      expect((await fetch(`${url}/version`)).status).toBe(200);
    }
    await expect(fetch(`${url}/version`)).rejects.toThrow();
  });

  it('can be closed twice, and then refuses calls', async () => {
    const etcd = await startEtcd({ memory: true });
    await Promise.all([etcd.close(), etcd.close()]);
    await expect(etcd.client.put('a', 'b')).rejects.toThrow('the client is closed');
  });

  it('leaves no request in flight hanging when it closes', async () => {
    const etcd = await startEtcd({ memory: true });
    const answers = Array.from({ length: 50 }, () => post(etcd, 'kv/put', { key: 'YQ==' }));
    const ended = Promise.allSettled(answers);
    await answers[0];
    await etcd.close();
    const settled = await ended;
    // Each was answered, or never got in: nothing hangs, nothing fails half-way.
    for (const answer of settled) if (answer.status === 'fulfilled') await answer.value.json();
    expect(settled.some(({ status }) => status === 'fulfilled')).toBe(true);
  });

  it('closes without waiting for watches or for idle or silent connections', async () => {
    const etcd = await startEtcd({ memory: true });
    const { hostname, port } = new URL(must(etcd.clientUrls[0], 'a URL'));
    const agent = new Agent({ keepAlive: true });
    const idle = request({ hostname, port, path: '/version', agent }).end();
    await new Promise((resolve) => idle.on('response', (res) => res.resume().on('end', resolve)));
    const silent = connect(Number(port), hostname);
    await new Promise((resolve) => silent.on('connect', resolve));
    const watch = await post(etcd, 'watch', { create_request: { key: 'YQ==' } });
    const lines = watch.text();
    // Were one of them waited for, it would be for longer than this test may take.
    const { closeGraceMs } = limits;
    Object.assign(limits, { closeGraceMs: 600_000 });
    await etcd.close().finally(() => Object.assign(limits, { closeGraceMs }));
    const [created, end] = (await lines).trim().split('\n');
    expect(JSON.parse(must(created, 'a line'))).toMatchObject({ result: { created: true } });
    expect(JSON.parse(must(end, 'a second line'))).toMatchObject({
      error: { message: 'etcdserver: server stopped' },
    });
    agent.destroy();
    silent.destroy();
  });
});

describe('a test with fake timers', () => {
  it.each([undefined, 'dataDir'])(
    'can write to and read from an embedded member (storage option: %s)',
    async (where) => {
      vi.useFakeTimers();
      try {
        const options = where === undefined ? {} : { dataDir: join(folder, 'fake-timers') };
        await withEtcd(options, async (etcd) => {
          await etcd.client.put('a', 'b');
          expect(await etcd.client.get('a')).toBe('b');
        });
      } finally {
        vi.useRealTimers();
      }
    },
  );
});

describe('a member on disk', () => {
  it('keeps its IDs, keys and revision across a restart', async () => {
    const dataDir = join(folder, 'kept');
    let ids: string[] = [];
    await withEtcd({ dataDir }, async (etcd) => {
      ids = [etcd.memberId, etcd.clusterId];
      for (let i = 0; i < 100; i++) await etcd.client.put(`k${i}`, 'v');
    });
    await withEtcd({ dataDir }, async (etcd) => {
      expect([etcd.memberId, etcd.clusterId]).toEqual(ids);
      expect(await etcd.client.get('k99')).toBe('v');
      expect(await etcd.client.put('more', 'v')).toMatchObject({ revision: 102 });
    });
  });

  it('refuses a data directory that is in use, and can open it once it is free', async () => {
    const dataDir = join(folder, 'locked');
    await withEtcd({ dataDir }, async () => {
      const error: unknown = await startEtcd({ dataDir }).catch((reason) => reason);
      expect(error).toBeInstanceOf(EngineError);
      expect(error).toMatchObject({ kind: 'locked' });
    });
    await withEtcd({ dataDir }, async (etcd) => {
      await etcd.client.put('a', 'b');
    });
  });

  it('refuses an address that is in use', async () => {
    const taken = createServer();
    await new Promise<void>((resolve) => taken.listen(0, '127.0.0.1', resolve));
    const address = taken.address();
    const port = typeof address === 'object' && address !== null ? address.port : 0;
    const dataDir = join(folder, 'address');
    const listenClientUrls = [`http://127.0.0.1:${port}`];
    await expect(startEtcd({ dataDir, listenClientUrls })).rejects.toThrow(
      `listen tcp 127.0.0.1:${port}: bind: address already in use`,
    );
    await new Promise((resolve) => taken.close(resolve));
    await withEtcd({ dataDir, listenClientUrls }, async (etcd) => {
      expect(etcd.clientUrls).toEqual(listenClientUrls);
    });
  });
});

it.runIf(process.platform === 'linux')(
  'reports the mkdir error if the data directory cannot be created',
  async () => {
    await expect(startEtcd({ dataDir: '/proc/none' })).rejects.toThrow('mkdir /proc/none: ');
  },
);

describe('options', () => {
  it.each([
    [{ port: 2379 }, /^unknown option port: options are etcd's flags in camelCase/],
    [
      { 'listen-client-urls': [] },
      /^unknown option listen-client-urls: did you mean listenClientU/,
    ],
    [{ listenClientUrl: [] }, /^unknown option listenClientUrl: did you mean listenClientUrls\?$/],
    [{ configFile: 'etcd.yaml' }, /^unknown option configFile/],
    [{ extOldPatroni: true }, /^unknown option extOldPatroni: did you mean behaveAs: 'etcd-node'/],
    [
      { listenClientUrls: 'http://127.0.0.1:0' },
      /^option listenClientUrls must be an array, not a/,
    ],
    [{ heartbeatInterval: '100' }, /^option heartbeatInterval must be a number, not a string$/],
    [{ clientTime: 'manual' }, /^clientTime: 'manual' requires time: 'manual'/],
    [{ tls: true, listenClientUrls: ['http://127.0.0.1:0'] }, /^tls: true requires an https URL/],
    [{ auth: { password: 'x' } }, /^auth has no option password, only rootPassword, users$/],
    [{ auth: { users: { app: {} } } }, /^auth.users.app needs a password$/],
    [{ logger: 'loud' }, /^option logger must be a logger/],
    [null, /^options must be an object such as { name: 'a' }, not null$/],
    [2379, /^options must be an object such as { name: 'a' }, not a number$/],
    [{ heartbeatInterval: 0.5 }, /^option heartbeatInterval must be a whole number, not 0.5$/],
    [{ log: 'loud' }, /^option log must be one of debug, info,/],
    [{ keepAlive: 'yes' }, /^option keepAlive must be a boolean, not a string$/],
    [{ maxRequestBytes: 0 }, /^--max-request-bytes is too small for the member to publish/],
    [{ onFatal: 5 }, /^option onFatal must be a function, not a number$/],
  ])(
    'the invalid options %j are rejected with a message that explains the mistake',
    async (options, message) => {
      // As a program without types would call it.
      const error: unknown = await startEtcd(options as EtcdOptions).catch((reason) => reason);
      expect(error).toBeInstanceOf(ValueError);
      expect((error as ValueError).message).toMatch(message);
    },
  );

  it.each([0, 2.5, '3', undefined])('%j is rejected as a cluster size', async (size) => {
    await expect(startCluster(size as number)).rejects.toThrow(/^startCluster needs the number of/);
  });

  it('accept a pino logger, which receives the log lines', async () => {
    const lines: string[] = [];
    const logger = pino({ level: 'info' }, { write: (line) => lines.push(line) });
    await expect(startEtcd({ logger, log: 'info' })).rejects.toThrow('exclude each other');
    await using _ = await startEtcd({ logger });
    const ready = lines.map((line) => JSON.parse(line)).find(({ msg }) => /^ready/.test(msg));
    expect(ready).toMatchObject({ level: 30, msg: 'ready to serve client requests' });
  });

  it('take their default if they are undefined', async () => {
    await withEtcd({ name: undefined } as unknown as EtcdOptions, async (etcd) => {
      expect(etcd.name).toBe('default');
    });
  });
});

describe('fail()', () => {
  it('fails as many matching calls as `times` specifies', async () => {
    await using etcd = await startEtcd();
    etcd.fail({ method: 'put', code: 'RESOURCE_EXHAUSTED', times: 2 });
    await etcd.client.get('a');
    for (let i = 0; i < 2; i++) {
      const refused = expect(etcd.client.put('a', 'b')).rejects;
      await refused.toMatchObject({ code: 'RESOURCE_EXHAUSTED' });
    }
    await etcd.client.put('a', 'b');
    expect(() => etcd.fail({ method: 'putt' as 'put' })).toThrow('unknown method putt');
  });

  it('with isCarriedOut applies the write but returns an error', async () => {
    await using etcd = await startEtcd();
    etcd.fail({ method: 'put', isCarriedOut: true });
    await expect(etcd.client.put('a', 'b')).rejects.toMatchObject({ isOutcomeUnknown: true });
    expect(await etcd.client.get('a')).toBe('b');
  });
});

describe('a store', () => {
  it("and its fork do not see each other's writes", async () => {
    await using etcd = await startEtcd({ seed: { a: '1', b: '2' } });
    await using fork = await etcd.fork();
    await fork.client.put('a', '3');
    await etcd.client.delete('b');
    expect(await etcd.dump()).toEqual({ a: '1' });
    expect(await fork.dump()).toEqual({ a: '3', b: '2' });
  });

  it('and its fork have the same history, and the same hash after the same writes', async () => {
    const seed = Object.fromEntries(Array.from({ length: 3000 }, (_, i) => [`k${i}`, `v${i}`]));
    await using etcd = await startEtcd({ seed });
    const { client } = etcd;
    const lease = await client.lease(1000);
    await client.put('leased', '1', { lease });
    for (const value of ['1', '2', '3']) await client.put('a', value);
    await client.delete({ prefix: 'k1' });
    const { revision } = await client.put('a', '4');
    await client.compact(revision - 2);
    await client.put('k100', 'again');
    await using fork = await etcd.fork();
    await using second = await fork.fork();
    for (const each of [etcd, fork, second]) {
      await each.client.put('a', '5');
      await each.client.delete('k100');
      await each.client.rpc.leaseRevoke({ id: lease.id });
    }
    const hashes = [etcd, fork, second].map((each) => each.client.rpc.hashKV({ revision: 0 }));
    const [one, ...others] = await Promise.all(hashes);
    for (const other of others) {
      const { hash, compactRevision } = must(one, 'a hash');
      expect(other).toMatchObject({ hash, compactRevision });
    }
    expect(await second.history('a')).toEqual(await etcd.history('a'));
    expect(await second.client.get('leased')).toBeNull();
  });

  it('rejects fork() and reset() once it is closed', async () => {
    const etcd = await startEtcd();
    await etcd.close();
    await expect(etcd.reset()).rejects.toThrow('this etcd is closed: start a new one');
    await expect(etcd.fork()).rejects.toThrow('this etcd is closed: start a new one');
  });

  it('returns to its initial keys and revision after a reset', async () => {
    for (const seed of [undefined, { a: '1' }]) {
      await using etcd = await startEtcd(seed === undefined ? {} : { seed });
      const { clientUrls } = etcd;
      const { revision } = await etcd.client.put('b', '2');
      await etcd.reset();
      expect(etcd.clientUrls).toEqual(clientUrls);
      expect(await etcd.dump()).toEqual(seed ?? {});
      expect((await etcd.client.put('b', '2')).revision).toBe(revision);
    }
  });

  it('returns the history of a key, and the changes since a revision', async () => {
    await using etcd = await startEtcd();
    const { revision } = await etcd.client.put('a', '1');
    await etcd.client.put('a', '2');
    await etcd.client.delete('a');
    await etcd.client.put('b', '1');
    const told = (await etcd.history('a')).map(({ type, value }) => [type, value]);
    expect(told).toEqual([
      ['put', '1'],
      ['put', '2'],
      ['delete', ''],
    ]);
    expect(await etcd.history('none')).toEqual([]);
    const changes = { a: { from: '1', to: null }, b: { from: null, to: '1' } };
    expect(await etcd.diff(revision)).toEqual(changes);
    await etcd.client.compact(revision + 1);
    expect((await etcd.history('a')).map(({ type }) => type)).toEqual(['put', 'delete']);
  });

  it('can be seeded from a YAML file or a snapshot', async () => {
    const [yaml, snapshot] = [join(folder, 'seed.yaml'), join(folder, 'seed.db')];
    await writeFile(yaml, 'service/a: 10.0.0.1\nflag: "on"\n');
    await using first = await startEtcd({ seed: yaml });
    await first.client.put('gone', 'x');
    await first.client.delete('gone');
    await writeFile(snapshot, first.client.maintenance.snapshot());
    await using second = await startEtcd({ seed: snapshot });
    expect(await second.dump()).toEqual({ flag: 'on', 'service/a': '10.0.0.1' });
    await writeFile(yaml, 'flag: 1\n');
    await expect(startEtcd({ seed: yaml })).rejects.toThrow('the value of flag must be text');
    await expect(startEtcd({ seed: 'seed.txt' })).rejects.toThrow('must end with .json');
    await writeFile(join(folder, 'SEED.YAML'), 'a: "1"\n  b: "2"\n');
    await expect(startEtcd({ seed: join(folder, 'SEED.YAML') })).rejects.toThrow(/SEED\.YAML.*\d/);
  });
});

describe('the process', () => {
  it('is not kept alive by members that were never closed', async () => {
    const script = `
      import { startCluster, startEtcd } from './dist/index.mjs';
      const etcd = await startEtcd();
      await (await fetch(etcd.clientUrls[0] + '/version')).text();
      await startCluster(3);
      console.log('started');
    `;
    const { stdout } = await promisify(execFile)('node', ['--input-type=module', '-e', script], {
      timeout: 20_000,
    });
    expect(stdout).toBe('started\n');
  });

  it('exits once the member is closed', async () => {
    const script = `
      import { startEtcd } from './dist/index.mjs';
      const etcd = await startEtcd({ memory: true });
      const url = etcd.clientUrls[0];
      const body = JSON.stringify({ key: 'YQ==', value: 'Yg==' });
      const put = await fetch(url + '/v3/kv/put', { method: 'POST', body });
      console.log((await put.json()).header.revision);
      await etcd.close();
    `;
    const run = promisify(execFile);
    const { stdout, stderr } = await run('node', ['--input-type=module', '-e', script], {
      timeout: 20_000,
    });
    expect([stdout, stderr]).toEqual(['2\n', '']);
  });
});

describe('advance()', () => {
  it('expires a one-hour lease only once the hour has passed', async () => {
    await using etcd = await startEtcd({ time: 'manual' });
    const { id } = await etcd.client.rpc.leaseGrant({ ttl: 3600 });
    await etcd.client.put('a', 'b', { lease: id });
    await etcd.advance('59m');
    expect(await etcd.client.get('a')).toBe('b');
    await etcd.advance('2m');
    expect(await etcd.client.get('a')).toBeNull();
  });

  it.each([
    ['soon', /^advance needs a duration such as '30s' or milliseconds, not "soon"$/],
    [-1, /^advance needs a duration/],
  ])('rejects the duration %j', async (duration, message) => {
    await using etcd = await startEtcd({ time: 'manual' });
    await expect(etcd.advance(duration)).rejects.toThrow(message);
  });

  it('is rejected without manual time', async () => {
    await using etcd = await startEtcd();
    await expect(etcd.advance('1s')).rejects.toThrow("start with { time: 'manual' }");
  });
});

describe('a member in a thread of its own', () => {
  it('serves while the main thread blocks, and supports advance, fail and reset', async () => {
    const script = `
      import { execFileSync } from 'node:child_process';
      import { startEtcdInThread, ValueError } from './dist/index.mjs';
      const etcd = await startEtcdInThread({ time: 'manual', seed: { a: '1' } });
      const get = ['dist/etcdctl.js', 'get', 'a', '--endpoints', etcd.clientUrls[0]];
      const told = [String(execFileSync(process.execPath, get))];
      const lease = await etcd.client.lease(3600);
      await etcd.client.put('b', '2', { lease });
      await etcd.advance('2h');
      told.push(await etcd.client.get('b'));
      await etcd.fail({ method: 'get', code: 'INTERNAL' });
      told.push(await etcd.client.get('a').catch(({ code }) => code));
      await etcd.client.put('c', '3');
      await etcd.reset();
      told.push(await etcd.client.getAll({ prefix: '' }));
      await etcd.close();
      const refused = await startEtcdInThread({ port: 1 }).catch((error) => error);
      told.push(refused instanceof ValueError && refused.message.slice(0, 19));
      await startEtcdInThread(); // and forgotten
      console.log(JSON.stringify(told));
    `;
    const words = ['--input-type=module', '-e', script];
    const { stdout } = await promisify(execFile)('node', words, { timeout: 30_000 });
    expect(JSON.parse(stdout)).toEqual([
      'a\n1\n',
      null,
      'INTERNAL',
      { a: '1' },
      'unknown option port',
    ]);
  });
});
