// Our client beside the npm package `etcd3`, each in a process of its own against the same server.
//   node bench/clients.mjs [--server CMD] [--seconds 3] [--rounds 3] [--out FILE]
// `etcd3` is installed into a temporary folder.

import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { figure, spread } from './report.mjs';
import { Server } from './server.mjs';
import { inTurns, machine, machineText, PROGRAMS, say, side, writeResults } from './sides.mjs';

const PACKAGE = 'etcd3@1.1.2';
const READY_MS_MAX = 30_000;
const AT_ONCE = [1, 64];
/** By count, not time: on a slow machine the first load would otherwise measure V8's compiler. */
const WARM_UP_CALLS = 6400;
const ENTRY = join(dirname(fileURLToPath(import.meta.url)), '..', 'dist', 'index.mjs');

const { values } = parseArgs({
  options: {
    server: { type: 'string', default: PROGRAMS.ours },
    rounds: { type: 'string', default: '3' },
    seconds: { type: 'string', default: '3' },
    out: { type: 'string' },
    label: { type: 'string' },
  },
});

/** What differs between the clients: how one is made, and how it puts and gets. */
const CLIENTS = [
  {
    name: 'etcd-node',
    setUp: `const { connect } = await import(${JSON.stringify(ENTRY)});
      const client = connect(url);`,
    put: "client.put('key', 'value')",
    get: "client.get('key')",
  },
  {
    name: PACKAGE,
    setUp: `const { Etcd3 } = await import('etcd3');
      const client = new Etcd3({ hosts: url });`,
    put: "client.put('key').value('value')",
    get: "client.get('key').string()",
  },
];

/**
 * @param {typeof CLIENTS[number]} client
 * @param {string} url
 */
function program({ setUp, put, get }, url) {
  return `const url = ${JSON.stringify(url)};
    ${setUp}
    await Promise.all(Array.from({ length: 64 }, async () => {
      for (let i = 0; i < ${WARM_UP_CALLS / 64}; i++) await (i % 2 === 0 ? ${put} : ${get});
    }));
    const results = {};
    for (const [name, call] of [['put', () => ${put}], ['get', () => ${get}]]) {
      for (const atOnce of ${JSON.stringify(AT_ONCE)}) {
        for (const [seconds, counts] of [[0.5, false], [${Number(values.seconds)}, true]]) {
          const cpu = process.cpuUsage();
          const began = performance.now();
          const until = began + seconds * 1000;
          let calls = 0;
          await Promise.all(Array.from({ length: atOnce }, async () => {
            for (; performance.now() < until; calls++) await call();
          }));
          const { user, system } = process.cpuUsage(cpu);
          if (counts) results[name + ', ' + atOnce + ' at once'] = {
            perSecond: (calls * 1000) / (performance.now() - began),
            cpuMicroseconds: (user + system) / calls,
          };
        }
      }
    }
    console.log(JSON.stringify(results));
    process.exit();`;
}

const about = machine(tmpdir());
say(machineText(about));
const { command, version } = side('server', values.server);
const folder = mkdtempSync(join(tmpdir(), 'etcd-bench-clients-'));
const server = new Server({ label: 'server', command, parent: folder });
try {
  writeFileSync(join(folder, 'package.json'), '{"private":true,"type":"module"}');
  const install = ['install', '--no-audit', '--no-fund', PACKAGE];
  execFileSync('npm', install, { cwd: folder, stdio: 'ignore' });
  await server.start();
  await server.firstWrite(READY_MS_MAX);
  const rounds = await inTurns(Number(values.rounds), async (which) => {
    const words = ['--input-type=module', '-e', program(CLIENTS[which], server.clientUrl)];
    return JSON.parse(execFileSync(process.execPath, words, { cwd: folder }).toString());
  });
  const lines = Object.keys(rounds[0][0]).map((what) => {
    const [ours, theirs] = rounds.map((side) => ({
      perSecond: spread(side.map((round) => round[what].perSecond)),
      cpuMicroseconds: spread(side.map((round) => round[what].cpuMicroseconds)),
    }));
    return { what, ours, theirs };
  });
  const rows = lines.map(({ what, ours, theirs }) => {
    const [own, other] = [ours, theirs].map(({ perSecond }) => perSecond.median);
    const cpu = [ours, theirs].map(({ cpuMicroseconds }) => figure(cpuMicroseconds.median));
    const cells = [what, figure(own), figure(other), figure(own / other), cpu.join(' / ')];
    return `| ${cells.join(' | ')} |`;
  });
  const head = `| per second | etcd-node | ${PACKAGE} | ratio | µs of CPU for a call |`;
  process.stdout.write([head, '|---|---|---|---|---|', ...rows, ''].join('\n'));
  const results = { machine: about, server: version, lines };
  say(writeResults({ out: values.out, label: values.label, suffix: '-clients' }, results));
} finally {
  await server.remove();
  rmSync(folder, { recursive: true, force: true });
}
