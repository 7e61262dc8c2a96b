/** Starts the cluster of a sandbox, and tells files that cannot form one from a lab that is slow. */

import { errorMessage } from '../../../base/errors.ts';
import { type Lab, sleep } from '../../cluster/lab.ts';
import { errorsIn, followLog, postgresErrorIn } from '../../cluster/logs.ts';
import { timingOf } from '../../cluster/nodes.ts';
import { withoutSecrets } from '../../config/commands.ts';
import { nameOf } from '../../config/directory.ts';
import type { Session } from '../../session.ts';
import { excusesFor } from '../trials/evidence.ts';
import { Strain } from '../trials/strain.ts';

export class NotFormed extends Error {}

const POLL_MS = 1000;
/** A node that starts may be refused for a cycle or two, until the leader has created its slot. */
const REPEATS_MIN = 4;
const MARGIN_MS = 15_000;
/** These say nothing about the user's files. */
const OF_THIS_MACHINE =
  /No space left|quota exceeded|Cannot allocate memory|out of memory|Resource temporarily|Too many open|suitable configuration of distributed|^(bwrap|nsenter):|No module named/m;

export async function form(session: Session): Promise<void> {
  const { lab } = session;
  using strain = new Strain();
  const logs = new Map(lab.nodes.map((node) => [node, followLog(lab, node)]));
  let isOver = false;
  const watch = async (): Promise<void> => {
    const failingSince = new Map<string, number>();
    for (; !isOver; await sleep(lab, POLL_MS)) {
      const primaries = lab.probes.nodesThatAre('primary').map((node) => nameOf(lab, node));
      if (primaries.length > 1) {
        const hint = 'Compare scope, namespace and the etcd or etcd3 section of their files.';
        throw new NotFormed(`${primaries.join(' and ')} each became a primary. ${hint}`);
      }
      for (const [node, read] of logs) {
        const errors = isUp(lab, node) ? [] : errorsIn(read());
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
    if (error instanceof NotFormed) throw error;
    const hasExited = (name: string) => lab.processes.wasStarted(name) && !lab.processes.has(name);
    const exited = lab.nodes.find(hasExited);
    const node =
      exited ??
      lab.nodes.find((one) => !isUp(lab, one) && errorsIn(logs.get(one)?.() ?? []).length);
    const lines = logs.get(node ?? '')?.() ?? [];
    const message =
      postgresErrorIn(lines) ??
      errorsIn(lines)
        .slice(-2)
        .map(({ text }) => text)
        .join('; ');
    const busy = strain.problem();
    if (node === undefined || message === '' || lab.members.some(hasExited)) {
      throw new Error([errorMessage(error), busy ?? []].flat().join('; '));
    }
    const what = exited ? 'exited' : 'keeps failing';
    const text = `${nameOf(lab, node)} ${what}: ${withoutSecrets(message)}`;
    if (OF_THIS_MACHINE.test(lines.join('\n'))) throw new Error(text);
    const doubt = excusesFor(lab, lines)[0]?.text ?? (exited ? null : busy);
    throw doubt === null ? new NotFormed(text) : new Error(`${text}; ${doubt}`);
  } finally {
    isOver = true;
  }
}

const isUp = ({ probes }: Lab, node: string): boolean =>
  /^(primary|replica)$/.test(probes.roleOf(node));
