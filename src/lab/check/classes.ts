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
/** The lab ran something else, or lacks an input. The check exits with 2, and names a cure. */
const UNTESTED = { status: 'unknown' } as const;

/** What the user can do about an untested finding. Without words or an edit, `--accept` settles it. */
export interface Cure {
  readonly cure: string;
  /** The arguments that supply the missing input. */
  readonly words: readonly string[];
  /** Whether the user has to edit the files. */
  readonly needsEdit?: boolean;
}

export const untested = (cure: string, ...words: string[]) => ({ ...UNTESTED, cure, words });
export const byEditing = (cure: string) => ({ ...untested(cure), needsEdit: true });

const POSTGRES = '--postgres-bin=PATH_TO_POSTGRES_BIN_DIR';
const ETCD = '--etcd=PATH_TO_ETCD_PROGRAM';
export const NEEDS_SANDBOX = untested('Run the check in the sandbox.');
export const NEEDS_NODES = untested('Give a file for each node.', 'OTHER_NODE_FILES');
export const NEEDS_HOSTS = untested(
  'Give the addresses of your host names with --hosts.',
  '--hosts=HOSTS_FILE',
);
export const NEEDS_ENV = untested("Give the nodes' variables with --env.", '--env=ENV_FILES');
const NEEDS_LIVE = untested(
  'Add the output of "patronictl show-config" as a file.',
  'SHOW_CONFIG_FILE',
);
const NEEDS_CONF = untested(
  'Give your postgresql.conf with --postgresql-conf.',
  '--postgresql-conf=CONF_FILE',
);
const BY_HAND = untested('Verify this yourself, and then use --accept.');
const SKIPS_WAL = untested('To skip this part of the check, give --wal 0.');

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

  'no-sandbox': untested(
    'Remove the cause that the line "No sandbox" names, or give --sandbox=false.',
    '--sandbox=false',
  ),
  'rewind-options': NEEDS_SANDBOX,
  socket: NEEDS_SANDBOX,
  'pg_hba-local': NEEDS_SANDBOX,
  'password-differs': NEEDS_SANDBOX,
  addresses: UNTESTED,
  'pg_hba-unclear': NEEDS_NODES,
  'restapi-unclear': NEEDS_NODES,
  replicatefrom: NEEDS_NODES,
  'pg_hba-unknown': untested('Give that file with --pg-hba.', '--pg-hba=PG_HBA_FILE'),
  placeholder: untested(
    'Check the expanded file, or set the variables with --env.',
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
  checksums: byEditing('Add bootstrap.initdb, with the options of your database.'),
  command: untested('To run your commands, give --allow-commands.', '--allow-commands'),
  'backup-tool': untested(
    'Verify this yourself, and then use --accept. --allow-commands would run the command, but the sandbox has no backup repository.',
  ),
  'archive-untested': untested(
    'Let the command read more paths with --share, or verify it yourself and give --accept archive_command without --allow-commands.',
  ),
  'commands-start': untested('Give the paths of that program and its interpreter with --share.'),
  'unknown-setting': untested(
    "Look the setting up in Patroni's release notes, and then use --accept.",
  ),
  'confined-error': BY_HAND,
  'etcd-hosts': UNTESTED,
  'one-etcd': NEEDS_HOSTS,
  'etcd-v2': untested(
    'Rename that section to etcd3, because etcd 3.6 has removed this API. To keep v2, give the path of your etcd program with --etcd.',
    ETCD,
  ),
  'etcd-version': untested('Give the paths of your programs with --etcd or --patroni.', ETCD),
  'patroni-version': untested(
    'Give the path of your Patroni program with --patroni.',
    '--patroni=PATH_TO_PATRONI_PROGRAM',
  ),
  'postgres-version': untested(
    'Give the directory of your PostgreSQL with --postgres-bin.',
    POSTGRES,
  ),
  machine: untested(
    'Install them here, or give the directory of your PostgreSQL with --postgres-bin.',
    POSTGRES,
  ),
  timing: untested('Add loop_wait to --max-downtime.'),
  'no-wal': SKIPS_WAL,
  'kept-wal': SKIPS_WAL,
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

/** A finding on some results. Its text states the problem, and then any cure, in whole sentences. */
export interface Reading extends Caveat, Partial<Omit<Cure, 'cure'>> {
  readonly rule: Rule;
  readonly affects: Affects;
}

export function fails(rule: Fault, affects: Affects, text: string): Reading {
  return { rule, id: rule, status: 'failed', text, affects };
}

function curesOf(rule: Rule): readonly Cure[] {
  const own = CLASSES[rule];
  return 'cure' in own ? [own] : [];
}

const withCures = (sentence: string, cures: readonly Cure[]): string =>
  [sentence, ...cures.map(({ cure }) => cure)].join(' ');

/**
 * A finding on results that hold only if `clause` is true. `id` is for a rule that has several
 * findings, which the user accepts one by one. `cures` is for a cure that depends on the files.
 */
export function onlyIf(
  rule: Exclude<Rule, Fault>,
  affects: Affects,
  clause: string,
  { id = rule, cures = curesOf(rule) }: { id?: string; cures?: readonly Cure[] } = {},
): Reading {
  const { status } = CLASSES[rule];
  const lead = status === 'unknown' ? 'The check cannot verify that' : 'The result holds only if';
  const text = withCures(`${lead} ${clause}.`, cures);
  const words = cures.flatMap((one) => one.words);
  return { rule, id, status, text, affects, words, needsEdit: cures.some((one) => one.needsEdit) };
}

/** A finding on the whole cluster, which counts whichever failures run. */
export function warning(rule: Rule, sentence: string, id: string = rule): Caveat {
  return { id, status: CLASSES[rule].status, text: withCures(sentence, curesOf(rule)) };
}

/** Formats a finding with the ID for `--accept`. */
export const withId = ({ id, text }: Caveat): string => `${text} [${id}]`;

const LABELS = { failed: 'FAIL', unknown: 'UNKNOWN', conditional: 'CONDITIONAL' };

/** Formats a finding for a list that has findings of several classes. */
export const withLabel = (one: Caveat): string => `${LABELS[one.status]} ${withId(one)}`;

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
