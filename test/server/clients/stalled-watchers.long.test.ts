// The server program under a memory limit, with watchers or readers that have stalled. The cgroup
// is made of plain files, so Node and the member size themselves by it, but nothing enforces it.
// Expects a fresh build.

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { KV } from '../../../src/codec/gen/methods.ts';
import { THIS_BUILD } from '../../support/server.ts';
import { testServer } from '../../support/test-server.ts';
import { v2 } from '../../support/v2.ts';
import { type Call, Client, TRANSPORTS, type Transport } from './transports.ts';

/** The connections themselves are not budgeted, and with TLS they take about 50 KiB more each. */
const limitMib = ({ isSecure }: Transport): number => (isSecure ? 384 : 256);
const SHOW_CGROUP =
  'mount --bind "$0" /sys/fs/cgroup && mount --bind "$0/cgroup" /proc/$$/cgroup && exec "$@"';
const STALLED = 1500;
const PUTS = 120;
const WAIT = { interval: 2, timeout: 100_000 };

async function startLimited(transport: Transport) {
  const directory = mkdtempSync(join(tmpdir(), 'stalled-'));
  writeFileSync(join(directory, 'cgroup'), '0::/\n');
  writeFileSync(join(directory, 'memory.max'), `${limitMib(transport) * 2 ** 20}\n`);
  writeFileSync(join(directory, 'memory.high'), 'max\n');
  onTestFinished(() => rmSync(directory, { recursive: true }));
  // Over TCP, the kernel would take gigabytes before the member had to hold anything.
  const socket = join(directory, 'socket');
  const command = ['unshare', '--mount', 'sh', '-c', SHOW_CGROUP, directory, ...THIS_BUILD];
  const server = await testServer({ command, flags: ['--enable-v2', '--auto-tls'] });
  const urls = `${server.url},unix${transport.isSecure ? 's' : ''}://${socket}`;
  await server.spawn([`--listen-client-urls=${urls}`]).ready();
  return { url: server.url, socket, pid: server.pid };
}

const CASES = TRANSPORTS.filter(({ api }) => api !== 'plain').flatMap((transport) =>
  (transport.isSecure ? [100_000] : [100_000, 6000]).map(
    (bytes) => [transport.name, bytes, transport] as const,
  ),
);

it.runIf(process.platform === 'linux' && process.getuid?.() === 0).each(CASES)(
  'with stalled %s watchers and %i-byte values, a member stays within its memory limit and an active watcher misses nothing',
  async (_, bytes, transport) => {
    const { url, socket, pid } = await startLimited(transport);
    const watch = async (id: number) => {
      const client = await new Client(socket, transport).connect();
      onTestFinished(() => client.close());
      const call = client.watch(id);
      await expect.poll(() => call.hasBegun, WAIT).toBe(true);
      return { client, call };
    };
    const { call: reader } = await watch(0);
    for (let id = 1; id <= STALLED; id += 50) {
      const batch = await Promise.all(Array.from({ length: 50 }, (_, i) => watch(id + i)));
      for (const { client } of batch) client.wire.tcp.pause();
    }
    // Each value starts with its number, in three digits: four in base64.
    const numbers: number[] = [];
    let rest = '';
    reader.onText = (text) => {
      const lines = (rest + text).split('\n');
      rest = lines.pop() ?? '';
      for (const { node, result, events = result?.events ?? [] } of lines.map((line) =>
        JSON.parse(line),
      )) {
        if (node !== undefined) numbers.push(Number(node.value.slice(0, 3)));
        for (const { kv } of events) numbers.push(Number(atob(kv.value.slice(0, 4))));
      }
    };
    for (let i = 0; i < PUTS; i++) {
      const value = `${i}`.padStart(3, '0').padEnd(bytes, 'v');
      if (transport.api === 'v2') {
        await v2(url, 'PUT /keys/watched?noValueOnSuccess=true', { body: `value=${value}` });
        // A v2 watcher must stay within the history.
        await expect
          .poll(() => reader.outcome !== null || numbers.length > i - 20, WAIT)
          .toBe(true);
        expect(reader.outcome).toBeNull();
      } else {
        const body = JSON.stringify({ key: btoa('watched'), value: btoa(value) });
        await (await fetch(`${url}/v3/kv/put`, { method: 'POST', body })).text();
      }
    }
    await expect.poll(() => reader.outcome ?? numbers.length, WAIT).toBe(PUTS);
    expect(numbers).toEqual(Array.from({ length: PUTS }, (_, i) => i));
    const peakKib = /VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1];
    expect(Number(peakKib) / 1024).toBeLessThanOrEqual(limitMib(transport));
  },
);

