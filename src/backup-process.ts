/** The child process that writes or checks one scheduled backup. */

import { type Job, runJob } from './upkeep/backup-jobs.ts';

// The member decides when this process ends, also when their whole process group is signalled.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => undefined);
// Not `process.exit`, which would wait for a write to a directory that does not respond.
process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'));
process.on('message', (job: Job) => {
  void runJob(job).then((result) => process.send?.(result));
});
