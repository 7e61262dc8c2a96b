/** The types of a running Patroni lab, and helpers that wait for conditions in it. */

import { setTimeout } from 'node:timers/promises';
import { errorMessage } from '../../base/errors.ts';
import type { Fault } from '../../base/fault.ts';
import { CommandError, Exit } from '../../cli/commands/command.ts';
import type { Processes } from '../../platform/processes.ts';
import { withoutSecrets } from '../config/commands.ts';
import { type Directory, labError } from '../config/directory.ts';
import type { Sites } from '../config/sites.ts';
import type { Clients } from '../observe/clients.ts';
import type { Probes } from '../observe/probes.ts';
import type { Timeline } from '../observe/timeline.ts';
import type { Links } from './links.ts';
import { lastMessageOf } from './logs.ts';
import type { User } from './user.ts';
import type { Watchdogs } from './watchdog.ts';

export type Print = (text: string) => void;
export const quiet: Print = () => undefined;

export interface Programs {
  readonly patroni: string;
  readonly patronictl: string;
  /** The command that starts a member, without its flags. */
  readonly etcd: readonly [string, ...string[]];
  /** The directory of PostgreSQL's programs. */
  readonly binDir: string;
  readonly user: User | null;
}

export type CommandLine = readonly [string, ...string[]];

/**
 * A way in which the sandbox itself can cause a failure. If the nodes log `symptom`, a failure of
 * the checks in `affects` is not blamed on the user's files.
 */
export interface Excuse {
  readonly text: string;
  readonly symptom: RegExp;
  readonly affects: Readonly<Record<string, readonly string[]>>;
}

/** Whether a fault affects the traffic from a node to a node or member. */
export type IsHit = (from: string, to: string) => boolean;

/** The extra operations of a sandboxed lab, in which each node has a machine of its own. */
export interface Sandbox {
  /** The path of Patroni's file on each machine. */
  readonly configFile: string;
  readonly excuses: readonly Excuse[];
  /**
   * Wraps `command` to run on the node's machine. With `tellsPid`, the wrapper writes the program's
   * PID to descriptor 3, for `Processes.start`.
   */
  commandOn(node: string, command: readonly string[], tellsPid?: boolean): CommandLine;
  /** Makes the kernel drop these packets before they reach a proxy. */
  drop(isHit: IsHit): Fault;
  /** The members that fail with the node's machine. */
  membersOn(node: string): readonly string[];
  /** The client URLs that a member advertises. */
  urlsOf(member: string): readonly string[];
  /** Connects the machines and prepares etcd for the nodes. etcd must already be running. */
  open(lab: Lab): Promise<void>;
}

export interface Lab extends Directory, Programs {
  readonly sandbox: Sandbox | undefined;
  readonly processes: Processes;
  readonly links: Links;
  readonly timeline: Timeline;
  readonly probes: Probes;
  readonly clients: Clients;
  readonly watchdogs: Watchdogs;
  readonly sites: Sites;
  /** Whether Patroni gets the name of its node's site. */
  readonly setsSite: boolean;
  /** The programs' versions. `etcd` also names the implementation that the members run. */
  readonly versions: { readonly patroni: string; readonly postgres: string; readonly etcd: string };
  /** Aborted to stop the lab, with a `CommandError` if it has failed. */
  readonly end: AbortController;
}

const POLL_MS = 200;
const REPORT_MS = 10_000;
/** The default timeout for the lab's waits, long enough to clone a standby or to fail over. */
export const WAIT_MS_MAX = 180_000;

/** The node, and the etcd members on its machine. */
export function machineOf({ sandbox }: Lab, node: string): string[] {
  return [node, ...(sandbox?.membersOn(node) ?? [])];
}

export function oneOf(names: readonly string[], name: string | undefined): string {
  if (name !== undefined && names.includes(name)) return name;
  throw labError(`expected one of ${names.join(', ')}`);
}

/** Waits for `ms`. Rejects if the lab stops meanwhile. */
export async function sleep({ end: { signal } }: Pick<Lab, 'end'>, ms: number): Promise<void> {
  await setTimeout(Math.max(ms, 0), undefined, { signal }).catch(() => signal.throwIfAborted());
}

/** Awaits `work`, and prints every ten seconds what the lab is waiting for. */
export async function waitingFor<T>(print: Print, what: () => string, work: Promise<T>) {
  const timer = setInterval(() => print(`Waiting for ${what()}\n`), REPORT_MS);
  return work.finally(() => clearInterval(timer));
}

/** Returns why a wait must go on, or null once it is over. A thrown error counts as a reason. */
export type Obstacle = () => Promise<string | null> | string | null;

/** Polls until `obstacle` returns null. After `ms`, gives up and returns its last reason. */
export function poll(
  lab: Pick<Lab, 'end'>,
  print: Print,
  what: string,
  obstacle: Obstacle,
  ms: number,
): Promise<string | null> {
  const deadline = performance.now() + ms;
  let reason: string | null = 'no response yet';
  const loop = async (): Promise<string | null> => {
    for (; ; await sleep(lab, POLL_MS)) {
      try {
        reason = await obstacle();
      } catch (error) {
        reason = errorMessage(error);
      }
      lab.end.signal.throwIfAborted();
      if (reason === null || performance.now() >= deadline) return reason;
    }
  };
  return waitingFor(print, () => `${what}: ${reason}`, loop());
}

/** Patroni and PostgreSQL did not reach the state that their files or a command ask for. */
export class NotReached extends CommandError {}

/**
 * Waits for Patroni or PostgreSQL to reach a state, by polling until `obstacle` returns null. On a
 * timeout, throws `NotReached` with each node's last log message.
 */
export async function untilNodes(lab: Lab, print: Print, what: string, obstacle: Obstacle) {
  await until(lab, print, what, obstacle).catch(({ message }: Error) => {
    lab.end.signal.throwIfAborted();
    const logged = lab.nodes.map((node) => `on ${node}, ${lastMessageOf(lab, node)}`);
    throw new NotReached(Exit.ERROR, withoutSecrets([message, ...logged].join('; ')));
  });
}

export async function until(
  lab: Pick<Lab, 'end'>,
  print: Print,
  what: string,
  obstacle: Obstacle,
  ms = WAIT_MS_MAX,
): Promise<void> {
  const reason = await poll(lab, print, what, obstacle, ms);
  if (reason !== null)
    throw labError(`timed out after ${ms / 1000} s waiting for ${what}: ${reason}`);
}
