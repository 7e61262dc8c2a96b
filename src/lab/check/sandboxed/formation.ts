/** Starts a sandbox's cluster. If it does not form, decides whether the files are at fault. */

import { errorMessage } from '../../../base/errors.ts';
import { type Lab, NotReached, sleep } from '../../cluster/lab.ts';
import { errorsIn, followLog, postgresErrorIn } from '../../cluster/logs.ts';
import { timingOf } from '../../cluster/nodes.ts';
import { withoutSecrets } from '../../config/commands.ts';
import { nameOf } from '../../config/directory.ts';
import type { Session } from '../../session.ts';
import { excusesFor } from '../trials/evidence.ts';
import { Strain } from '../trials/strain.ts';

export class NotFormed extends Error {}

const POLL_MS = 1000;
/**
 * How often a starting node must log the same error to count as failing. One or two errors are
 * normal, because the leader refuses a new standby until it has created that standby's slot.
 */
const REPEATS_MIN = 4;
const MARGIN_MS = 15_000;
/** Errors that are caused by this machine, not by the user's files. */
const OF_THIS_MACHINE =
  /No space left|quota exceeded|Cannot allocate memory|out of memory|Resource temporarily|Too many open|suitable configuration of distributed|^(bwrap|nsenter):|No module named/m;

export async function form(session: Session): Promise<void> {
  const { lab } = session;
  using strain = new Strain();
  let isOver = false;
  const watch = async (): Promise<void> => {
    const failingSince = new Map<string, number>();
    for (; !isOver; await sleep(lab, POLL_MS)) {
      const primaries = lab.probes.nodesThatAre('primary').map((node) => nameOf(lab, node));
      if (primaries.length > 1) {
        const hint = 'Compare scope, namespace and the etcd or etcd3 section of their files.';
        throw new NotFormed(`${primaries.join(' and ')} each became a primary. ${hint}`);
      }
      for (const node of lab.nodes) {
        const errors = isUp(lab, node) ? [] : errorsIn(logOf(lab, node));
        if (errors.length === 0 || !failingSince.has(node))
          failingSince.set(node, performance.now());
        const ms = performance.now() - Number(failingSince.get(node));
        const isRepeated = errors.some(({ count }) => count >= REPEATS_MIN);
        if (isRepeated && ms > 3 * timingOf(lab).loopMs + MARGIN_MS)
          throw new Error(`${node} fails`);
      }
    }
  };
  try {
    await Promise.race([session.start(), watch()]);
  } catch (error) {
    throw error instanceof NotFormed ? error : explained(lab, error, strain.problem());
  } finally {
    isOver = true;
  }
}

/**
 * Explains why the cluster did not form. Returns `NotFormed`, which blames the user's files, unless
 * this machine or the sandbox's changes to the files may be the cause.
 */
function explained(lab: Lab, error: unknown, busy: string | null): Error {
  const hasExited = (name: string) => lab.processes.wasStarted(name) && !lab.processes.has(name);
  const isFailing = (node: string) => !isUp(lab, node) && errorsIn(logOf(lab, node)).length > 0;
  const exited = lab.nodes.find(hasExited);
  const node = exited ?? lab.nodes.find(isFailing);
  const lines = (node ? [node] : lab.nodes).flatMap((one) => logOf(lab, one));
  const errors = errorsIn(lines).map(({ text }) => text);
  const message = node && withoutSecrets(postgresErrorIn(lines) ?? errors.slice(-2).join('; '));
  const what = exited ? 'exited' : 'keeps failing';
  const text = message ? `${nameOf(lab, node)} ${what}: ${message}` : errorMessage(error);
  // A clone that is still in progress may only be slow.
  const isStuck = error instanceof NotReached && !text.includes('in progress');
  const isOfLab = lab.members.some(hasExited) || OF_THIS_MACHINE.test(lines.join('\n'));
  const doubt = excusesFor(lab, lines)[0]?.text ?? (exited ? null : busy);
  if (doubt !== null) return new Error(`${text}; ${doubt}`);
  return (message || isStuck) && !isOfLab ? new NotFormed(text) : new Error(text);
}

const logOf = (lab: Lab, node: string): string[] => followLog(lab, node, 0)();

const isUp = ({ probes }: Lab, node: string): boolean =>
  /^(primary|replica)$/.test(probes.roleOf(node));
