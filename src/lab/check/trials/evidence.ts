/** Searches the nodes' logs and statistics for problems that clients cannot see. */

import { type Excuse, type Lab, poll, quiet, sleep, until } from '../../cluster/lab.ts';
import { errorsIn, followLog } from '../../cluster/logs.ts';
import { timingOf } from '../../cluster/nodes.ts';
import { withoutSecrets } from '../../config/commands.ts';
import type { Caveat } from '../../scenario/result.ts';
import { type Reading, warning } from '../classes.ts';
import { DURABILITY_PARAMETERS, durabilityFaults } from '../files/durability.ts';

export interface Evidence {
  /** The nodes whose data Patroni deleted, each with the error of pg_rewind if there was one. */
  readonly rebuilt: readonly { readonly node: string; readonly cause: string | undefined }[];
  /** The programs that Patroni could not start. */
  readonly notStarted: readonly string[];
  /** Whether a sandbox limits the files that those programs can see. */
  readonly isConfined?: boolean;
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
    isConfined: lab.sandbox !== undefined,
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

/** Finds errors that a healthy cluster logs in three consecutive cycles. */
export async function recurringErrors(lab: Lab): Promise<Caveat[]> {
  const during = async () => {
    const logs = lab.nodes.map((node) => followLog(lab, node));
    await sleep(lab, timingOf(lab).loopMs + MARGIN_MS);
    return errorsIn(logs.flatMap((read) => read()));
  };
  const logs = lab.nodes.map((node) => followLog(lab, node));
  let errors = await during();
  for (let cycle = 0; cycle < 2 && errors.length > 0; cycle++) {
    const again = await during();
    errors = errors.filter(({ kind }) => again.some((one) => one.kind === kind));
  }
  if (errors.length === 0) return [];
  const quoted = errors.slice(0, 3).map(({ text }) => `"${withoutSecrets(text)}"`);
  const text = `The healthy cluster keeps logging ${quoted.join(' and ')}`;
  const [excuse] = excusesFor(
    lab,
    logs.flatMap((read) => read()),
  );
  const doubt = excuse && warning('confined-error', `${text}, but ${excuse.text}.`, 'logged-error');
  return [doubt ?? warning('logged-error', `${text}.`)];
}

/** Asks each running node for the parameters that decide durability, which no file may show. */
export async function readDurabilityFaults(lab: Lab): Promise<Reading[]> {
  const text = `select ${DURABILITY_PARAMETERS.map((name) => `current_setting('${name}') as ${name}`)}`;
  const faults: Reading[] = [];
  for (const node of lab.nodes) {
    await until(lab, quiet, `the settings of ${node}`, async () => {
      // A node that has not rejoined fails another check.
      if (!['primary', 'replica'].includes(lab.probes.roleOf(node))) return null;
      const rows = await lab.probes.query<Record<string, string>>(node, text);
      for (const row of rows) faults.push(...durabilityFaults((name) => row[name]));
      return null;
    });
  }
  return faults;
}
