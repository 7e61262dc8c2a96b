// Simulates a stalled disk by attaching a tracer that delays every sync of one process.

import { spawn } from 'node:child_process';
import type { Member } from './member.ts';

const SYNCS = 'fsync,fdatasync';

/** Delays each of the member's syncs by `ms`. Returns a function that removes the delay. */
export async function stallDisk(member: Member, ms: number): Promise<() => Promise<void>> {
  const inject = `inject=${SYNCS}:delay_enter=${ms * 1000}`;
  const args = [
    '-f',
    '-p',
    `${member.pid}`,
    '-e',
    `trace=${SYNCS}`,
    '-e',
    inject,
    '-o',
    '/dev/null',
  ];
  const tracer = spawn('strace', args, { stdio: ['ignore', 'ignore', 'pipe'] });
  const gone = new Promise<void>((resolve) => {
    tracer.once('exit', () => resolve());
  });
  await new Promise<void>((resolve, reject) => {
    let said = '';
    tracer.once('error', reject);
    tracer.stderr.on('data', (chunk: Buffer) => {
      said += chunk.toString();
      if (/attached/.test(said)) resolve();
    });
    tracer.once('exit', () => reject(new Error(`strace: ${said}`)));
  });
  return async () => {
    tracer.kill('SIGTERM');
    await gone;
  };
}
