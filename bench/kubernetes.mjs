// What a kube-apiserver's etcd costs: its memory and processor time, and what the apiserver's own
// clients wait for, while objects are created and nodes renew their leases.
//   node bench/kubernetes.mjs --other "/opt/etcd-3.7.1/etcd" [--objects 5000] [--seconds 30]
// Needs kube-apiserver and openssl on the PATH. Each round founds a server and an apiserver of its
// own, one pair at a time. Server, apiserver and load share the machine's cores, and the apiserver
// takes most of them: of the etcd, memory and processor time say more than latencies.

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { Agent, request } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { cpuSeconds, Samples } from './run.mjs';
import { freePort, HOST, launch, Server } from './server.mjs';
import { compareRounds, PROGRAMS, say } from './sides.mjs';

const START_MS_MAX = 60_000;
const TOKEN = 'secret';
const CREATORS = 16;
/** A node renews its lease every ten seconds. */
const NODES = 2000;
const RENEWALS_PER_SECOND = NODES / 10;
const WATCHES = 200;
const VALUE = 'x'.repeat(3 * 1024);
const MAPS = '/api/v1/namespaces/default/configmaps';
const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases';

const { values } = parseArgs({
  options: {
    ours: { type: 'string', default: PROGRAMS.ours },
    other: { type: 'string', default: PROGRAMS.other },
    objects: { type: 'string', default: '5000' },
    seconds: { type: 'string', default: '30' },
    rounds: { type: 'string', default: '3' },
    dir: { type: 'string', default: tmpdir() },
    out: { type: 'string' },
    label: { type: 'string' },
  },
});
const objects = Number(values.objects);
const seconds = Number(values.seconds);

/** @typedef {{ metadata: { name: string, resourceVersion?: string }, spec?: object }} Resource */

/** Started as docs/kubernetes.md says. */
class Apiserver {
  #port;
  #child;
  #log;
  #agent = new Agent({ keepAlive: true, rejectUnauthorized: false });

  /**
   * @param {string} etcdUrl
   * @param {number} port
   * @param {string} directory for keys, certificates, logins and its log
   */
  constructor(etcdUrl, port, directory) {
    const accounts = join(directory, 'accounts.key');
    execFileSync('openssl', ['genrsa', '-out', accounts, '2048'], { stdio: 'ignore' });
    const tokens = join(directory, 'tokens.csv');
    writeFileSync(tokens, `${TOKEN},admin,1,system:masters\n`);
    const flags = [
      ...[`--etcd-servers=${etcdUrl}`, `--cert-dir=${directory}`, `--token-auth-file=${tokens}`],
      '--service-cluster-ip-range=10.0.0.0/24',
      '--service-account-issuer=https://kubernetes.default.svc',
      `--service-account-key-file=${accounts}`,
      `--service-account-signing-key-file=${accounts}`,
      ...[`--bind-address=${HOST}`, `--secure-port=${port}`, '--advertise-address=192.0.2.1'],
    ];
    this.#port = port;
    this.#log = join(directory, 'apiserver.log');
    this.#child = launch(['kube-apiserver', ...flags], this.#log);
  }

