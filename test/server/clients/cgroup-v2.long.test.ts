// cgroup v2 charges the send buffers of a member's sockets to its memory limit, and v1 does not. On a
// machine with v1, this file runs itself in User Mode Linux. Expects a fresh build.

import { existsSync, readFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { runWithCgroupV2 } from '../../support/user-mode-linux.ts';
import { CAN_LIMIT, limitedMember, SERVER } from './limited-member.ts';
import { Client, TRANSPORTS, type Transport } from './transports.ts';

const STALLED = 1500;
const PUTS = 40;
const WAIT = { interval: 50, timeout: 300_000 };

async function stallWatchers(): Promise<void> {
  const member = await limitedMember(512);
  await member.start();
  const body = JSON.stringify({ create_request: { key: btoa('watched') } });
  const request = `POST /v3/watch HTTP/1.1\r\nHost: etcd\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
  const sockets: Socket[] = [];
  onTestFinished(() => sockets.forEach((socket) => void socket.destroy()));
  for (let i = 0; i < STALLED; i++) {
    // A socket that has never been read keeps its small receive buffer.
    const socket = connect(member.port, '127.0.0.1').pause();
    sockets.push(socket.on('error', () => {}));
    await new Promise((resolve) => socket.write(request, resolve));
  }
  const metrics = async () => (await fetch(`${member.url}/metrics`)).text();
  await expect.poll(metrics, WAIT).toContain(`etcd_debugging_mvcc_watcher_total ${STALLED}\n`);
  const gateway = TRANSPORTS.find(({ name }) => name === 'gateway') as Transport;
  const client = await new Client(member.port, gateway).connect();
  onTestFinished(() => client.close());
  const reader = client.watch();
  await expect.poll(() => reader.hasBegun, WAIT).toBe(true);
  const events = () => reader.outcome ?? reader.text.split('"mod_revision"').length - 1;
  const group = readFileSync(`/proc/${member.pid}/cgroup`, 'latin1').trim().slice('0::'.length);
  const counter = (file: string, name: string): number => {
    const lines = readFileSync(`/sys/fs/cgroup${group}/memory.${file}`, 'latin1').split('\n');
    return Number(lines.find((line) => line.startsWith(`${name} `))?.split(' ')[1]);
  };
  let socketMib = 0;
  for (let i = 1; i <= PUTS; i++) {
    const put = JSON.stringify({ key: btoa('watched'), value: btoa(`${i}`.padEnd(100_000)) });
    const response = await fetch(`${member.url}/v3/kv/put`, { method: 'POST', body: put });
    expect(response.status, await response.text()).toBe(200);
    await expect.poll(() => events() !== i - 1, WAIT).toBe(true);
    expect(events()).toBe(i);
    socketMib = Math.max(socketMib, Math.round(counter('stat', 'sock') / 2 ** 20));
  }
  // Whether the kernel kills a member that has reached its limit is a matter of chance.
  const timesAtLimit = counter('events', 'max');
  console.info(`the sockets took ${socketMib} MiB, and the limit was hit ${timesAtLimit} times`);
  expect(timesAtLimit).toBe(0);
  expect(socketMib).toBeGreaterThan(16);
}

it.runIf(CAN_LIMIT)(
  'a member stays within 512 MiB while 1500 JSON watchers do not read',
  { timeout: 900_000 },
  async () => {
    if (existsSync('/sys/fs/cgroup/cgroup.controllers')) return stallWatchers();
    const vitest = [
      process.execPath,
      'node_modules/vitest/vitest.mjs',
      'run',
      import.meta.filename,
    ];
    const { status, text } = await runWithCgroupV2([
      'env',
      `ETCD_NODE_CMD=${SERVER.join(' ')}`,
      ...vitest,
    ]);
    expect(status, text.slice(-3000)).toBe(0);
    expect(text).toMatch(/Tests +1 passed/);
    console.info(/the sockets took.*/.exec(text)?.[0]);
  },
);
