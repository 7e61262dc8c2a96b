/** The worker's end of a `ThreadChannel`. */

import { parentPort } from 'node:worker_threads';
import { must } from '../../../base/assert.ts';
import type { ThreadRequest, ThreadResponse } from './thread-channel.ts';
import { errorToSend } from './thread-errors.ts';

/** Responds to each call of the parent thread with the result of `execute`. */
export function serveCalls(execute: (request: ThreadRequest) => Promise<unknown>): void {
  const parent = must(parentPort, 'this runs in a worker thread');
  parent.on('message', async (request: ThreadRequest) => {
    const { id } = request;
    try {
      parent.postMessage({ id, result: await execute(request) } satisfies ThreadResponse);
    } catch (error) {
      parent.postMessage({ id, error: errorToSend(error) } satisfies ThreadResponse);
    }
  });
}
