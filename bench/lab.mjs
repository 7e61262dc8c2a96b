// How long a new Patroni lab of three nodes takes to come up, and how much CPU its probes use.
//   node bench/lab.mjs [--rounds 3] [--seconds 15] [-- flags of the lab]
// It needs Linux, PostgreSQL and Patroni. The probes are the lab's process, which also runs its
// proxies, and the PostgreSQL backends of its connections.

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';

const PROGRAM = fileURLToPath(new URL('../dist/etcd.js', import.meta.url));
const BACKENDS = "select pid from pg_stat_activity where application_name = 'etcd-node lab'";
const TICKS_PER_SECOND = Number(execFileSync('getconf', ['CLK_TCK']));

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { rounds: { type: 'string', default: '3' }, seconds: { type: 'string', default: '15' } },
});
const seconds = Number(values.seconds);

/** @param {readonly unknown[]} pids */
function cpuSeconds(pids) {
  const ticks = pids.flatMap((pid) =>
    readFileSync(`/proc/${pid}/stat`, 'utf8').replace(/.*\) /s, '').split(' ').slice(11, 13),
  );
  return ticks.reduce((sum, count) => sum + Number(count), 0) / TICKS_PER_SECOND;
}

/** @param {string} dir */
function backendsOf(dir) {
  const env = { ...process.env, PGSERVICEFILE: join(dir, 'pg_service.conf') };
  const ports = /^port=(.*)/m.exec(readFileSync(env.PGSERVICEFILE, 'utf8'))?.[1].split(',') ?? [];
  return ports.flatMap((port) => {
    const target = `service=lab host=127.0.0.1 port=${port} target_session_attrs=any`;
    return String(execFileSync('psql', [target, '-XAtc', BACKENDS], { env }))
      .trim()
      .split('\n');
  });
}

for (let round = 0; round < Number(values.rounds); round++) {
  const dir = mkdtempSync(join(tmpdir(), 'etcd-bench-lab-'));
  const startMs = performance.now();
  const args = [PROGRAM, 'lab', 'patroni', '--dir', dir, ...positionals];
  const lab = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  const exited = once(lab, 'exit');
  try {
    await new Promise((resolve, reject) => {
      const lines = createInterface({ input: lab.stdout });
      lines.on('line', (line) => line.startsWith('Commands') && resolve(line));
      lines.on('close', () => reject(new Error('the lab did not come up')));
    });
    const upSeconds = (performance.now() - startMs) / 1000;
    const groups = [[lab.pid], backendsOf(dir)];
    const before = groups.map(cpuSeconds);
    await setTimeout(seconds * 1000);
    const [own, backends] = groups.map((pids, i) => (cpuSeconds(pids) - before[i]) / seconds);
    console.log(
      `up in ${upSeconds.toFixed(1)} s; cores used by the lab ${own.toFixed(3)}, ` +
        `by its ${groups[1].length} backends ${backends.toFixed(3)}`,
    );
  } finally {
    lab.kill();
    await exited;
    rmSync(dir, { recursive: true });
  }
}
