// Our etcdctl behind Go's grpc-proxy, which drops half-closed streams, and past a silent endpoint.
import { fileURLToPath } from 'node:url';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { connect, type Etcd } from '../../src/index.ts';
import { startEtcd } from '../support/kit.ts';
import { freePort } from '../support/ports.ts';
import { Program } from '../support/program.ts';
import { startRelay } from '../support/relay.ts';
import { findBinaries } from './binaries.ts';

const { go } = await findBinaries();
const ETCDCTL = fileURLToPath(new URL('../../dist/etcdctl.js', import.meta.url));
const PATIENT = ['--dial-timeout=60s', '--command-timeout=60s'];

let etcd: Etcd;
let proxy: Program;
let address: string;

function etcdctl(endpoints: string, ...args: readonly string[]) {
  const running = new Program([
    process.execPath,
    ETCDCTL,
    `--endpoints=${endpoints}`,
    ...PATIENT,
    ...args,
  ]);
  onTestFinished(() => running.close());
  return running;
}

beforeAll(async () => {
  etcd = await startEtcd();
  address = `127.0.0.1:${await freePort()}`;
  const flags = [`--endpoints=${etcd.clientUrls}`, `--listen-addr=${address}`];
  proxy = new Program([...go, 'grpc-proxy', 'start', ...flags, '--advertise-client-url=']);
  await using client = connect(address, { timeoutMs: 60_000 });
  await client.get('ready');
});

afterAll(() => Promise.all([proxy?.close(), etcd?.close()]));

it('through grpc-proxy, etcdctl watch receives successive events', async () => {
  const { revision } = await etcd.client.put('watched', 'first');
  const watch = etcdctl(address, 'watch', `--rev=${revision}`, 'watched');
  await expect.poll(() => watch.output).toContain('first');
  await etcd.client.put('watched', 'second');
  await expect.poll(() => watch.output).toContain('second');
});

it('through grpc-proxy, etcdctl lease keep-alive renews a lease repeatedly', async () => {
  const { id } = await etcd.client.rpc.leaseGrant({ ttl: 15 });
  const keepAlive = etcdctl(address, 'lease', 'keep-alive', id.toString(16));
  await expect.poll(() => keepAlive.output).toMatch(/keepalived.*\n.*keepalived/);
});

it('through grpc-proxy, etcdctl lock waits for the holder, and exits when it loses the lock', async () => {
  const holder = await etcd.client.lock('job', { ttl: 120 });
  const lock = etcdctl(address, 'lock', '--ttl=120', 'job');
  await expect.poll(() => etcd.client.count({ prefix: 'job/' })).toBe(2);
  expect(lock.output).toBe('');
  await holder.release();
  await expect.poll(() => lock.output).toContain('job/');
  await etcd.client.delete({ prefix: 'job/' });
  expect(await lock.ended).toEqual({ code: 1, signal: null });
});

it('an etcdctl write succeeds even if the first endpoint does not respond', async () => {
  using silent = await startRelay(`http://${address}`);
  silent.freeze();
  const put = etcdctl(`${silent.url},http://${address}`, 'put', 'a', '1');
  expect(await put.ended).toEqual({ code: 0, signal: null });
  expect(await etcd.client.get('a')).toBe('1');
});
