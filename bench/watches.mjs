// Heap held by 1 000 open watches: this client beside the npm package `etcd3`.
//   node bench/watches.mjs

import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Server } from './server.mjs';
import { PROGRAMS, side } from './sides.mjs';

const PACKAGE = 'etcd3@1.1.2';
const ENTRY = new URL('../dist/index.mjs', import.meta.url);

/** Each defines `watch`, which opens a watch with a consumer waiting on it. */
const CLIENTS = {
  'etcd-node': `const client = (await import(${JSON.stringify(ENTRY)})).connect(url);
    const consume = async (watcher) => { for await (const event of watcher); };
    const watch = async (key) => {
      const watcher = client.watch(key);
      await watcher.ready();
      consume(watcher);
      return watcher;
    };`,
  [PACKAGE]: `const client = new (await import('etcd3')).Etcd3({ hosts: url });
    const watch = async (key) => (await client.watch().key(key).create()).on('put', () => {});`,
};

const MEASURE = `const heap = () => (gc(), gc(), process.memoryUsage().heapUsed / 1e6);
  globalThis.kept = [await watch('first')];
  const before = heap();
  for (let i = 0; i < 1000; i++) kept.push(await watch('key' + i));
  const after = heap();
  console.log((after - before).toFixed(2), 'MB added,', after.toFixed(2), 'MB in all');
  process.exit();`;

const cwd = mkdtempSync(join(tmpdir(), 'etcd-bench-watches-'));
const { command } = side('server', PROGRAMS.ours);
const server = new Server({ label: 'server', command, parent: cwd });
try {
  writeFileSync(join(cwd, 'package.json'), '{"private":true}');
  execFileSync('npm', ['install', '--no-audit', '--no-fund', PACKAGE], { cwd, stdio: 'ignore' });
  await server.start();
  await server.firstWrite(30_000);
  for (const [name, setUp] of Object.entries(CLIENTS)) {
    const source = `const url = ${JSON.stringify(server.clientUrl)}; ${setUp} ${MEASURE}`;
    const args = ['--expose-gc', '--input-type=module', '-e', source];
    process.stdout.write(`${name}: ${execFileSync(process.execPath, args, { cwd })}`);
  }
} finally {
  await server.remove();
  rmSync(cwd, { recursive: true, force: true });
}
