/** Decides whether a check runs in the sandbox, and says what it means if it does not. */

import { must } from '../../../base/assert.ts';
import type { Call } from '../../../cli/commands/command.ts';
import { inspectHost } from '../../sandbox/host.ts';
import { NoSandbox } from '../../sandbox/layout.ts';
import type { Surroundings } from '../../scenario/temporary.ts';
import { planned, type Subject } from '../plan.ts';
import { layoutOf } from './machines.ts';
import { withSandbox } from './sandboxed.ts';

export interface Mode {
  readonly isUsed: boolean;
  /** The first lines of the report. */
  readonly text: string;
}

const NAMESPACE_ADVICE =
  'It needs user, mount and network namespaces, which containers and some distributions forbid: run the check in a virtual machine or a privileged container';

export const listIn = (call: Call, flag: string): string[] =>
  call.isGiven(flag) ? call.flag(flag).split(',') : [];

function whyUnwanted(call: Call): string | undefined {
  if (!call.isSet('sandbox')) return 'remove --sandbox=false to use it';
  if (call.isSet('allow-commands') && !call.isGiven('sandbox')) {
    return 'add --sandbox to --allow-commands, so that the commands run confined';
  }
  const flag = call.isSet('tls') ? 'tls' : call.isGiven('dcs') && 'dcs';
  return flag ? `it runs the DCS section of your files, so remove --${flag}` : undefined;
}

/** Safety: with an explicit `--sandbox`, it throws rather than run anything unconfined. */
export async function chooseMode(
  call: Call,
  given: Subject,
  around: Surroundings,
): Promise<{ subject: Subject; mode: Mode }> {
  if (!call.isSet('run')) {
    return {
      subject: given,
      mode: { isUsed: false, text: 'The files are only read (--run=false).' },
    };
  }
  try {
    const reason = whyUnwanted(call);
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
    const isRefused = /namespace|not permitted|uid map/.test(error.message);
    const reason = error.message.replace(/\.$/, '') + (isRefused ? `. ${NAMESPACE_ADVICE}` : '');
    if (call.isGiven('sandbox') && call.isSet('sandbox')) {
      throw new Error(`cannot use the sandbox: ${reason}`);
    }
    const text = `No sandbox: ${reason}.
Your names, addresses, paths, passwords, pg_hba and DCS section are replaced and only read, so a cluster that cannot form may pass.`;
    return { subject: given, mode: { isUsed: false, text } };
  }
}
