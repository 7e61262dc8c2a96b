/** `etcd-node run --members 3 -- pytest`: runs a program against a temporary cluster. */

import { once } from 'node:events';
import { orderSeedLine } from '../../config/order-seed.ts';
import { runChild } from '../../platform/child.ts';
import { parentExit } from '../../platform/parent.ts';
import { stdio } from '../../platform/stdio.ts';
import type { EtcdCluster } from '../embed/cluster.ts';
import { usageError, withArguments } from './arguments.ts';
import { syntaxOf, withCluster } from './test-cluster.ts';

const SYNTAX = syntaxOf(
  'run [flags] [server flags] -- <program> [arguments]',
  `Starts an in-memory cluster, runs the program with ETCD_ENDPOINTS, ETCDCTL_ENDPOINTS and
ETCDCTL_API=3 set, and exits with the program's exit code. With --control, both stop when the
parent process exits.`,
);

/** Runs `etcd-node run` with the arguments `words`, and returns the exit code. */
export function run(words: readonly string[]): Promise<number> {
  return withArguments(words, SYNTAX, async (given) => {
    const { args: all, dashAt } = given.call;
    const [program = '', ...args] = all.slice(dashAt ?? all.length);
    if (program === '') throw usageError('name the program to run after --');
    const orphaned = given.own.control ? parentExit() : new AbortController().signal;
    const stopped = once(orphaned, 'abort').then(() => 1);
    return withCluster(given, all.slice(0, dashAt ?? 0), async (variables, cluster) => {
      if (orphaned.aborted) return stopped;
      const env = { ...process.env, ...variables };
      const code = await Promise.race([runChild(program, args, env, orphaned), stopped]);
      // Print the order seed only if the program used this cluster. Stores that it started through
      // the control API have their own seeds.
      if (code !== 0 && mayHaveBeenCalled(cluster)) stdio.err(orderSeedLine(cluster.orderSeed));
      return code;
    });
  });
}

function mayHaveBeenCalled(cluster: EtcdCluster): boolean {
  if (cluster.program !== null) return true;
  const { dropped, entries } = cluster.callLog();
  return dropped > 0 || entries.some(({ type }) => type === 'call');
}
