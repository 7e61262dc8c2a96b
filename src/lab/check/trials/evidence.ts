/** Searches the nodes' logs and statistics for problems that clients cannot see. */

import { type Excuse, type Lab, poll, quiet, sleep } from '../../cluster/lab.ts';
import { errorsIn, followLog } from '../../cluster/logs.ts';
import { leaderOf, timingOf } from '../../cluster/nodes.ts';
import { withoutSecrets } from '../../config/commands.ts';
import type { Caveat } from '../../scenario/result.ts';
import { warning } from '../classes.ts';

export interface Evidence {
  /** The nodes whose data Patroni deleted, each with the error of pg_rewind if there was one. */
  readonly rebuilt: readonly { readonly node: string; readonly cause: string | undefined }[];
  /** The programs that Patroni could not start. */
  readonly notStarted: readonly string[];
  /** Signs that the sandbox itself may have caused a failure. */
  readonly excuses?: readonly Excuse[];
  /** The error of pg_rewind, if Patroni has stopped retrying it. */
  readonly rewindError?: string | undefined;
}

const MARGIN_MS = 1000;

/** Matches the error of pg_rewind when it finds a Unix socket in the source's data directory. */
export const SOCKET_ERROR = /pg_rewind: .*\.s\.PGSQL\.\d+"/;

/** Returns the sandbox's changes that may have caused a failure, judging by these log lines. */
export function excusesFor({ sandbox }: Pick<Lab, 'sandbox'>, lines: readonly string[]): Excuse[] {
  return (sandbox?.excuses ?? []).filter(({ symptom }) => lines.some((line) => symptom.test(line)));
}

/** The last error of pg_rewind before the first line that matches `event`, if there is such a line. */
function rewindErrorBefore(event: RegExp, lines: readonly string[]) {
  const at = lines.findIndex((line) => event.test(line));
  const errors = lines.slice(0, at).map((line) => /pg_rewind: (error|fatal): .*/.exec(line)?.[0]);
  return at < 0 ? undefined : { cause: errors.findLast(Boolean) };
}

/** Starts following the nodes' logs. The returned function collects the evidence so far. */
export function watchEvidence(lab: Lab): () => Evidence {
  const logs = lab.nodes.map((node) => ({ node, read: followLog(lab, node) }));
  const all = () => logs.flatMap(({ read }) => read());
  return () => ({
    rebuilt: logs.flatMap(({ node, read }) => {
      const found = rewindErrorBefore(/INFO: (Removing|renaming) data directory/, read());
      return found ? { node, ...found } : [];
    }),
    rewindError: rewindErrorBefore(/ERROR: Failed to rewind from/, all())?.cause,
    excuses: excusesFor(lab, all()),
    // Searches the whole log, because the on_start callback runs before any failure.
    notStarted: [
      ...new Set(
        lab.nodes
          .flatMap((node) => followLog(lab, node, 0)())
          .flatMap((line) => /ERROR: Failed to execute \['([^']+)'/.exec(line)?.[1] ?? []),
      ),
    ],
  });
}

/**
 * Whether a node holds the leader key within `ms`. In failsafe mode a cluster looks healthy without
 * etcd, so this reads the logs to see that it has reconnected.
 */
export async function renewsLeaderKey(lab: Lab, ms: number): Promise<boolean> {
  const logs = lab.nodes.map((node) => followLog(lab, node));
  const hasKey = (line: string): boolean =>
    /leader with the lock|acquired session lock|self to leader/.test(line);
  const obstacle = () => (logs.some((read) => read().some(hasKey)) ? null : 'no node has it');
  return (await poll(lab, quiet, 'the leader key', obstacle, ms)) === null;
}

/** Finds a failing archive, and errors that a healthy cluster logs in three consecutive cycles. */
export async function recurringErrors(lab: Lab): Promise<Caveat[]> {
  const during = async () => {
    const logs = lab.nodes.map((node) => followLog(lab, node));
    await sleep(lab, timingOf(lab).loopMs + MARGIN_MS);
    return errorsIn(logs.flatMap((read) => read()));
  };
  let errors = await during();
  for (let cycle = 0; cycle < 2 && errors.length > 0; cycle++) {
    const again = await during();
    errors = errors.filter(({ kind }) => again.some((one) => one.kind === kind));
  }
  const quoted = errors.slice(0, 3).map(({ text }) => `"${withoutSecrets(text)}"`);
  const warnings: Caveat[] = [];
  const add = (id: 'logged-error' | 'archive-error', text: string, lines: string[]): void => {
    const [excuse] = excusesFor(lab, lines);
    const doubt = excuse && warning('confined-error', `${text}, but ${excuse.text}.`, id);
    warnings.push(doubt ?? warning(id, `${text}.`));
  };
  if (quoted.length > 0) {
    const text = `The healthy cluster keeps logging ${quoted.join(' and ')}`;
    add('logged-error', text, quoted);
  }
  // Ask pg_stat_archiver: the log may be silent, as the archiver waits a minute between attempts.
  const failing = `select from pg_stat_archiver where last_failed_time > coalesce(last_archived_time, '-infinity')`;
  if ((await lab.probes.query(leaderOf(lab), failing)).length > 0) {
    const text = 'archive_command keeps failing, so WAL is not archived';
    add('archive-error', text, followLog(lab, leaderOf(lab), 0)());
  }
  return warnings;
}
