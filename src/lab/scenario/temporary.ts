/** A directory for one lab, which is removed even if this process is killed. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** Its input closes when this process dies. PostgreSQL is then stopped through its PID file. */
const REMOVER = `read -r _
for _ in $(seq 60); do ls "$1"/lab/*/data/postmaster.pid || break; sleep 1; done
for _ in 1 2 3; do sleep 1; rm -rf "$1"; done`;

export async function inTemporaryDirectory(work: (dir: string) => Promise<void>): Promise<void> {
  const parent = mkdtempSync(join(tmpdir(), 'patroni-lab-'));
  const remover = spawn('sh', ['-c', REMOVER, 'sh', parent], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  });
  try {
    await once(remover, 'spawn');
    // Under root, PostgreSQL runs as another user.
    chmodSync(parent, 0o755);
    await work(join(parent, 'lab'));
  } finally {
    rmSync(parent, { recursive: true, force: true, maxRetries: 3 });
    remover.kill();
  }
}
