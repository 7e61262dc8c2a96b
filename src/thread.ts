/** The worker of `startEtcdInThread`: it runs members and executes calls from the test's thread. */

import { parentPort } from 'node:worker_threads';
import { must } from './base/assert.ts';
import { Dispatcher } from './kit/embed/remote/dispatcher.ts';
import type { ThreadRequest, ThreadResponse } from './kit/embed/remote/thread-channel.ts';
import { errorToSend } from './kit/embed/remote/thread-errors.ts';

const test = must(parentPort, 'this file runs in a worker thread');
const dispatcher = new Dispatcher();

async function execute({ id, target, method, args }: ThreadRequest): Promise<void> {
  try {
    const result = await dispatcher.call(target, method, args);
    test.postMessage({ id, result } satisfies ThreadResponse);
  } catch (error) {
    test.postMessage({ id, error: errorToSend(error) } satisfies ThreadResponse);
  }
}

test.on('message', (request: ThreadRequest) => void execute(request));
