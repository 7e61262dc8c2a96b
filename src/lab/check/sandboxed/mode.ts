/** Decides whether a check runs in the sandbox, and explains the limits of running without it. */

import { existsSync, readdirSync, statSync } from 'node:fs';
import { dirname } from 'node:path';
import { createInterface } from 'node:readline';
import { must } from '../../../base/assert.ts';
import type { Call } from '../../../cli/commands/command.ts';
import { COMMANDS_WARNING, pathsIn } from '../../config/commands.ts';
import { isOn } from '../../config/features.ts';
import { inspectHost } from '../../sandbox/host.ts';
import { NoSandbox } from '../../sandbox/layout.ts';
import type { Surroundings } from '../../scenario/temporary.ts';
import { type NodeFile, parameterOf } from '../files/cluster-files.ts';
import { planned, type Subject } from '../plan.ts';
import { layoutOf } from './machines.ts';
import { withSandbox } from './sandboxed.ts';

export interface Mode {
  readonly isUsed: boolean;
  /** The first lines of the report. */
  readonly text: string;
}

const ANSWER_MS_MAX = 120_000;
const QUESTION = `${COMMANDS_WARNING}
Press Enter to run them in the sandbox instead, or type "unconfined": `;
const DEPRECATED =
  '--allow-commands alone turns it off, which is deprecated: add --sandbox, or --sandbox=false';

/** Advice for bubblewrap's error messages, keyed by pattern. The first match is used. */
const CURES = Object.entries({
  'unable to drop root uid':
    'An ordinary user needs bubblewrap 0.4.1 or later: upgrade it, or run the check as root',
  'RTM_NEWADDR|uid map: Permission denied':
    'Ubuntu 24.04 and later forbid that through AppArmor: run "sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0", and set it to 1 again after the check',
  'namespace|not permitted|uid map':
    'It needs user, mount and network namespaces, which containers and some distributions forbid: run the check in a virtual machine or a privileged container',
});

export const listIn = (call: Call, flag: string): string[] =>
  call.isGiven(flag) ? call.flag(flag).split(',') : [];

/**
 * Whether the user wants the sandbox, or undefined if they have not said. Prompts at a terminal if
 * `--allow-commands` is given without `--sandbox`.
 */
async function wantsSandbox(call: Call, signal: AbortSignal): Promise<boolean | undefined> {
  if (call.isGiven('sandbox')) return call.isSet('sandbox');
  const { stdin: input, stderr: output } = process;
  if (!call.isSet('allow-commands') || !input.isTTY || !output.isTTY) return undefined;
  call.err(QUESTION);
  const lines = createInterface({ input, signal });
  setTimeout(() => lines.close(), ANSWER_MS_MAX).unref();
  for await (const line of lines) return line.trim() !== 'unconfined';
  throw new Error('no answer: add --sandbox or --sandbox=false to --allow-commands');
}

/**
 * Safety: throws if the user's commands would write into a directory that holds WAL. A lab is
 * always a new cluster, so that WAL belongs to another cluster.
 */
function checkArchives(file: NodeFile): void {
  const commands = ['archive_cleanup_command', 'recovery_end_command'];
  const mode = parameterOf(file, 'archive_mode');
  if (isOn(mode) || /^always$/i.test(String(mode))) commands.push('archive_command');
  for (const path of commands.flatMap((name) => pathsIn(String(parameterOf(file, name))))) {
    const dir = [path, dirname(path)].find((one) => existsSync(one) && statSync(one).isDirectory());
    if (dir === undefined || !readdirSync(dir).some((name) => /0000[\dA-F]{20}/.test(name)))
      continue;
    throw new Error(
      `your commands would write into ${dir}, which holds another cluster's WAL: use --sandbox`,
    );
  }
}

function whyUnwanted(call: Call, isWanted: boolean | undefined): string | undefined {
  if (isWanted === false) return 'give --sandbox to use it';
  if (isWanted === undefined && call.isSet('allow-commands')) return DEPRECATED;
  const flag = call.isSet('tls') ? 'tls' : call.isGiven('dcs') && 'dcs';
  return flag ? `it runs the DCS section of your files, so remove --${flag}` : undefined;
}

/**
 * Decides whether the check runs in a sandbox. Safety: if the user passed `--sandbox` and no
 * sandbox can be used, it throws rather than run anything unconfined.
 */
export async function chooseMode(
  call: Call,
  given: Subject,
  around: Surroundings,
): Promise<{ subject: Subject; mode: Mode }> {
  if (!call.isSet('run')) {
    const text = 'The files are only read (--run=false).';
    return { subject: given, mode: { isUsed: false, text } };
  }
  const isWanted = await wantsSandbox(call, around.signal);
  try {
    const reason = whyUnwanted(call, isWanted);
    if (reason !== undefined) throw new NoSandbox(reason);
    const layout = layoutOf(given.cluster, given.options);
    const host = await inspectHost(given.options, layout, listIn(call, 'share'), around.signal);
    const subject = { ...given, host };
    const { options, blueprint } = planned(subject);
    await withSandbox(options, must(blueprint, 'it has a host'), around);
    const text =
      'Sandbox: each node runs its own file, on a machine that is cut off from this one.';
    return { subject, mode: { isUsed: true, text } };
  } catch (error) {
    if (!(error instanceof NoSandbox)) throw error;
    const [, cure] = CURES.find(([message]) => error.message.match(message)) ?? [];
    const reason = error.message.replace(/\.$/, '') + (cure ? `. ${cure}` : '');
    if (isWanted) throw new Error(`cannot use the sandbox: ${reason}`);
    if (given.options.allowCommands) for (const file of given.cluster.nodes) checkArchives(file);
    const text = `No sandbox: ${reason}.
Your names, addresses, paths, passwords, pg_hba and DCS section are replaced and only read, so a cluster that cannot form may pass.`;
    return { subject: given, mode: { isUsed: false, text } };
  }
}
