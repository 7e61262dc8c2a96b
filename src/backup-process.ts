/** The child process that writes or checks one scheduled backup. */

import { type Job, runJob } from './background/backup-jobs.ts';

// Ignore signals sent to the whole process group: the member decides when this process exits.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => undefined);
// `process.exit` is not used because it would wait for a write to a hung file system.
process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'));
process.on('message', (job: Job) => {
  void runJob(job).then((result) => process.send?.(result));
});
