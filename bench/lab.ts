/** The Patroni lab's start, and the CPU use of its probes. Needs PostgreSQL and Patroni. */

import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { cpuMs, elapsedMs, launch, run } from './processes.ts';
import type { Row } from './row.ts';

const BACKENDS = "select pid from pg_stat_activity where application_name = 'etcd-node lab'";
const WATCH_MS = 10_000;
const STOP_MS_MAX = 60_000;

/** The PostgreSQL processes that serve the lab's connections. */
async function backendsOf(dir: string): Promise<number[]> {
  const file = join(dir, 'pg_service.conf');
  const ports = /^port=(.*)/m.exec(readFileSync(file, 'utf8'))?.[1]?.split(',') ?? [];
  const pids: number[] = [];
  for (const port of ports) {
    const target = `service=lab host=127.0.0.1 port=${port} target_session_attrs=any`;
    const psql = await run(['env', `PGSERVICEFILE=${file}`, 'psql', target, '-XAtc', BACKENDS]);
    pids.push(...psql.output.trim().split('\n').map(Number));
  }
  return pids;
}

export const LAB: Row = {
  name: 'lab',
  group: 'other',
  reference: 'none',
  title: () => 'Patroni on three nodes',
  lines: [
    { figure: 'start', what: 'start, s', limit: 20 },
    { figure: 'cores', what: 'cores used by the lab and its PostgreSQL sessions', limit: 0.1 },
  ],
  async measure({ side: { build } }) {
    if (build === null) throw new Error('etcd has no lab');
    const dir = mkdtempSync(join(tmpdir(), 'etcd-bench-lab-'));
    const program = join(build.dist, 'etcd.js');
    const lab = launch([build.node, program, 'lab', 'patroni', '--dir', dir]);
    try {
      const startMs = await elapsedMs(() => lab.saw('Commands'));
      const pids = [lab.pid, ...(await backendsOf(dir))];
      const usedMs = (): number => pids.reduce((sum, pid) => sum + cpuMs(pid), 0);
      const beforeMs = usedMs();
      await sleep(WATCH_MS);
      return { start: startMs / 1000, cores: (usedMs() - beforeMs) / WATCH_MS };
    } finally {
      await lab.shutDown('SIGTERM', STOP_MS_MAX);
      rmSync(dir, { recursive: true });
    }
  },
};
