// v2 set and get on one member, against etcd 3.4: requests per second and server CPU time per
// request, as medians of alternating rounds. Takes about two minutes.
// Usage: node bench/v2.mjs [ETCD_3_4] [DIRECTORY]

import { readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { fileURLToPath } from 'node:url';
import { assertRealDisk, HOST, Server } from './server.mjs';
import { Http1Connection } from './wire/http1.mjs';

const [reference = 'etcd', parent = tmpdir()] = process.argv.slice(2);
const ROUNDS = 3;
const KEYS = 1000;
const BODY = `value=${'x'.repeat(256)}`;
/** V8 compiles by the number of calls, so a warm-up by time would not do on a slow machine. */
const WARM_UP_REQUESTS = 20_000;
const MEASURE_MS = 3000;
const MICROSECONDS_PER_TICK = 10_000;
const FORM = `Content-Type: application/x-www-form-urlencoded\r\nContent-Length: ${BODY.length}`;

/** @param {string} method */
function requestsOf(method) {
  const rest = method === 'PUT' ? `${FORM}\r\n\r\n${BODY}` : '\r\n';
  return Array.from({ length: KEYS }, (_, key) =>
    Buffer.from(`${method} /v2/keys/bench/${key} HTTP/1.1\r\nHost: ${HOST}\r\n${rest}`),
  );
}

/** @param {Server} server */
function cpuMicroseconds({ pid }) {
  const fields = readFileSync(`/proc/${pid}/stat`, 'latin1').replace(/.*\) /, '').split(' ');
  return (Number(fields[11]) + Number(fields[12])) * MICROSECONDS_PER_TICK;
}

/**
 * Runs for `ms`, and for at least `count` requests. Resolves with the number of requests.
 * @param {Server} server
 * @param {readonly Buffer[]} requests
 * @param {number} clients
 * @param {{ ms?: number, count?: number }} length
 */
async function load({ port }, requests, clients, { ms = 0, count = KEYS }) {
  const end = performance.now() + ms;
  let sent = 0;
  const client = () =>
    new Promise((resolve, onFailure) => {
      /** @param {Http1Connection} connection */
      const next = (connection) => {
        if (performance.now() < end || sent < count) connection.send(requests[sent++ % KEYS]);
        else resolve(connection.close());
      };
      const opened = Http1Connection.open({
        host: HOST,
        port,
        onFailure,
        onAnswer(status, body) {
          if (status >= 300) throw new Error(`status ${status}: ${body}`);
          opened.then(next, onFailure);
        },
      });
      opened.then(next, onFailure);
    });
  await Promise.all(Array.from({ length: clients }, client));
  return sent;
}

/** @typedef {{ workload: string, rate: number, cpu: number }} Sample */

/**
 * One round on a new server.
 * @param {readonly string[]} command
 */
async function measure(command) {
  const server = new Server({ label: 'v2', command: [...command, '--enable-v2'], parent });
  /** @type {Sample[]} */
  const samples = [];
  try {
    await server.start();
    await server.firstWrite(30_000);
    for (const method of ['PUT', 'GET']) {
      const requests = requestsOf(method);
      await load(server, requests, 64, { count: WARM_UP_REQUESTS });
      for (const clients of [64, 1]) {
        const [startMs, startCpu] = [performance.now(), cpuMicroseconds(server)];
        const count = await load(server, requests, clients, { ms: MEASURE_MS });
        samples.push({
          workload: `${method} × ${clients}`,
          rate: (1000 * count) / (performance.now() - startMs),
          cpu: (cpuMicroseconds(server) - startCpu) / count,
        });
      }
    }
  } finally {
    await server.remove();
  }
  return samples;
}

/** @param {readonly number[]} values */
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

assertRealDisk(parent);
const program = fileURLToPath(new URL('../dist/etcd.js', import.meta.url));
/** @type {{ command: string[], samples: Sample[] }[]} */
const sides = [[process.execPath, program], [reference]].map((command) => ({
  command,
  samples: [],
}));
for (let round = 0; round < ROUNDS; round++) {
  for (const { command, samples } of round % 2 === 0 ? sides : sides.toReversed())
    samples.push(...(await measure(command)));
}
const rows = [...new Set(sides[0].samples.map(({ workload }) => workload))].map((workload) => {
  const both = sides.map(({ samples }) => samples.filter((one) => one.workload === workload));
  const ratios = both[0].map(({ rate }, round) => rate / both[1][round].rate);
  const [middle, least, most] = [median(ratios), Math.min(...ratios), Math.max(...ratios)].map(
    (ratio) => (Math.floor(100 * ratio) / 100).toFixed(2),
  );
  /** @param {'rate' | 'cpu'} field */
  const medians = (field) =>
    both.map((samples) => Math.floor(median(samples.map((one) => one[field])))).join(' / ');
  return {
    'method × clients': workload,
    'requests/s': medians('rate'),
    ratio: `${middle} (${least}–${most})`,
    'CPU µs/request': medians('cpu'),
  };
});
console.log('etcd-node / etcd');
console.table(rows);
