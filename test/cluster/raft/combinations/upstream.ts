/** Runs combinations of faults on etcd-io/raft. Its election timeouts cannot be seeded. */

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { goProgram } from '../../../support/go-programs.mjs';
import type { Case } from './cases.ts';
import { ELECTION_TICKS, FAULT_TICKS, SLOW_SYNC_TICKS, WRITE_EVERY_TICKS } from './group.ts';

/** Returns the longest wait of each case. All members must be plain voters. */
export async function upstreamWaits(cases: readonly Case[]): Promise<number[]> {
  const source = join(import.meta.dirname, 'upstream.go');
  const hash = createHash('sha256').update(readFileSync(source)).digest('hex').slice(0, 12);
  const program = await goProgram(`etcd-raft-${hash}`, source, '3.7.0', ['go.etcd.io/raft/v3']);
  const input = JSON.stringify({
    ...{ electionTicks: ELECTION_TICKS, slowSyncTicks: SLOW_SYNC_TICKS },
    ...{ faultTicks: FAULT_TICKS, writeEveryTicks: WRITE_EVERY_TICKS, cases },
  });
  return JSON.parse(execFileSync(program, { input, encoding: 'utf8', timeout: 300_000 }));
}
