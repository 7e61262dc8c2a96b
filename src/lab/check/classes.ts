/**
 * Gives every finding of `check` its effect on the exit code. Invariant: a finding is made only by
 * the functions here, whose types take only the rules of the table.
 *
 * The messages and the manual say "scenario" for a `Failure`, and "defect" for a `FAULT`.
 */

import type { Caveat } from '../scenario/result.ts';

/** The check has computed or seen that the cluster would not survive. It exits with 1. */
const FAULT = { status: 'failed' } as const;
/** No lab can verify this, or it harms no failover. The report says so, and the check exits with 0. */
const NOTED = { status: 'conditional' } as const;
/**
 * The lab ran something else, or lacks an input. The check exits with 2, and names the `cure`.
 * `words` are the arguments that supply the input. Without any, `--accept` settles the finding.
 */
const untested = (cure: string, ...words: string[]) =>
  ({ status: 'unknown', cure, words }) as const;

const POSTGRES = '--postgres-bin=YOUR_BIN_DIR';
const NEEDS_SANDBOX = untested('run the check in the sandbox');
const NEEDS_NODES = untested(
  'give a file for each node, and --hosts for host names',
  'OTHER_NODE_FILES',
  '--hosts=HOSTS_FILE',
);
const NEEDS_ENV = untested('give the variables with --env', '--env=ENV_FILES');
const NEEDS_LIVE = untested(
  'add the output of "patronictl show-config" as a file',
  'SHOW_CONFIG_FILE',
);
const NEEDS_CONF = untested('give that file with --postgresql-conf', '--postgresql-conf=CONF_FILE');
const BY_HAND = untested('the lab cannot run that, so verify it yourself and use --accept');

export const CLASSES = {
  scope: FAULT,
  'same-name': FAULT,
  'same-address': FAULT,
  'standby-cluster': FAULT,
  'postgresql-address': FAULT,
  'pg_hba-replication': FAULT,
  'pg_hba-pg_rewind': FAULT,
  password: FAULT,
  'restapi-address': FAULT,
  'restapi-password': FAULT,
  'restapi-allowlist': FAULT,
  'slot-wal-level': FAULT,
  'slot-use-slots': FAULT,
  'slot-definition': FAULT,
  'slot-place': FAULT,
  'synchronous-commit': FAULT,
  'power-cut': FAULT,
  'cross-site': FAULT,
  'watchdog-timeout': FAULT,
  'watchdog-race': FAULT,
  'etcd-on-nodes': FAULT,
  'etcd-election': FAULT,
  rebuild: FAULT,
  'archive-error': FAULT,
  'logged-error': FAULT,
  'ignored-setting': FAULT,
  unloadable: FAULT,

  'no-sandbox': untested('remove the cause above, or give --sandbox=false', '--sandbox=false'),
  'rewind-options': NEEDS_SANDBOX,
  socket: NEEDS_SANDBOX,
  'pg_hba-local': NEEDS_SANDBOX,
  'password-differs': NEEDS_SANDBOX,
  addresses: NEEDS_NODES,
  'pg_hba-unclear': NEEDS_NODES,
  'restapi-unclear': NEEDS_NODES,
  replicatefrom: NEEDS_NODES,
  'pg_hba-unknown': untested('give it with --pg-hba', '--pg-hba=PG_HBA_FILE'),
  placeholder: untested(
    'check the expanded file, or set the variables with --env',
    '--env=ENV_FILES',
  ),
  'no-address': NEEDS_ENV,
  'no-user': NEEDS_ENV,
  'no-password': NEEDS_ENV,
  'no-site': NEEDS_ENV,
  dynamic: NEEDS_LIVE,
  'no-bootstrap': NEEDS_LIVE,
  config_dir: NEEDS_CONF,
  'included-file': NEEDS_CONF,
  ssl: NEEDS_CONF,
  checksums: untested('add bootstrap.initdb, with the options of your database'),
  command: untested('run it with --allow-commands', '--allow-commands'),
  'backup-tool': untested(
    'verify it yourself and use --accept: --allow-commands runs it, but the sandbox has no backup repository',
  ),
  'archive-untested': untested(
    'let the command read more paths with --share, or verify it yourself and give --accept archive_command without --allow-commands',
  ),
  'commands-start': untested('give the paths of that program and its interpreter with --share'),
  'unknown-setting': untested("look the setting up in Patroni's release notes, then use --accept"),
  'confined-error': BY_HAND,
  'etcd-hosts': untested(
    'if etcd has more members, list them in the files, or as PATRONI_ETCD3_HOSTS in a file for --env; otherwise give a file for each node, and the number of etcd members with --members',
    '--members=NUMBER_OF_ETCD_MEMBERS',
  ),
  'one-etcd': untested('give their addresses with --hosts', '--hosts=HOSTS_FILE'),
  'etcd-v2': untested('give your etcd with --etcd', '--etcd=YOUR_ETCD'),
  'etcd-version': untested('give your programs with --etcd or --patroni', '--etcd=YOUR_ETCD'),
  'patroni-version': untested('give your Patroni with --patroni', '--patroni=YOUR_PATRONI'),
  'postgres-version': untested('give your PostgreSQL with --postgres-bin', POSTGRES),
  machine: untested('install them here, or give your PostgreSQL with --postgres-bin', POSTGRES),
  timing: untested('add loop_wait to --max-downtime'),
  'no-wal': untested('to skip this part of the check, give --wal 0'),
  'kept-wal': untested('to skip this part of the check, give --wal 0'),
  'other-dcs': BY_HAND,
  citus: BY_HAND,
  program: BY_HAND,
  'left-out': BY_HAND,
  unexplained: BY_HAND,

  watchdog: NOTED,
  'login-tls': NOTED,
  'restapi-tls': NOTED,
  'restapi-patronictl': NOTED,
  'etcd-credentials': NOTED,
  'etcd-spared': NOTED,
  'enable-v2': NOTED,
  forwarding: NOTED,
  'rewind-role': NOTED,
  'slot-database': NOTED,
  'shared-archive': NOTED,
  'trigger-file': NOTED,
  'ignored-harmless': NOTED,
} as const;

