/** `etcd-node serve`: runs a temporary cluster until stopped, for a test fixture or container. */

import { isMainThread } from 'node:worker_threads';
import { programName } from '../../base/program-name.ts';
import { orderSeedLine } from '../../config/order-seed.ts';
import { inputClosed, parentExit } from '../../platform/parent.ts';
import { stdio } from '../../platform/stdio.ts';
import { serveLane } from '../control/thread-lane.ts';
import { withArguments } from './arguments.ts';
import { syntaxOf, withCluster } from './test-cluster.ts';

const SYNTAX = syntaxOf(
  'serve [flags] [server flags]',
  `Starts an in-memory cluster, and prints ETCD_ENDPOINTS and the other variables as one line of JSON.
It stops on SIGINT or SIGTERM, when its parent process exits, or when a pipe on stdin is closed.`,
);

/** Runs `etcd-node serve` with the arguments `words`, and returns the exit code. */
export function serve(words: readonly string[]): Promise<number> {
  if (!isMainThread) return serveLane();
  return withArguments(words, SYNTAX, (given) => {
    const stopped = new Promise<string>((resolve) => {
      process.once('SIGINT', resolve).once('SIGTERM', resolve);
      for (const signal of [parentExit(), inputClosed()]) {
        signal.addEventListener('abort', () => resolve(signal.reason));
      }
    });
    return withCluster(given, given.call.args, async (variables, { orderSeed }) => {
      stdio.out(`${JSON.stringify(variables)}\n`);
      stdio.err(`${programName()}: stopping: ${await stopped}\n`);
      if (!given.own.control) stdio.err(orderSeedLine(orderSeed));
      return 0;
    });
  });
}
