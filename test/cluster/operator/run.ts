// Carries out a sequence on real processes, while the client works.
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../../../src/base/assert.ts';
import type { Program } from '../../support/program.ts';
import { Client } from './client.ts';
import { type Command, configFile, type Etcdctl, type Start, textOf } from './commands.ts';
import { Hosts, lastLines, type Product } from './hosts.ts';
import { planOf, type Sequence } from './sequence.ts';

/** How long the operator waits for a command to succeed, or for a member to serve. */
const PATIENCE_MS = 60_000;
/** After a mistake, a member may well wait for good. */
const PATIENCE_AFTER_MISTAKE_MS = 15_000;
/** The cluster runs for this long after the last step, because a member may exit late. */
const AFTERMATH_MS = 6000;
const STOP_MS_MAX = 30_000;
const TOOL_RETRY_MS = 1000;
const PROBE_RETRY_MS = 200;

export interface Finding {
  /** The index of the step during which it was seen. */
  readonly step: number;
  readonly text: string;
}

export interface Outcome {
  /** A command that never succeeded, or a member that did not serve. It ends the run. */
  readonly outage: Finding | null;
  /** The first lost write, lock that was granted twice, or unexpected error in a log. */
  readonly harm: Finding | null;
  readonly acknowledged: number;
  /** How often a joiner exited and was started again. */
  readonly restarts: number;
  /** The longest time for which the operator had to wait for something that then worked. */
  readonly longestWait: { readonly what: string; readonly ms: number };
}

interface Service {
  readonly start: Start;
  program: Program;
  hasServed: boolean;
  /** Ends the client's writes to it, and its restarts. */
  readonly stopping: AbortController;
  work: Promise<unknown>;
}

/** Something that did not work on the servers, as opposed to a bug in the operator. */
class Outage extends Error {}

export async function run(sequence: Sequence, product: Product): Promise<Outcome> {
  const hosts = await Hosts.open(product, sequence.traits.isSecure);
  return new Run(hosts, product.trace).through(hosts.withPorts(planOf(sequence, product.manual)));
}

class Run {
  readonly #hosts: Hosts;
  readonly #trace: Product['trace'];
  readonly #client: Client;
  readonly #services = new Map<string, Service>();
  #step = 0;
  #patienceMs = PATIENCE_MS;
  #harm: Finding | null = null;
  #restarts = 0;
  #longestWait = { what: 'nothing', ms: 0 };

  constructor(hosts: Hosts, trace: Product['trace']) {
    this.#trace = trace;
    this.#hosts = hosts;
    this.#client = new Client(hosts.tls, (text) => this.#noteHarm(text));
  }

