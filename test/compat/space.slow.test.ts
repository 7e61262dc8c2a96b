// Compares quota, compaction and defragmentation with etcd step by step: client responses, log
// lines and their fields. Sizes and times are masked.
import { afterEach, describe, expect, it } from 'vitest';
import { post, postJson } from '../support/post.ts';
import { Server } from '../support/server.ts';
import { until } from '../support/until.ts';
import { findBinaries } from './binaries.ts';
import { httpRequest } from './http-client.ts';

const { node, go, exact } = await findBinaries();
const VALUE_BYTES = 32 * 1024;

let servers: Server[] = [];

async function startBoth(flags: readonly string[]): Promise<readonly Server[]> {
  if (go === null) throw new Error('no etcd to compare with: set ETCD_GO_CMD');
  for (const [label, command] of [
    ['ours', node],
    ['etcd', go],
  ] as const) {
    servers.push(await Server.start({ label, command, flags }));
  }
  return servers;
}

afterEach(async () => {
  await Promise.all(servers.map((server) => server.close()));
  servers = [];
});

const base64 = (text: string): string => Buffer.from(text).toString('base64');

const put = (server: Server, key: string, bytes: number): Promise<Response> =>
  post(server, 'kv/put', { key: base64(key), value: base64('v'.repeat(bytes)) });

/** The message of the error that a client gets, or an empty string if the call succeeds. */
async function errorOf(call: Promise<Response>): Promise<string> {
  const response = await call;
  const { message } = JSON.parse(await response.text());
  return response.status === 200 ? '' : String(message);
}

const statusOf = (server: Server): Promise<Record<string, unknown>> =>
  postJson(server, 'maintenance/status');

/** Each line of these texts: level, text, and its fields with numbers and times masked. */
function linesOf({ log }: Server, texts: RegExp): string[] {
  const found: string[] = [];
  for (const line of log.split('\n')) {
    if (!line.startsWith('{')) continue;
    const { level, ts: _, caller: __, msg, ...fields } = parsed(line);
    if (typeof msg !== 'string' || !texts.test(msg)) continue;
    const shown = Object.entries(fields).map(([name, value]) => `${name}=${masked(name, value)}`);
    found.push(`${level} ${msg}: ${shown.join(' ')}`);
  }
  return found;
}

/** The first line kept of the log may be cut. */
function parsed(line: string): Record<string, unknown> {
  try {
    return JSON.parse(line);
  } catch {
    return {};
  }
}

function masked(name: string, value: unknown): string {
  if (['path', 'took', 'hash'].includes(name)) return name.toUpperCase();
  if (name.startsWith('quota') || name.includes('threshold')) return String(value);
  if (typeof value === 'number') return 'N';
  return String(value).replace(/^-?[\d.]+ [kM]?B$/, 'SIZE');
}

/** The same steps on both, one after the other; what they give must be equal. */
async function compare(steps: (server: Server) => Promise<unknown>): Promise<void> {
  const [ours, etcd] = servers;
  if (ours === undefined || etcd === undefined) throw new Error('two servers are compared');
  const [mine, its] = [await steps(ours), await steps(etcd)];
  expect(mine).toEqual(its);
}

