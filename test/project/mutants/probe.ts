// The setup file of the process that runs tests for `runner.ts`. It switches a mutant on, and notes
// which mutants each test reaches. It writes synchronously, because the next test may never end.

import { appendFileSync, readFileSync } from 'node:fs';
import { afterAll, beforeEach } from 'vitest';
import { cpuMs } from '../../support/cpu-time.ts';
import type { Job, Note } from './runner.ts';

const job: Job = JSON.parse(readFileSync(process.env['MUTANT_JOB'] ?? '', 'utf8'));
const shared = globalThis as { mutation?: { active: number; reached: Uint8Array } };
shared.mutation ??= { active: job.active, reached: new Uint8Array(job.mutantCount) };
const { reached } = shared.mutation;

/** Ends a period, and begins that of a test or, with null, the time between tests. */
function begin(test: string | null): void {
  const indexes = job.isBaseline ? [...reached.keys()].filter((i) => reached[i] === 1) : [];
  reached.fill(0);
  const note: Note = { pid: process.pid, test, cpuMs: cpuMs(), ms: Date.now(), reached: indexes };
  appendFileSync(job.journal, `${JSON.stringify(note)}\n`);
}

begin(null);
beforeEach(({ task, onTestFinished }) => {
  begin(task.id);
  onTestFinished(() => begin(null));
});
afterAll(() => begin(null));