  async through(plan: ReturnType<typeof planOf>): Promise<Outcome> {
    let outage: Finding | null = null;
    try {
      for (const [step, { commands, hasErred }] of plan.entries()) {
        this.#step = step;
        if (hasErred) this.#patienceMs = PATIENCE_AFTER_MISTAKE_MS;
        for (const command of commands) await this.#carryOut(command);
      }
      await sleep(AFTERMATH_MS);
      await this.#check();
    } catch (error) {
      if (!(error instanceof Outage)) throw error;
      outage = { step: this.#step, text: error.message };
      await this.#auditThoseThatServe();
      await this.#correctSettings();
    } finally {
      await this.#stop([...this.#services.keys()], 'SIGKILL');
      this.#client.close();
      for (const error of await this.#hosts.close()) this.#noteHarm(error);
    }
    const { acknowledged } = this.#client.ledger;
    return {
      outage,
      harm: this.#harm,
      acknowledged,
      restarts: this.#restarts,
      longestWait: this.#longestWait,
    };
  }

  async #auditThoseThatServe(): Promise<void> {
    // The client writes only once it has the lock, and the member that was to grant it may be down.
    for (const { start } of this.#members)
      if (this.#client.ledger.lease === null) await this.#client.lock(start.url).catch(() => {});
    await sleep(AFTERMATH_MS);
    await Promise.allSettled(this.#members.map(({ start }) => this.#client.audit(start)));
  }

  /** A start that was refused must not have damaged the data either. */
  async #correctSettings(): Promise<void> {
    const starts = this.#members.flatMap(({ start }) => start.corrected ?? []);
    if (starts.length === 0) return;
    await this.#stop(
      starts.map(({ name }) => name),
      'SIGKILL',
    );
    for (const start of starts) this.#start(start);
    await this.#auditThoseThatServe();
  }

  #noteHarm(text: string): void {
    this.#harm ??= { step: this.#step, text };
  }

  get #members(): Service[] {
    return [...this.#services.values()].filter(({ start }) => start.role !== 'unrelated');
  }

  async #carryOut(command: Command): Promise<void> {
    const { ledger } = this.#client;
    this.#trace?.(textOf(command));
    switch (command.do) {
      case 'start':
        return this.#start(command);
      case 'stop':
        return this.#stop(command.names, command.signal);
      case 'edit':
        return this.#hosts.writeConfig(command.name, configFile(command.settings));
      case 'wipe':
        for (const path of command.paths) this.#hosts.wipe(path);
        return;
      case 'sleep':
        return sleep(1000 * command.seconds);
      case 'etcdctl':
        return this.#etcdctl(command);
      case 'etcdutl':
        return this.#hosts.runTool('etcdutl', command.args, command.name).catch((error) => {
          throw new Outage(error.message);
        });
      case 'back up': {
        const { name, url, file } = command;
        const args = ['snapshot', 'save', file];
        return ledger.backUp(file, name, () => this.#etcdctl({ endpoints: [url], args }));
      }
      case 'keep':
        if (command.backup !== undefined) return ledger.keepBackup(command.backup);
        if (command.survivor !== undefined) return ledger.keepSurvivor(command.survivor);
        return ledger.keepNothing();
      case 'risk':
        return ledger.risk(command.name);
      case 'lock':
        return this.#until('taking the lock', () => this.#client.lock(command.url));
      case 'check':
        return this.#check(command.peerUrls);
    }
  }

  #start(start: Start): void {
    const service: Service = {
      start,
      program: this.#hosts.start(start),
      hasServed: false,
      stopping: new AbortController(),
      work: Promise.resolve(),
    };
    this.#services.set(start.name, service);
    if (start.role === 'unrelated') return;
    const writing = this.#client.keepWriting(start, service.stopping.signal);
    service.work = Promise.all([writing, this.#keepStarting(service)]);
  }

  async #keepStarting(service: Service): Promise<void> {
    const { signal } = service.stopping;
    while (isJoining(service)) {
      await service.program.ended;
      await sleep(TOOL_RETRY_MS, null, { signal }).catch(() => {});
      if (signal.aborted || !isJoining(service)) return;
      this.#restarts++;
      service.program = this.#hosts.start(service.start);
    }
  }

  async #stop(names: readonly string[], signal: NodeJS.Signals): Promise<void> {
    const stopping = names.map(async (name) => {
      const service = must(this.#services.get(name), `${name} was started`);
      this.#services.delete(name);
      service.stopping.abort();
      await service.program.shutDown(signal, STOP_MS_MAX);
      await service.work;
    });
    await Promise.all(stopping);
  }

  async #etcdctl({ endpoints, args, peerUrl, isDoneIf }: Omit<Etcdctl, 'do'>): Promise<void> {
    const id = args.includes('ID') ? await this.#idOf(peerUrl ?? '', endpoints) : '';
    const words = [`--endpoints=${endpoints}`, ...args.map((word) => (word === 'ID' ? id : word))];
    const attempt = () =>
      this.#hosts.runTool('etcdctl', words).catch((error: Error) => {
        if (isDoneIf === undefined || !`${error.message}\n`.includes(`${isDoneIf}\n`)) throw error;
      });
    await this.#until(`etcdctl ${args.slice(0, 2).join(' ')}`, attempt, TOOL_RETRY_MS);
  }

  #idOf(peerUrl: string, [url = '']: readonly string[]): Promise<string> {
    return this.#until(`finding the member at ${peerUrl}`, async () => {
      const member = (await this.#client.members(url)).find((one) => one.peerURLs[0] === peerUrl);
      return BigInt(must(member, 'it is listed').ID).toString(16);
    });
  }

  /** Checks all services to the end, so that one that is down cannot hide the harm at another. */
  async #check(peerUrls?: readonly string[]): Promise<void> {
    const checks = [...this.#services.values()].map((one) => this.#checkOne(one, peerUrls));
    await Promise.allSettled(checks);
    await Promise.all(checks);
  }

  async #checkOne(service: Service, peerUrls?: readonly string[]): Promise<void> {
    const { start } = service;
    await this.#until(`the check of ${start.name}`, async () => {
      if (service.program.hasEnded && !isJoining(service))
        throw new Outage(`${start.name} has exited:\n${lastLines(service.program)}`);
      if (start.role === 'unrelated') {
        const { length } = await this.#client.writesAt(start.url);
        if (length > 0) this.#noteHarm(`${start.name} has ${length} writes of another cluster`);
        return;
      }
      await this.#client.audit(start);
      await this.#client.write(start);
      const members = await this.#client.members(start.url);
      const listed = members.map((one) => `${one.peerURLs}${one.isLearner ? ' as a learner' : ''}`);
      if (peerUrls !== undefined && `${listed.toSorted()}` !== `${peerUrls.toSorted()}`)
        throw new Error(`it lists ${listed.join(', ')}`);
    });
    service.hasServed = true;
  }

  /** Repeats an attempt, as the manual's `until` loops do. */
  async #until<T>(what: string, attempt: () => Promise<T>, pauseMs = PROBE_RETRY_MS): Promise<T> {
    for (const startMs = performance.now(); ; await sleep(pauseMs)) {
      try {
        const result = await attempt();
        const ms = performance.now() - startMs;
        if (ms > this.#longestWait.ms)
          this.#longestWait = { what: `${what} in step ${this.#step}`, ms };
        return result;
      } catch (error) {
        if (error instanceof Outage) throw error;
        if (performance.now() < startMs + this.#patienceMs) continue;
        const logs = [...this.#services].map(([name, { program }]) => {
          return `  ${name}${program.hasEnded ? ', which has exited' : ''}:\n${lastLines(program)}`;
        });
        throw new Outage([`gave up on ${what}: ${(error as Error).message}`, ...logs].join('\n'));
      }
    }
  }
}

function isJoining({ start, hasServed }: Service): boolean {
  return start.role === 'joiner' && !hasServed;
}
