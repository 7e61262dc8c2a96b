/** `etcd-node run --members 3 -- pytest`: runs a program against a temporary cluster. */

import { startCluster } from '../embed/cluster.ts';
import { runChild } from '../platform/child.ts';
import { type Syntax, UsageError, withArguments } from './arguments.ts';

const SYNTAX: Syntax = {
  usage: `usage: etcd-node run [--members <1-9>] [server flags] -- <program> [arguments]

Starts an in-memory cluster, runs the program with ETCD_ENDPOINTS and ETCDCTL_ENDPOINTS set,
and exits with the program's exit code. Server flags (see etcd-node --help) apply to every member.
`,
  ownFlag: { name: 'members', min: 1, max: 9 },
  reserved: [
    'name',
    'wal-dir',
    'initial-cluster',
    'initial-cluster-state',
    'listen-peer-urls',
    'listen-client-urls',
    'advertise-client-urls',
    'initial-advertise-peer-urls',
  ],
};

/** Returns the exit code. */
export function run(words: readonly string[]): Promise<number> {
  const end = words.includes('--') ? words.indexOf('--') : words.length;
  const [program = '', ...args] = words.slice(end + 1);
  return withArguments(words.slice(0, end), SYNTAX, async ({ ownValue, options, positionals }) => {
    if (program === '') throw new UsageError('name the program to run after --');
    if (positionals.length > 0) throw new UsageError(`unexpected argument ${positionals[0]}`);
    await using cluster = await startCluster(ownValue ?? 1, { ...options, keepAlive: true });
    const endpoints = cluster.clientUrls.join(',');
    const env = { ETCD_ENDPOINTS: endpoints, ETCDCTL_ENDPOINTS: endpoints, ETCDCTL_API: '3' };
    return await runChild(program, args, { ...process.env, ...env });
  });
}