export type Rule = keyof typeof CLASSES;
type Fault = { [One in Rule]: (typeof CLASSES)[One] extends typeof FAULT ? One : never }[Rule];

/** The names of the checks that a finding affects, keyed by a failure's name or kind. */
export type Affects = Readonly<Record<string, readonly string[]>>;

/** A finding on some results. Its text is a sentence for a fault, and else a clause after "only if". */
export interface Reading extends Caveat {
  readonly rule: Rule;
  readonly affects: Affects;
}

export function fails(rule: Fault, affects: Affects, text: string): Reading {
  return { rule, id: rule, status: 'failed', text, affects };
}

/** `id` is for a rule that has several findings, which the user accepts one by one. */
export function onlyIf(
  rule: Exclude<Rule, Fault>,
  affects: Affects,
  clause: string,
  id: string = rule,
): Reading {
  const own = CLASSES[rule];
  const text = 'cure' in own ? `${clause} (${own.cure})` : clause;
  return { rule, id, status: own.status, text, affects };
}

/** A finding on the whole cluster, which counts whichever failures run. Its text is a sentence. */
export function warning(rule: Rule, sentence: string, id: string = rule): Caveat {
  const own = CLASSES[rule];
  const text = 'cure' in own ? `${sentence.replace(/\.$/, '')} (${own.cure}).` : sentence;
  return { id, status: own.status, text };
}

/** What the user has decided about findings, with `--accept` and `--fail-conditional`. */
export interface Decisions {
  readonly accepted?: readonly string[];
  readonly failsConditional?: boolean;
}

export function openOf<One extends Caveat>(all: readonly One[], { accepted }: Decisions): One[] {
  return all.filter(({ id }) => !accepted?.includes(id));
}

/** The best status that a result with this finding can have. */
export function effectOf({ status }: Caveat, { failsConditional }: Decisions) {
  if (status !== 'conditional') return status;
  return failsConditional ? 'failed' : 'passed';
}
