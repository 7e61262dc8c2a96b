/** The account and the environment of a lab's programs. */

import type { ProcessOptions } from '../../platform/processes.ts';

/** The account for PostgreSQL, which refuses to run as root. Null stands for the current user. */
export interface User {
  readonly uid: number;
  readonly gid: number;
  readonly home: string;
}

/** Variables that would point the lab's programs at a real cluster or its files, or break them. */
const FOREIGN = new RegExp(
  `^(${[
    'PATRONI_(NAME|CONFIGURATION|LOG_DIR)|PATRONICTL_CONFIG_FILE|DCS_URL',
    'PATRONI_(POSTGRESQL|SUPERUSER|REPLICATION|REWIND|CITUS)_.*',
    'PATRONI_(CONSUL|ZOOKEEPER|EXHIBITOR|KUBERNETES|RAFT)_.*',
    'PATRONI_(ETCD3?|RESTAPI|CTL)_(?!USERNAME$|PASSWORD$|REQUEST_QUEUE_SIZE$).*',
    'PG(HOST|HOSTADDR|PORT|DATABASE|DATA|CLUSTER|SERVICE|SERVICEFILE|SYSCONFDIR)',
    'PG(USER|PASSWORD|PASSFILE|OPTIONS|TARGETSESSIONATTRS|CHANNELBINDING|(SSL|GSS|REQUIRE).*)',
  ].join('|')})$`,
);

export function asUser(user: User | null, more: NodeJS.ProcessEnv = {}): ProcessOptions {
  const env = Object.fromEntries(Object.entries(process.env).filter(([key]) => !FOREIGN.test(key)));
  return user === null
    ? { env: { ...env, ...more } }
    : { uid: user.uid, gid: user.gid, env: { ...env, HOME: user.home, ...more } };
}