const LARGE = { key: btoa('large/'), range_end: btoa('large0') };
const READS: Record<string, (client: Client) => Call> = {
  list: (client) => client.read(),
  page: (client) => client.rpc(KV.Range, { ...LARGE, limit: 900 }),
  'sorted list': (client) => client.rpc(KV.Range, { ...LARGE, sort_target: 'VALUE' }),
  'streamed list': (client) => client.rpc(KV.RangeStream, LARGE),
  'write and list': (client) =>
    client.rpc(KV.Txn, { success: [{ request_put: { key: 'aw==' } }, { request_range: LARGE }] }),
};
const READERS = 300;
const READ_CASES = TRANSPORTS.filter(({ api }) => /gRPC|gateway|v2/.test(api)).flatMap(
  (transport) =>
    Object.entries(READS)
      .filter(
        ([name]) =>
          name === 'list' ||
          transport.name === 'gRPC' ||
          (name === 'page' && transport.name === 'gateway'),
      )
      .map(([name, read]) => [transport.name, name, read, transport] as const),
);

it.runIf(process.platform === 'linux' && process.getuid?.() === 0).each(READ_CASES)(
  'a member stays within its memory limit while 300 readers stall, and serves those that resume (%s, %s)',
  async (_, name, read, transport) => {
    const { url, socket, pid } = await startLimited(transport);
    const value = 'v'.repeat(1000);
    for (let batch = 0; batch < 50; batch++) {
      const success = Array.from({ length: 100 }, (_, i) => ({
        request_put: { key: btoa(`large/${batch}/${i}`), value: btoa(value) },
      }));
      if (transport.api === 'v2')
        await v2(url, `PUT /keys/large/${batch}`, { body: `value=${value.repeat(100)}` });
      else
        await (
          await fetch(`${url}/v3/kv/txn`, { method: 'POST', body: JSON.stringify({ success }) })
        ).text();
    }
    const clients = await Promise.all(
      Array.from({ length: READERS }, () => new Client(socket, transport).connect()),
    );
    for (const client of clients) {
      onTestFinished(() => client.close());
      client.wire.tcp.pause();
    }
    const calls = clients.map(read);
    const metric = async (series: string): Promise<number> => {
      const lines = (await (await fetch(`${url}/metrics`)).text()).split('\n');
      return Number(lines.find((line) => line.startsWith(`${series} `))?.split(' ')[1]);
    };
    const polled = (series: string) =>
      expect.poll(() => metric(series), { ...WAIT, interval: 200 });
    // A range stream gets smaller chunks instead of waiting, so each reader holds one.
    if (name === 'streamed list') {
      await polled('etcd_ext_responses_unread_bytes').toBeGreaterThan(READERS * 20_000);
    } else await polled('etcd_ext_responses_waiting').toBeGreaterThan(READERS / 5);
    for (const { wire } of clients.slice(-40)) wire.tcp.resume();
    for (const client of clients.slice(0, -40)) client.close();
    await expect
      .poll(() => calls.slice(-40).map(({ outcome }) => outcome), WAIT)
      .toEqual(Array(40).fill('200'));
    expect(await metric('etcd_ext_response_resets_total{reason="overflow"}')).toBe(0);
    const peakKib = /VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1];
    expect(Number(peakKib) / 1024).toBeLessThanOrEqual(limitMib(transport));
  },
);
