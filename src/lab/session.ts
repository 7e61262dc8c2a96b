/** Starts, observes and stops one Patroni lab, for both the interactive prompt and scenarios. */

import { setMaxListeners } from 'node:events';
import { Processes } from '../platform/processes.ts';
import { HAPROXY, startHaproxy } from './cluster/haproxy.ts';
import { type Lab, type Print, waitingFor } from './cluster/lab.ts';
import { Links } from './cluster/links.ts';
import { whyExited } from './cluster/logs.ts';
import { failoverMsOf, setMode, untilModesApply } from './cluster/nodes.ts';
import { stopProgram } from './cluster/programs.ts';
import { type Prepared, prepare } from './cluster/setup.ts';
import { beginRecord, startAll } from './cluster/start.ts';
import { Watchdogs } from './cluster/watchdog.ts';
import type { ConfigChange } from './config/differences.ts';
import { labError, loginOf, logsOf } from './config/directory.ts';
import type { LabOptions } from './config/options.ts';
import { describeChanges } from './config/user-config.ts';
import { ACTIONS, perform, type Step } from './faults/actions.ts';
import { resetByWatchdog } from './faults/crashes.ts';
import { Faults } from './faults/faults.ts';
import { Clients } from './observe/clients.ts';
import { readFinal, settle } from './observe/final.ts';
import { Probes } from './observe/probes.ts';
import type { LabRecord } from './observe/record.ts';
import { readIgnored } from './observe/settings.ts';
import { lineOf, Timeline } from './observe/timeline.ts';
import { clientsOf, isUnknown, type Verdict, verdictOf } from './observe/verdict.ts';

interface VerdictOptions {
  /** The start of the period to evaluate, in milliseconds since the probes began. Default: 0. */
  readonly fromMs?: number;
  /** First wait up to this long for one writable primary that all running nodes follow. */
  readonly settleMs?: number;
  readonly print?: Print;
}

/** Prepares a lab's directory, creating it if necessary, and returns a session not yet started. */
export async function openLab(
  options: LabOptions,
  print: Print,
  signal: AbortSignal,
): Promise<Session> {
  return new Session(await prepare(options, print), options, print, signal);
}

export class Session {
  readonly folder: string;
  readonly nodes: readonly string[];
  readonly members: readonly string[];
  /** The user's settings that were replaced, left out or ignored, and those that the lab added. */
  readonly changes: ConfigChange[];
  readonly versions: Prepared['versions'];
  readonly record: LabRecord;
  /** Aborted when the lab stops. */
  readonly signal: AbortSignal;
  readonly lab: Lab;
  readonly faults: Faults;
  readonly #options: LabOptions;
  readonly #print: Print;
  readonly #releasePorts: () => void;
  /** When each lost PostgreSQL row was first found missing, keyed by kind of client and row ID. */
  readonly #lostAtMs = new Map<string, number>();
  readonly #isNew: boolean;
  #isUp = false;
  #closed: Promise<void> | undefined;

