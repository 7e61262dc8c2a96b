/**
 * A stand-in is anything that a sandbox changes in the user's files, adds to them or assumes.
 * Invariant: each one passes through `StandIns.add`, so that it is reported.
 */

import type { Excuse } from '../../cluster/lab.ts';
import { type ConfigChange, unnamedDifferences } from '../../config/differences.ts';
import { onlyIf, type Reading } from '../classes.ts';
import type { ClusterFiles } from '../files/cluster-files.ts';
import { CATCH_UP, EVERYTHING, readingsOf } from '../files/reading.ts';

/**
 * Matches the IDs of static findings about settings that a sandbox tests by running them. These
 * findings are dropped in favour of the test's result.
 */
const RUN =
  /^(scope|postgresql-address|pg_hba-.*|(no-)?password.*|restapi-.*|login-tls|etcd-.*|rewind-(role|options)|socket)$/;

/**
 * The failures that a stand-in can itself cause, keyed by its path or condition ID. Each entry has
 * a pattern for the nodes' logs, and the affected checks. A matching failure is inconclusive.
 */
const SYMPTOMS: Readonly<Record<string, readonly [RegExp, Reading['affects']?]>> = {
  // Errors of confined commands that need another host, a privilege or a backup repository. "LOG:"
  // lines are excluded at first: PostgreSQL logs the same words for an address in its own settings.
  machines: [
    /(Network is unreachable|Could not resolve|Name or service not known|no such host|Read-only file system|\bsudo:)(?<!LOG: .*)|archive command (failed|was terminated)|could not restore file|Error creating replica using method (?!basebackup)/i,
  ],
  restore_command: [/has already been removed|could not find previous WAL record/, CATCH_UP],
  // The user's pre_promote script, had it run, might have fenced the old primary.
  pre_promote: [
    /promoted self to leader/,
    { failover: ['one-primary'], hang: ['writes-', 'max-'] },
  ],
  create_replica_methods: [/pg_basebackup: (unrecognized|error: invalid)/],
  'bootstrap.post_bootstrap': [/FATAL: +(role|database) \S+ does not exist/],
  'bootstrap.post_init': [/FATAL: +(role|database) \S+ does not exist/],
  'postgresql.bin_dir': [/unrecognized (option|configuration parameter)/],
  config_dir: [
    /configuration already exists|No such file.*postgresql(\.base)?\.conf|no match in usermap|if a root certificate store/,
  ],
  'included-file': [/server does not support SSL/],
  machine: [/must be loaded via|initdb: error: .*(locale|encoding)/],
  'login-tls': [/certificate (authentication|validation|verify) failed/],
  'no-user': [/no pg_hba.conf entry/],
  placeholder: [/no pg_hba.conf entry|password authentication failed/],
  'no-password': [/password authentication failed/],
};

/**
 * The checks whose failure can be blamed on a stand-in, unless `SYMPTOMS` names others. Lost rows
 * are never excused.
 */
const RECOVERY = { any: ['writes-resume', 'max-downtime', 'replicas-rejoin', 'no-missed-changes'] };

export class StandIns {
  /** All static findings in the files, including those on settings that the sandbox runs. */
  readonly found: readonly Reading[];
  readonly #changes = new Map<string, ConfigChange>();
  readonly #readings = new Map<string, Reading>();
  readonly #excuses: Excuse[] = [];

  constructor(cluster: ClusterFiles, allowCommands = false) {
    this.found = readingsOf(cluster, allowCommands);
    for (const one of this.found) {
      // Keep the defects that show only while a certain node leads, because the runs do not promote
      // every node. An address that no other machine can reach is certain even with a single file.
      const isOfLeader = one.status === 'failed' && /^(restapi-|postgresql-address)/.test(one.id);
      const isKept = isOfLeader && (cluster.isPerNode || one.id.endsWith('-address'));
      if (!RUN.test(one.id) || isKept) this.#readings.set(one.text, one);
    }
    for (const path of cluster.nodes.flatMap(({ placeholders }) => placeholders)) {
      this.add(path, 'it has a placeholder', 'placeholder', 'replaced');
    }
  }

  /**
   * Reports a difference between the sandbox and the user's setup, and makes the results that it
   * could affect conditional. `condition` is a new finding, or the ID of a finding in `found` if an
   * unsandboxed lab has the same difference. Pass null only if the difference can affect no result.
   */
  add(
    path: string,
    reason: string,
    condition: Reading | string | null,
    kind: ConfigChange['kind'] = 'added',
  ): void {
    this.#changes.set(path + reason, { path, kind, reason });
    const isId = typeof condition === 'string';
    const own = isId ? this.found.filter(({ id }) => id === condition) : [condition ?? []].flat();
    for (const one of own) this.#readings.set(one.text, one);
    const [symptom, affects = RECOVERY] = SYMPTOMS[path] ?? SYMPTOMS[own[0]?.id ?? ''] ?? [];
    const text = `the lab may have caused this, with its stand-in for ${path} (${reason})`;
    if (symptom) this.#excuses.push({ text, symptom, affects });
  }

  /**
   * Reports each difference between the `given` and `running` settings that `add` has not recorded.
   * Safety: its effect is unknown, so it makes every result conditional.
   */
  addUnexplained(given: unknown, running: unknown): void {
    for (const { path, kind } of unnamedDifferences(given, running, this.lists.changes)) {
      const text = `the result also holds for your files: the lab ${kind} ${path}`;
      this.add(path, 'found by comparing the files', onlyIf('unexplained', EVERYTHING, text), kind);
    }
  }

  get lists() {
    const changes = [...this.#changes.values()];
    const readings = [...this.#readings.values()];
    // These are the faults that the running nodes confirm or refute.
    const suspected = this.found.filter(
      ({ status, text }) => status === 'failed' && !this.#readings.has(text),
    );
    return { changes, readings, suspected, excuses: this.#excuses };
  }
}
