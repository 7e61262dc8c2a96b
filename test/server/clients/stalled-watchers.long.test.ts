// The server program under a memory limit, with 1 500 watchers that have stopped reading. The cgroup
// is made of plain files, so Node and the member size themselves by it, but nothing enforces it.
// Expects a fresh build.
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { THIS_BUILD, testServer } from '../../support/server.ts';
import { v2 } from '../../support/v2.ts';
import { Client, TRANSPORTS, type Transport } from './transports.ts';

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
  '%s, values of %i bytes: the member stays within its limit, and a reader misses nothing',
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
