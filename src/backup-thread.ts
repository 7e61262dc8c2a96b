/** The worker thread that writes or checks one scheduled backup. */

import { parentPort, workerData } from 'node:worker_threads';
import { awake } from './platform/clock.ts';
import { runJob } from './upkeep/backup-jobs.ts';

// A rejection ends the thread, and reaches the member as the worker's `error` event.
void awake(runJob(workerData)).then((result) => parentPort?.postMessage(result));
