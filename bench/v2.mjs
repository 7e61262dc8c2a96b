// v2 set and get on one member, against etcd 3.4: requests per second and server CPU time per
// request. Takes about 40 seconds. Usage: node bench/v2.mjs [ETCD_3_4] [DIRECTORY]

import { readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { fileURLToPath } from 'node:url';
import { assertRealDisk, HOST, Server } from './server.mjs';
import { Http1Connection } from './wire/http1.mjs';

const [reference = 'etcd', parent = tmpdir()] = process.argv.slice(2);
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

assertRealDisk(parent);
const ours = [process.execPath, fileURLToPath(new URL('../dist/etcd.js', import.meta.url))];
const results = [];
for (const [label, command] of Object.entries({ 'etcd-node': ours, etcd: [reference] })) {
  const server = new Server({ label, command: [...command, '--enable-v2'], parent });
  try {
    await server.start();
    await server.firstWrite(30_000);
    for (const method of ['PUT', 'GET']) {
      const requests = requestsOf(method);
      await load(server, requests, 64, { count: WARM_UP_REQUESTS });
      for (const clients of [64, 1]) {
        const [startMs, startCpu] = [performance.now(), cpuMicroseconds(server)];
        const count = await load(server, requests, clients, { ms: MEASURE_MS });
        results.push({
          server: label,
          method,
          clients,
          'requests/s': Math.floor((1000 * count) / (performance.now() - startMs)),
          'CPU µs/request': Math.ceil((cpuMicroseconds(server) - startCpu) / count),
        });
      }
    }
  } finally {
    await server.remove();
  }
}
console.table(results);