describe.runIf(exact)('backend space', { timeout: 240_000 }, () => {
  it('exhaustion raises NOSPACE, which survives a restart and clears after compact, defrag and disarm', async () => {
    await startBoth(['--quota-backend-bytes=524288']);
    await compare(async (server) => {
      const told: unknown[] = [];
      let refused = '';
      // etcd's file grows with its commits, ten a second: a fast machine gets that much more in.
      for (let i = 0; i < 5000 && refused === ''; i++) {
        refused = await errorOf(put(server, 'k', VALUE_BYTES));
      }
      told.push(refused);
      const said = async () => {
        const { errors, dbSize, dbSizeInUse, dbSizeQuota } = await statusOf(server);
        const isShrunk = Number(dbSizeInUse) < Number(dbSize) / 2;
        const { status } = await httpRequest(server.port, { method: 'GET', path: '/health' });
        // Go's protobuf text has one space or two, depending on the hash of the binary.
        const alarms = (errors as string[] | undefined)?.map((text) => text.replace(/ +/g, ' '));
        told.push([alarms, dbSizeQuota, isShrunk, status]);
        const body = { action: 'GET', alarm: 'NONE' };
        told.push((await postJson(server, 'maintenance/alarm', body)).alarms);
        const metrics = await httpRequest(server.port, { method: 'GET', path: '/metrics' });
        told.push(/^etcd_server_quota_backend_bytes .*$/m.exec(metrics.body)?.[0]);
        told.push(/^etcd_disk_defrag_inflight .*$/m.exec(metrics.body)?.[0]);
      };
      await said();
      await server.stop();
      await server.start();
      await said();
      const compare = [{ target: 'VERSION', key: base64('k'), version: '0', result: 'EQUAL' }];
      const small = { requestPut: { key: base64('t'), value: base64('v') } };
      const txn = { compare, success: [], failure: [small] };
      told.push(await errorOf(put(server, 'small', 1)));
      told.push(await errorOf(post(server, 'kv/txn', txn)));
      told.push(await errorOf(post(server, 'lease/grant', { TTL: 60 })));
      told.push(await errorOf(post(server, 'kv/deleterange', { key: base64('none') })));
      const { header } = (await statusOf(server)) as { header: { revision: string } };
      const compaction = { revision: header.revision, physical: true };
      told.push(await errorOf(post(server, 'kv/compaction', compaction)));
      // bbolt counts freed pages only after later commits, which a hash forces.
      await expect
        .poll(async () => {
          await post(server, 'maintenance/hash');
          const { dbSize, dbSizeInUse } = await statusOf(server);
          return Number(dbSizeInUse) / Number(dbSize);
        })
        .toBeLessThan(0.5);
      await said();
      told.push(await errorOf(post(server, 'maintenance/defragment')));
      await said();
      const disarm = { action: 'DEACTIVATE', memberID: '0', alarm: 'NOSPACE' };
      const [alarm] = (await postJson(server, 'maintenance/alarm', { action: 'GET' })).alarms;
      Object.assign(disarm, { memberID: alarm?.memberID });
      told.push(await errorOf(post(server, 'maintenance/alarm', disarm)));
      await said();
      told.push(await errorOf(put(server, 'k', VALUE_BYTES)));
      // etcd warns of a message that exceeded the quota only if its file grew just before that.
      told.push(linesOf(server, /enabled .*quota|compact|defrag|grpc service/i));
      return told;
    });
  });

  it('is freed of old revisions by periodic auto-compaction, as in etcd', async () => {
    await startBoth(['--auto-compaction-mode=periodic', '--auto-compaction-retention=2s']);
    await compare(async (server) => {
      let puts = 0;
      const lines = await until(
        'two compactions',
        async () => {
          await put(server, `k${puts++ % 3}`, 100);
          const found = linesOf(server, /auto periodic|compact tree|scheduled compaction/);
          const finished = found.filter((line) => /completed|finished/.test(line));
          return finished.length < 4 ? null : found;
        },
        60_000,
      );
      expect(puts).toBeGreaterThan(5);
      const early = { key: base64('k0'), revision: '2' };
      // What was scheduled may finish before or after its request has.
      // The first compaction may be one to the revision of the first put, which can still be read.
      const refusal = await until(
        'a refusal',
        async () => {
          await put(server, `k${puts++ % 3}`, 100);
          return (await errorOf(post(server, 'kv/range', early))) || null;
        },
        60_000,
      );
      return [lines.slice(0, 8).sort(), refusal];
    });
  });

  it('is reclaimed at startup above the bootstrap defrag threshold', async () => {
    await startBoth(['--bootstrap-defrag-threshold-megabytes=1']);
    await compare(async (server) => {
      for (let i = 0; i < 80; i++) await put(server, 'k', VALUE_BYTES);
      const compaction = { revision: '81', physical: true };
      expect((await post(server, 'kv/compaction', compaction)).status).toBe(200);
      await server.stop();
      await server.start();
      await server.stop();
      await server.start();
      const { dbSize } = await statusOf(server);
      expect(Number(dbSize)).toBeLessThan(1024 * 1024);
      return linesOf(server, /defrag/i);
    });
  });

  it("is defragmented with etcd's log lines under StopGRPCServiceOnDefrag", async () => {
    await startBoth(['--feature-gates=StopGRPCServiceOnDefrag=true']);
    await compare(async (server) => {
      await post(server, 'maintenance/defragment');
      return linesOf(server, /defragment$|grpc service/);
    });
  });

  it.each([
    ['--quota-backend-bytes=0'],
    ['--quota-backend-bytes=-5'],
    ['--quota-backend-bytes=8589934593'],
  ])('has the same reported quota as in etcd with %s', async (flag) => {
    await startBoth([flag]);
    await compare(async (server) => {
      const { dbSizeQuota } = await statusOf(server);
      const metrics = await httpRequest(server.port, { method: 'GET', path: '/metrics' });
      const shown = Number(/^etcd_server_quota_backend_bytes (.*)$/m.exec(metrics.body)?.[1]);
      return [dbSizeQuota, shown, linesOf(server, /quota/)];
    });
  });
});