  async ready() {
    const until = performance.now() + START_MS_MAX;
    for (;;) {
      try {
        return await this.send('GET', '/readyz');
      } catch (cause) {
        if (performance.now() > until || !this.#child.isRunning) {
          throw new Error(readFileSync(this.#log, 'utf8').slice(-2000), { cause });
        }
        await sleep(20);
      }
    }
  }

  /**
   * @param {string} method
   * @param {string} path
   */
  #request(method, path) {
    const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' };
    return request({ host: HOST, port: this.#port, method, path, agent: this.#agent, headers });
  }

  /**
   * @param {string} method
   * @param {string} path
   * @param {object} [body]
   * @returns {Promise<string>}
   */
  async send(method, path, body) {
    const outgoing = this.#request(method, path);
    outgoing.end(body === undefined ? undefined : JSON.stringify(body));
    const [response] = await once(outgoing, 'response');
    const chunks = [];
    for await (const chunk of response) chunks.push(chunk);
    const text = Buffer.concat(chunks).toString();
    if (response.statusCode >= 300) throw new Error(`${method} ${path}: ${text.slice(0, 500)}`);
    return text;
  }

  /** Until the apiserver ends, which cuts it off. */
  watch(/** @type {string} */ path) {
    const ignore = () => {};
    const outgoing = this.#request('GET', path).on('error', ignore);
    outgoing.on('response', (response) => response.on('error', ignore).resume()).end();
  }

  async stop() {
    this.#agent.destroy();
    this.#child.kill('SIGTERM');
    await this.#child.ended;
  }
}

/**
 * `count` calls, some at a time.
 * @param {number} count
 * @param {(i: number) => Promise<unknown>} call
 */
async function each(count, call) {
  let next = 0;
  const worker = async () => {
    while (next < count) await call(next++);
  };
  await Promise.all(Array.from({ length: CREATORS }, worker));
}

/** @param {Apiserver} apiserver */
async function createLeases(apiserver) {
  /** @type {Resource[]} */
  const leases = [];
  await each(NODES, async (i) => {
    const lease = { metadata: { name: `node-${i}` }, spec: { holderIdentity: `node-${i}` } };
    leases[i] = JSON.parse(await apiserver.send('POST', LEASES, lease));
  });
  return leases;
}

/**
 * Nodes renew them at an even pace, each once its last renewal was answered. A latency counts from
 * when the renewal was due.
 * @param {Apiserver} apiserver
 * @param {readonly Resource[]} leases
 */
async function renew(apiserver, leases) {
  const samples = new Samples();
  const startedAt = performance.now();
  const renewed = leases.map((lease) => Promise.resolve(lease));
  for (let i = 0; i < seconds * RENEWALS_PER_SECOND; i++) {
    const dueAt = startedAt + (i * 1000) / RENEWALS_PER_SECOND;
    const early = dueAt - performance.now();
    if (early > 0) await sleep(early);
    renewed[i % NODES] = renewed[i % NODES].then(async ({ metadata, spec }) => {
      const renewTime = new Date().toISOString().replace('Z', '000Z');
      const renewal = { metadata, spec: { ...spec, renewTime } };
      const answer = await apiserver.send('PUT', `${LEASES}/${metadata.name}`, renewal);
      samples.add(performance.now() - dueAt);
      return JSON.parse(answer);
    });
  }
  await Promise.all(renewed);
  return samples.summary();
}

/**
 * @param {import('./sides.mjs').Side} of
 * @param {string} parent
 */
async function measure({ label, command }, parent) {
  const directory = mkdtempSync(join(parent, 'apiserver-'));
  const server = new Server({ label, command, parent });
  /** @type {Apiserver | null} */
  let apiserver = null;
  try {
    await server.reservePorts();
    const flags = ['--initial-cluster', server.entry, '--watch-progress-notify-interval', '5s'];
    await server.start(flags);
    await server.firstWrite(START_MS_MAX);

    let began = performance.now();
    const api = new Apiserver(server.clientUrl, await freePort(), directory);
    apiserver = api;
    await api.ready();
    const startSeconds = (performance.now() - began) / 1000;
    const startOwnMib = server.memory().anon;

    began = performance.now();
    let cpu = cpuSeconds(server.pid);
    await each(objects, (i) =>
      api.send('POST', MAPS, { metadata: { name: `map-${i}` }, data: { value: VALUE } }),
    );
    const createdPerSecond = (objects * 1000) / (performance.now() - began);
    const createCpuMs = ((cpuSeconds(server.pid) - cpu) * 1000) / objects;

    for (let i = 0; i < WATCHES; i++) {
      api.watch(`${MAPS}?watch=true&fieldSelector=metadata.name=map-${i}`);
    }
    const leases = await createLeases(api);
    cpu = cpuSeconds(server.pid);
    const { p50: renewalMs, p99: renewalMsP99 } = await renew(api, leases);
    const renewalCpuMs = ((cpuSeconds(server.pid) - cpu) * 1000) / (seconds * RENEWALS_PER_SECOND);
    const { anon: ownMib, rss: rssMib, peakRss: peakRssMib } = server.memory();
    const round = {
      ...{ startSeconds, startOwnMib, createdPerSecond, createCpuMs },
      ...{ renewalMs, renewalMsP99, renewalCpuMs, ownMib, rssMib, peakRssMib },
    };
    say(`${label}: ${JSON.stringify(round)}`);
    return round;
  } finally {
    await apiserver?.stop();
    await server.remove();
  }
}

const LESS = /** @type {const} */ ({ atMost: 1 });

await compareRounds({ ...values, suffix: '-kubernetes' }, measure, [
  { what: 'start of an apiserver', unit: 's', figure: 'startSeconds' },
  {
    ...{ what: `${objects} configmaps of 3 KiB, ${CREATORS} clients`, unit: 'per second' },
    ...{ figure: 'createdPerSecond', cpu: 'createCpuMs' },
  },
  {
    ...{ what: `${RENEWALS_PER_SECOND} leases renewed per second`, unit: 'ms, median' },
    ...{ figure: 'renewalMs', cpu: 'renewalCpuMs' },
  },
  { what: 'the same', unit: 'ms, p99', figure: 'renewalMsP99' },
  { what: 'own memory when the apiserver has started', unit: 'MiB', figure: 'startOwnMib' },
  { what: 'own memory at the end', unit: 'MiB', figure: 'ownMib' },
  { what: 'RSS at the end', unit: 'MiB', figure: 'rssMib', target: LESS },
  { what: 'peak RSS', unit: 'MiB', figure: 'peakRssMib', target: LESS },
]);
