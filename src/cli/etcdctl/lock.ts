/** The `lock` and `elect` commands. */

import { once } from 'node:events';
import type { Hold } from '../../client/concurrency/hold.ts';
import { keyOf } from '../../client/kv/pairs.ts';
import { type Command, CommandError, Exit } from '../commands/command.ts';
import { int, isSet } from '../commands/flags.ts';
import { untilSignal } from '../commands/interruptible.ts';
import { logTo } from '../commands/log.ts';
import { type Cluster, withCluster } from './cluster.ts';
import { CONCURRENCY } from './groups.ts';
import { showPairs } from './keys.ts';
import { problemOf } from './watch.ts';
import { bytesOfWord } from './words.ts';

const badArgs = (problem: string): CommandError => new CommandError(Exit.BAD_ARGS, problem);

export const lockCommand: Command = {
  use: 'lock <lockname> [exec-command arg1 arg2 ...]',
  short: 'Acquires a named lock',
  group: CONCURRENCY,
  flags: [int('ttl', 'timeout for session', 10)],
  // A program gets the key in a variable, which Node can only set to text.
  takesBytes: (_, { args }) => args.length === 1,
  run(given) {
    const [name, ...program] = given.args;
    if (name === undefined) {
      throw badArgs('lock takes a lock name argument and an optional command to execute');
    }
    return withCluster(given, (cluster) =>
      untilSignal(async (signal) => {
        const ttl = sessionTtl(cluster);
        const lock = await cluster.client().lock(name, { signal, ttl });
        if (program.length === 0) return printAndHold(cluster, lock, signal, 'session expired');
        try {
          await runHolding(lock, program);
        } finally {
          if (!lock.signal.aborted) await lock.release();
        }
      }),
    );
  },
};

/** Runs `program` while the lock is held. If it fails, etcdctl exits with its exit code. */
async function runHolding(lock: Hold, program: readonly string[]): Promise<void> {
  const [name = '', ...args] = program;
  const env = {
    ...process.env,
    ETCD_LOCK_KEY: lock.key,
    ETCD_LOCK_REV: String(lock.revision),
  };
  const { spawn } = process.getBuiltinModule('node:child_process');
  // `spawn` throws some errors and emits others as events. The promise catches both kinds.
  const ended = await new Promise<Parameters<typeof problemOf>[1]>((resolve, reject) => {
    const child = spawn(name, args, { env, stdio: ['ignore', 'inherit', 'inherit'] });
    // Unlike etcd's etcdctl, kill the command if the lock is lost: another client may now hold it.
    lock.signal.addEventListener('abort', () => child.kill());
    child.once('error', reject).once('close', (status, signal) => resolve({ status, signal }));
  }).catch((error: Error) => ({ error, status: null, signal: null }));
  if (lock.signal.aborted) throw new CommandError(Exit.ERROR, 'session expired');
  const problem = problemOf(name, ended);
  if (problem === null) return;
  // Go reports -1, which becomes exit code 255, for a process killed by a signal.
  const code = ended.signal === null ? ended.status : 255;
  throw new CommandError(code ?? Exit.ERROR, problem);
}

/** Prints the lock or leader key, and holds it until `signal` aborts or the session expires. */
async function printAndHold(
  cluster: Cluster,
  hold: Hold,
  signal: AbortSignal,
  expired: string,
): Promise<void> {
  const key = keyOf(hold.key);
  showPairs(cluster.call, await cluster.client().rpc.range({ key }, { signal }));
  const ends = [signal, hold.signal].map((one) => (one.aborted ? null : once(one, 'abort')));
  await Promise.race(ends);
  if (!signal.aborted) throw new CommandError(Exit.ERROR, expired);
  await hold.release();
}

export const electCommand: Command = {
  use: 'elect <election-name> [proposal]',
  short: 'Observes and participates in leader election',
  group: CONCURRENCY,
  flags: [{ ...isSet('listen', 'observation mode'), shorthand: 'l' }],
  takesBytes: () => true,
  run(given) {
    const [name = '', proposal, ...more] = given.args;
    if (given.args.length === 0 || more.length > 0) {
      throw badArgs('elect takes one election name argument and an optional proposal argument');
    }
    const isListening = given.isSet('listen');
    if (proposal === undefined && !isListening) {
      throw badArgs('no proposal argument but -l not set');
    }
    if (proposal !== undefined && isListening) throw badArgs('proposal given but -l is set');
    return withCluster(given, (cluster) =>
      untilSignal(async (signal) => {
        if (proposal === undefined) return listen(cluster, name, signal);
        const leadership = await cluster
          .client()
          .campaign(name, bytesOfWord(proposal), { signal, ttl: SESSION_TTL });
        await printAndHold(cluster, leadership, signal, 'elect: session expired');
      }),
    );
  },
};

/** etcd's default session TTL, in seconds. */
const SESSION_TTL = 60;

/** Returns --ttl. As in etcd, a value of 0 or less logs a warning and selects the default. */
function sessionTtl({ call }: Cluster): number {
  const ttl = Number(call.flag('ttl'));
  if (ttl > 0) return ttl;
  const message = 'WithTTL(): TTL should be > 0, preserving current TTL';
  logTo(call.err, 'etcd-client').warn(message, { 'current-session-ttl': SESSION_TTL });
  return SESSION_TTL;
}

async function listen(cluster: Cluster, name: string, signal: AbortSignal): Promise<void> {
  const client = cluster.client();
  try {
    for await (const { keyBytes, modRevision } of client.observe(name, { signal })) {
      // Read the key again, because the output needs a response header.
      const key = keyOf(keyBytes);
      const { header, kvs } = await client.rpc.range({ key, revision: modRevision }, { signal });
      showPairs(cluster.call, { header, kvs, more: false, count: 0 });
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}
