// What the kernel holds for clients that read slowly or not at all, over real TCP and under a real
// memory limit. Expects a fresh build.

import { execFileSync } from 'node:child_process';
import { describe, expect, it, onTestFinished } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { freePort } from '../../support/ports.ts';
import { mustPost } from '../../support/post.ts';
import { Program } from '../../support/program.ts';
import type { Server } from '../../support/server.ts';
import { testServer } from '../../support/test-server.ts';
import { untilWithin } from '../../support/until.ts';
import { v2 } from '../../support/v2.ts';
import { CAN_LIMIT, limitedMember } from './limited-member.ts';
import { MemoryGroup } from './memory-group.ts';
import { Client, TRANSPORTS, type Transport } from './transports.ts';

/** The kernel finishes the packet that it has begun, and one more may be unacknowledged. */
const QUEUED_BYTES_MAX = limits.kernelUnsentBytesMax + 2 * 65_536;
const WARNING = 'clients that do not read can fill the memory limit with TCP send buffers';
/** With HTTP/2's default window, the kernel gets no more than 64 KiB of a stream. */
const CASES = TRANSPORTS.filter(
  ({ api, isHttp2, hasLargeWindows }) => api !== 'plain' && (!isHttp2 || hasLargeWindows),
);
const GATEWAY = CASES.find(({ name }) => name === 'gateway') as Transport;
const GRPC = CASES.find(({ name }) => name === 'gRPC, large windows') as Transport;

const until = untilWithin(60_000);
const etcd = (...flags: string[]) => [process.execPath, ...flags, 'dist/etcd.js'];
const WITHOUT_FFI = etcd('--no-experimental-ffi');

/** The longest send queue among the connections that were accepted on a port. */
function longestQueue(port: number): number {
  const text = execFileSync('ss', ['-Htn', `sport = :${port}`], { encoding: 'utf8' });
  return Math.max(
    ...text
      .trim()
      .split('\n')
      .map((line) => Number(line.split(/ +/)[2])),
  );
}

async function watch(port: number, transport: Transport) {
  const client = await new Client(port, transport).connect();
  onTestFinished(() => client.close());
  const call = client.watch();
  await until(() => call.hasBegun);
  const last = transport.api === 'v2' ? 'the last' : btoa('the last');
  return { tcp: client.wire.tcp, hasAll: () => call.text.slice(-100_000).includes(last) };
}

async function writeBurst({ url }: Server, { api }: Transport, puts: number): Promise<void> {
  for (const value of [...Array(puts).fill('v'.repeat(50_000)), 'small', 'the last']) {
    if (api === 'v2') await v2(url, 'PUT /keys/watched', { body: `value=${value}` });
    else await mustPost(url, 'kv/put', { key: btoa('watched'), value: btoa(value) });
  }
}

/** Returns what the kernel queues for a paused watcher, which must then catch up. */
async function queuedWhilePaused(member: Server, transport: Transport, port = member.port) {
  const paused = await watch(port, transport);
  const reader = await watch(port, transport);
  paused.tcp.pause();
  await writeBurst(member, transport, 40);
  await until(reader.hasAll);
  const bytes = longestQueue(port);
  expect(bytes).toBeGreaterThan(0);
  paused.tcp.resume();
  await until(paused.hasAll);
  return bytes;
}

describe.runIf(CAN_LIMIT)('under a memory limit', () => {
  it.each(CASES)('the kernel queues little for a paused watcher over $name', async (transport) => {
    const member = await limitedMember(512, etcd());
    const urls = `${member.url},https://${member.endpoint}`;
    await member.start(['--enable-v2', '--auto-tls', `--listen-client-urls=${urls}`]);
    expect(await queuedWhilePaused(member, transport)).toBeLessThan(QUEUED_BYTES_MAX);
    expect(member.log).not.toContain(WARNING);
    expect(member.log).not.toContain('ExperimentalWarning');
  });

  it('the kernel queues little for a paused watcher of grpc-proxy', async () => {
    const member = await testServer();
    await member.start();
    const port = await freePort();
    const group = new MemoryGroup(512);
    onTestFinished(() => group.remove());
    const flags = [`--endpoints=${member.endpoint}`, `--listen-addr=127.0.0.1:${port}`];
    const proxy = new Program(group.within([...etcd(), 'grpc-proxy', 'start', ...flags]));
    onTestFinished(() => proxy.close());
    await proxy.saw('started gRPC proxy');
    expect(await queuedWhilePaused(member, GRPC, port)).toBeLessThan(QUEUED_BYTES_MAX);
  });

  it('twenty slow watchers get all events without the member polling /proc/net', async () => {
    const member = await limitedMember(256, etcd());
    await member.start();
    const watchers = await Promise.all(
      Array.from({ length: 20 }, () => watch(member.port, GATEWAY)),
    );
    for (const { tcp } of watchers) tcp.pause();
    const trace = new Program(['strace', '-e', 'trace=openat,accept4', '-p', `${member.pid}`]);
    onTestFinished(() => trace.close());
    await trace.saw('attached');
    await writeBurst(member, GATEWAY, 40);
    await watch(member.port, GATEWAY);
    await trace.saw('accept4(');
    for (const { tcp } of watchers) tcp.on('data', () => tcp.pause());
    await until(() => {
      for (const { tcp } of watchers) tcp.resume();
      return watchers.every(({ hasAll }) => hasAll());
    });
    expect(trace.log).not.toContain('/proc/net');
  });

  it('a listener on 0.0.0.0 limits its kernel send queues, serves IPv6, and does not share its port', async () => {
    const member = await limitedMember(512, etcd());
    const wildcard = [`--listen-client-urls=http://0.0.0.0:${member.port}`];
    await member.start(wildcard);
    expect(await queuedWhilePaused(member, GATEWAY)).toBeLessThan(QUEUED_BYTES_MAX);
    expect((await fetch(`http://[::1]:${member.port}/health`)).status).toBe(200);

    const second = await limitedMember(512, etcd());
    expect((await second.spawn(wildcard).end()).code).toBe(1);
    expect(second.log).toContain('bind: address already in use');
    expect(second.log).not.toContain(WARNING);
  });

  it('a member with --jitless either limits its kernel send queues or logs a warning', async () => {
    const member = await limitedMember(512, etcd('--jitless'));
    await member.start();
    const isLimited = (await queuedWhilePaused(member, GATEWAY)) < QUEUED_BYTES_MAX;
    expect(member.log.includes(WARNING)).toBe(!isLimited);
  });
});

describe.runIf(CAN_LIMIT)('without node:ffi', () => {
  it('a member under a memory limit warns once about kernel send queues, and suggests tcp_notsent_lowat', async () => {
    const member = await limitedMember(512, WITHOUT_FFI);
    await member.start([`--listen-metrics-urls=http://127.0.0.1:${await freePort()}`]);
    expect(await queuedWhilePaused(member, GATEWAY)).toBeGreaterThan(4 * QUEUED_BYTES_MAX);
    expect(member.log.split('\n').filter((line) => line.includes(WARNING))).toEqual([
      expect.stringContaining('net.ipv4.tcp_notsent_lowat=16384'),
    ]);
  });

  it('a member does not warn about kernel send queues if tcp_notsent_lowat is set', async () => {
    const script = 'ip link set lo up && sysctl net.ipv4.tcp_notsent_lowat=16384 && exec "$@"';
    const member = await limitedMember(512, [
      'unshare',
      '--net',
      'sh',
      '-c',
      script,
      '-',
      ...WITHOUT_FFI,
    ]);
    await member.spawn().ready();
    expect(member.log).not.toContain(WARNING);
  });
});