  constructor(prepared: Prepared, options: LabOptions, print: Print, signal: AbortSignal) {
    const { directory, programs, sites, versions, sandbox } = prepared;
    const { folder, nodes, members } = directory;
    const end = new AbortController();
    setMaxListeners(0, end.signal);
    if (signal.aborted) end.abort(signal.reason);
    signal.addEventListener('abort', () => end.abort(signal.reason), { signal: end.signal });
    const timeline = new Timeline(new Map(nodes.map((node) => [node, logsOf(directory, node)])));
    const logins = new Map(nodes.map((node) => [node, loginOf(directory, node)]));
    const processes = new Processes(folder, (name) => {
      const text = `${name} exited unexpectedly. ${whyExited(directory, name)}`;
      if (!this.#isUp) return end.abort(labError(text));
      timeline.action(`${name} exited unexpectedly`);
      print(`${text}\n`);
    });
    const links = new Links(directory, sandbox);
    const probes = new Probes(logins, timeline);
    const clients = new Clients(logins, probes, timeline);
    const watchdogs = new Watchdogs((node) => {
      resetByWatchdog(this.lab, this.faults, node).catch(({ message }: Error) =>
        end.abort(labError(`cannot reset ${node} for its watchdog: ${message}`)),
      );
    });
    const parts = { processes, links, timeline, probes, clients, watchdogs };
    const { setsSite = !Object.values(options.nodeOverrides ?? {}).some((own) => own['site']) } =
      options;
    this.lab = { ...directory, ...programs, ...parts, sites, setsSite, versions, sandbox, end };
    this.faults = new Faults(this.lab);
    this.folder = folder;
    this.nodes = nodes;
    this.members = members;
    this.changes = [...prepared.changes];
    this.#isNew = prepared.isNew;
    this.versions = prepared.versions;
    this.record = timeline.record;
    this.signal = end.signal;
    this.#options = options;
    this.#print = print;
    this.#releasePorts = prepared.releasePorts;
  }

  /**
   * Starts the cluster. Resolves when all nodes replicate and the probe clients write test rows.
   */
  async start(): Promise<void> {
    const lab = this.lab;
    const print = this.#print;
    const { failsafe, sync } = this.#options;
    await startAll(lab, print);
    if (this.#options.haproxy) await startHaproxy(lab);
    if (failsafe !== undefined) await setMode(lab, print, 'failsafe_mode', failsafe);
    if (sync !== undefined) await setMode(lab, print, 'synchronous_mode', sync);
    await untilModesApply(lab, print);
    const ignored = this.#isNew ? await readIgnored(lab) : [];
    this.changes.push(...ignored);
    print(describeChanges(ignored));
    await beginRecord(lab, print);
    this.#isUp = true;
  }

  /** Returns the milliseconds since the probes began, which is the time scale of `record`. */
  now(): number {
    return this.lab.timeline.now();
  }

  /**
   * Returns how much longer the latest fault could take to cause a failover. Only faults that are
   * still active or cannot be undone count. Without one, the result is 0.
   */
  unwatchedMs(): number {
    const span = this.record.faults.findLast(
      ({ action, toMs }) =>
        toMs === null || ACTIONS.some(({ name, isFinal }) => isFinal && name === action),
    );
    if (span === undefined) return 0;
    return Math.max((span.toMs ?? span.fromMs) + failoverMsOf(this.lab) - this.now(), 0);
  }

  perform(step: Step, print: Print): Promise<{ ended: Promise<void> }> {
    return perform({ lab: this.lab, faults: this.faults, print }, step);
  }

  async verdict(options: VerdictOptions = {}): Promise<Verdict> {
    const { fromMs = 0, settleMs = 0, print = this.#print } = options;
    if (settleMs > 0) {
      const reason = await settle(this.lab, this.faults, print, settleMs);
      if (reason !== null) print(`Gave up waiting for the cluster to recover: ${reason}\n`);
    }
    const { toMs, final } = await waitingFor(print, () => 'the rows', readFinal(this.lab));
    this.signal.throwIfAborted();
    const verdict = verdictOf(this.record, [fromMs, toMs], final);
    const clients = clientsOf(verdict).map(([kind, own]) => [kind, this.#withNewLosses(kind, own)]);
    return { ...this.#withNewLosses('', verdict), clients: Object.fromEntries(clients) };
  }

  /**
   * Removes from `verdict.lost` the PostgreSQL rows that were already found missing by
   * `verdict.fromMs`, and counts them in `lostBefore`.
   */
  #withNewLosses(client: string, verdict: Verdict): Verdict {
    if (isUnknown(verdict.lost)) return verdict;
    const lost = verdict.lost.filter((id) => {
      const atMs = this.#lostAtMs.getOrInsertComputed(client + id, () => verdict.toMs);
      return atMs > verdict.fromMs;
    });
    return { ...verdict, lost, lostBefore: verdict.lost.length - lost.length };
  }

  /** Prints the timeline until the returned function is called. */
  follow(print: Print, originMs = 0): () => void {
    return this.lab.timeline.listen((message) => print(lineOf(message, originMs)));
  }

  /** Stops all programs, and keeps the directory. */
  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    const { lab } = this;
    const { processes, links } = lab;
    lab.end.abort();
    lab.probes.stop();
    lab.clients.stop();
    lab.timeline.stop();
    const stop = async (): Promise<void> => {
      await this.faults.idle();
      links.heal();
      // If one stop fails, say on an unreadable file, the other programs must still be stopped.
      for (const names of [[HAPROXY, ...lab.nodes], lab.members]) {
        await Promise.allSettled(names.map((name) => stopProgram(lab, name, 'SIGTERM')));
      }
    };
    const running = () => [...lab.nodes, ...lab.members].filter((name) => processes.has(name));
    await waitingFor(this.#print, () => `${running().join(', ')} to stop`, stop());
    processes.close();
    lab.watchdogs.close();
    await links.close();
    this.#releasePorts();
  }
}
