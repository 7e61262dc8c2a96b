// What a new user does first. It is copied into a project that has the package installed, and is
// run there by each supported runtime: first-use.mjs DIRECTORY CLIENT_PORT PEER_PORT
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { createRequire } from 'node:module';
import { delimiter, dirname, join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { json } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { connect, startCluster } from 'etcd-node';

const [directory, clientPort, peerPort] = process.argv.slice(2);
const dist = dirname(createRequire(import.meta.url).resolve('etcd-node'));
const url = `http://127.0.0.1:${clientPort}`;
const TIMEOUT_MS = 120_000;
/** Large enough to be stored in a value file. */
const LARGE = 'x'.repeat(200_000);

/** @type {(name: string) => string} */
const path = (name) => resolve(directory, name);

/** @type {(program: string, ...args: string[]) => Promise<string>} */
async function run(program, ...args) {
  const command = [join(dist, `${program}.js`), ...args];
  return (await promisify(execFile)(process.execPath, command, { timeout: TIMEOUT_MS })).stdout;
}

/** @type {(...args: string[]) => Promise<string>} */
const etcdctl = (...args) =>
  run('etcdctl', `--endpoints=${url}`, '--dial-timeout=60s', '--command-timeout=60s', ...args);

/** @type {(name: string, signal: string, use: typeof assertKeys) => Promise<void>} */
async function withServer(name, signal, use) {
  const args = [
    join(dist, 'etcd.js'),
    `--data-dir=${path(name)}`,
    `--listen-client-urls=${url}`,
    `--advertise-client-urls=${url}`,
    `--listen-peer-urls=http://127.0.0.1:${peerPort}`,
    `--log-outputs=stderr,${path('etcd.log')}`,
  ];
  const server = spawn(process.execPath, args, { timeout: TIMEOUT_MS, killSignal: 'SIGKILL' });
  const closed = once(server, 'close');
  let log = '';
  await new Promise((ready, failed) => {
    server.stderr.on('data', (text) => {
      log += text;
      if (log.includes('successfully notified init daemon')) ready();
    });
    server.on('close', (code) => failed(new Error(`the server exited with ${code}:\n${log}`)));
  });
  const client = connect(url);
  try {
    await use(client);
  } catch (error) {
    console.error(log);
    throw error;
  } finally {
    await client.close();
    server.kill(signal);
    await closed;
  }
  assert.equal(server.signalCode, signal, log);
  assert.doesNotMatch(log, /"level":"(error|panic|fatal)"/);
}

/** @type {(client: object) => Promise<void>} */
async function assertKeys(client) {
  assert.equal(await client.get('greeting'), 'hello');
  assert.equal(await client.get('large'), LARGE);
}

await withServer('data', 'SIGKILL', async (client) => {
  assert.equal(await etcdctl('put', 'greeting', 'hello'), 'OK\n');
  await client.put('large', LARGE);
});
assert.match(readFileSync(path('etcd.log'), 'utf8'), /ready to serve client requests/);
console.log('start and put');

await withServer('data', 'SIGTERM', async (client) => {
  await assertKeys(client);
  await etcdctl('defrag');
  await etcdctl('snapshot', 'save', path('backup.db'));
});
await withServer('data', 'SIGTERM', assertKeys);
console.log('restart and backup');

await run('etcdutl', 'snapshot', 'restore', path('backup.db'), `--data-dir=${path('restored')}`);
await withServer('restored', 'SIGTERM', assertKeys);
console.log('restore');

// The follower misses more entries than the leader keeps, so it has to install a snapshot.
const options = { dataDir: path('cluster'), snapshotCount: 5, snapshotCatchupEntries: 1 };
const cluster = await startCluster(3, { ...options, keepAlive: true });
const leader = await cluster.leader();
const follower = cluster.names.find((name) => name !== leader.name);
await cluster.stop(follower);
await leader.client.put('large', LARGE);
for (let i = 0; i < 150; i++) await leader.client.put('greeting', 'hello');
await assertKeys((await cluster.restart(follower)).client);
const metrics = await (await cluster.member(follower).metricsRegistry()).metrics();
assert.match(metrics, /^etcd_network_snapshot_receive_success\{.*\} [1-9]/m);
await cluster.stop(follower);
await assertKeys((await cluster.restart(follower)).client);
await cluster.close();
console.log('embedded cluster');

const isWindows = process.platform === 'win32';
const script = path(isWindows ? 'show.cmd' : 'show');
const text = isWindows ? '@echo %ETCD_ENDPOINTS%\r\n' : '#!/bin/sh\necho $ETCD_ENDPOINTS\n';
writeFileSync(script, text, { mode: 0o755 });
// By name, as `npm` is run. Wine's cmd.exe cannot start a path with escaped spaces.
process.env.PATH += `${delimiter}${resolve(directory)}`;
assert.match(await run('etcd', 'run', '--', 'show'), /^http:\/\/127\.0\.0\.1:\d+\s+$/);
console.log('run');

const serve = spawn(process.execPath, [join(dist, 'etcd.js'), 'serve', '--control'], {
  timeout: TIMEOUT_MS,
});
const served = once(serve, 'close');
const [line] = await Promise.race([once(createInterface(serve.stdout), 'line'), served]);
assert.equal(typeof line, 'string', `serve exited with ${line}`);
const { ETCD_CONTROL_URL, ETCD_CONTROL_TOKEN } = JSON.parse(line);
// Not fetch, which cannot connect under Wine.
const post = request(`${ETCD_CONTROL_URL}/stores`, {
  method: 'POST',
  headers: { authorization: `Bearer ${ETCD_CONTROL_TOKEN}` },
  agent: false,
});
const [response] = await once(post.end('{"seed":{"greeting":"hello"}}'), 'response');
const store = connect((await json(response)).clientUrls);
assert.equal(await store.get('greeting'), 'hello');
await store.close();
serve.kill();
await served;
console.log('control API');
