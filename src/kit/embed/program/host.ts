/**
 * The host of a member that is a process of another program. Proxies have its advertised ports, so
 * that the kit can see that a client has connected, and can cut the member off.
 */

import { existsSync } from 'node:fs';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { must } from '../../../base/assert.ts';
import { type Fault, FaultSet } from '../../../base/fault.ts';
import { pause } from '../../../base/ports.ts';
import type { ClusterId, MemberId } from '../../../base/types.ts';
import { configFromOptions, type GivenSettings } from '../../../config/options.ts';
import { splitUrl } from '../../../config/url.ts';
import type { StopMode } from '../../../member/member.ts';
import { memberClock } from '../../../platform/clock.ts';
import { FaultProxy } from '../../../platform/fault-proxy.ts';
import {
  type CallerOf,
  memberCalling,
  type PeerProxy,
  type Rule,
} from '../../../platform/peer-proxy.ts';
import { type Processes, signalAll } from '../../../platform/processes.ts';
import { groupCalling } from '../../../platform/socket-owner.ts';
import { ListenError } from '../../../server/front/listener.ts';
import type { Interceptor } from '../calls/interceptor.ts';
import type { PeerFaults } from '../faults/peer-faults.ts';
import { Host, type RaftStatus } from '../group/host.ts';
import type { ServerLogs } from '../group/server-logs.ts';
import type { Plan } from '../options.ts';
import { fetchMembers, type MemberList } from './member-list.ts';
import { commandOf, memberEnvironment, type Program } from './program.ts';
import { RunLog } from './run-log.ts';

interface Surroundings {
  readonly plan: Plan;
  readonly program: Program;
  readonly isCluster: boolean;
  readonly hosts: readonly Host[];
  readonly calls: Interceptor;
  readonly logs: ServerLogs;
  readonly network: PeerFaults;
  readonly peers: PeerProxy;
  readonly processes: Processes;
  /** While it is set, the client port of a starting member stays closed. */
  readonly isProvisioning: boolean;
}

interface Run {
  readonly log: RunLog;
  /** Its reason is null if the kit has stopped the member, and otherwise an error. */
  readonly ended: AbortController;
}

const LOG_READ_MS = 10;
const START_SECONDS_MAX = 60;

export class ProgramHost extends Host {
  hadData = false;
  /** The member list that the member has last reported. */
  members: MemberList = [];
  /** The member's ID in the member list, before its first start. */
  listedId: MemberId | null = null;
  readonly #around: Surroundings;
  readonly #front: FaultProxy;
  readonly #pauses = new FaultSet<null>(() => this.#signal(this.isPaused ? 'SIGSTOP' : 'SIGCONT'));
  /** The URLs on which the program itself listens. */
  #own: { readonly client: string; readonly peers: readonly string[] } | null = null;
  #run: Run | null = null;
  #latest: RunLog | null = null;
  #clusterId: ClusterId | null = null;
  #isOpen = false;
  #severed: Fault | null = null;
  #stopped: Promise<void> = Promise.resolve();

  constructor(settings: GivenSettings, around: Surroundings) {
    super(settings, around.plan);
    this.#around = around;
    this.#front = new FaultProxy(memberClock, splitUrl(this.#frontUrl).host);
    this.#front.onConnection = () => around.calls.unhit.noteClient();
  }

  get raft(): RaftStatus | null {
    return this.#run?.log.update() ?? null;
  }

  get memberId(): MemberId | null {
    return this.#latest?.memberId ?? this.listedId;
  }

  get clusterId(): ClusterId | null {
    return this.#latest?.clusterId ?? this.#clusterId;
  }

  get isPaused(): boolean {
    return this.#pauses.active.length > 0;
  }

  get isReady(): boolean {
    return this.#run?.log.isServing === true;
  }

  get hasClusterVersion(): boolean {
    return this.hadData || this.#run?.log.hasClusterVersion === true;
  }

  get hasClients(): boolean {
    return this.#front.hasConnections;
  }

  /** The client URL that leads past the proxy, for the kit's own requests. */
  get directUrl(): string {
    return must(this.#own, 'the host listens').client;
  }

  get #frontUrl(): string {
    return must(this.listenUrls[0], 'a client URL');
  }

  async listen(): Promise<void> {
    await this.#stopped;
    if (this.#own !== null) return;
    const { hosts, isCluster, peers } = this.#around;
    await this.takePorts();
    const chosen = (urls: readonly string[]): Promise<string[]> =>
      Promise.all(urls.map((url) => this.ports.choose(url)));
    this.configure({
      listenClientUrls: await chosen(this.listenUrls),
      listenPeerUrls: await chosen(this.peerUrls),
    });
    const client = await this.ports.choose(`${splitUrl(this.#frontUrl).scheme}://127.0.0.1:0`);
    this.#own = { client, peers: isCluster ? await chosen(['http://127.0.0.1:0']) : this.peerUrls };
    if (!isCluster) return;
    const named = memberCalling(
      (port) => hosts.find(({ peerUrls }) => portOf(peerUrls) === port)?.name,
    );
    const callerOf: CallerOf = (head, socket) => named(head) ?? this.#owner(head, socket);
    await peers.forward(this.name, portOf(this.peerUrls), portOf(this.#own.peers), callerOf);
  }

  /** A forwarded call, such as a renewal, does not name its sender. Only a fault needs to know it. */
  #owner(head: string, socket: Socket): ReturnType<CallerOf> {
    const { hosts, network, processes } = this.#around;
    if (!head.startsWith('POST ') || network.faults.active.length === 0) return undefined;
    const names = new Map(hosts.map(({ name }) => [processes.pidOf(name), name]));
    const groups = [...names.keys()].filter((pid) => pid !== undefined);
    return groupCalling(socket, groups).then((group) => (group ? names.get(group) : undefined));
  }

  async start(once: GivenSettings = {}): Promise<void> {
    const { calls, isCluster, logs, processes, program } = this.#around;
    const command = commandOf(program, this.#settingsOfProgram(once));
    this.hadData = existsSync(join(must(this.settings.dataDir, 'a data directory'), 'member'));
    const prefix = isCluster ? `${this.name} ` : '';
    const log = new RunLog(processes.logOf(this.name), (line) => logs.relay(prefix, line));
    const run = { log, ended: new AbortController() };
    const stopReading = memberClock.every(LOG_READ_MS, () => log.update());
    run.ended.signal.addEventListener('abort', stopReading);
    this.listedId = this.memberId;
    this.#clusterId = this.clusterId;
    this.#run = run;
    this.#latest = log;
    this.starts++;
    try {
      await processes.start(this.name, command, { env: memberEnvironment(program) });
      await this.#until(run, 'opened its ports', () => log.isListening, START_SECONDS_MAX);
      if (!this.#around.isProvisioning) await this.openToClients();
    } catch (error) {
      await this.stop('killed');
      throw error;
    }
    calls.log.note('member', `${this.name} started`);
    // After a restart, the member may wait for a quorum for as long as the test likes.
    const seconds = this.#around.isProvisioning ? START_SECONDS_MAX : Number.POSITIVE_INFINITY;
    this.ready = this.#until(run, 'become ready', () => log.isServing, seconds);
    // The caller looks at `ready` only later.
    this.ready.catch(() => undefined);
  }

  #settingsOfProgram(once: GivenSettings): GivenSettings {
    const { client, peers } = must(this.#own, 'the host listens');
    const settings = {
      advertiseClientUrls: this.clientUrls,
      initialAdvertisePeerUrls: this.peerUrls,
      ...this.settings,
      ...once,
      listenClientUrls: [client],
      listenPeerUrls: peers,
    };
    // The same settings are refused as in this process, and with the same errors.
    const { initialCluster } = configFromOptions(settings).config;
    const logLevel = this.#around.plan.kit.log === 'debug' ? 'debug' : 'info';
    return { ...settings, initialCluster, logger: 'zap', logLevel };
  }

  /** Waits until `isMet`, or until the member is stopped. Rejects if it exits by itself. */
  async #until(run: Run, what: string, isMet: () => boolean, seconds: number): Promise<void> {
    const endMs = memberClock.monotonic() + seconds * 1000;
    while (!isMet()) {
      const { signal } = run.ended;
      if (signal.aborted && signal.reason === null) return;
      signal.throwIfAborted();
      if (memberClock.monotonic() > endMs) throw this.#error(`has not ${what} in ${seconds} s`);
      await pause(memberClock, LOG_READ_MS, signal);
    }
  }

  async openToClients(): Promise<void> {
    if (this.#isOpen || this.#run === null) return;
    this.#isOpen = true;
    const { address, port } = splitUrl(this.#frontUrl);
    await this.#front.forward(this.directUrl, port).catch((cause: Error) => {
      throw new ListenError(`listen ${address}: ${cause.message}`, { cause });
    });
  }

  /** Updates `members`. A member that does not respond, or knows no member yet, keeps its last list. */
  async askMembers(): Promise<void> {
    const log = this.#run?.log;
    if (log?.isListening !== true || this.isPaused || !this.#around.isCluster) return;
    const url = must(this.#own?.peers[0], 'the host listens');
    const members = await fetchMembers(url).catch(() => []);
    if (members.length > 0) this.members = members;
    log.isLearner = this.members.some(({ id, isLearner }) => isLearner && id === this.memberId);
  }

  readLog(): void {
    this.#run?.log.update();
  }

  /** Is called when the process has exited, although the kit has not stopped it. */
  lost(): void {
    const run = this.#run;
    if (run === null) return;
    if (run.log.update().isRemoved) return this.leave();
    const error = this.#error('has exited');
    if (run.log.isServing) return this.fail(error);
    // Before it is ready, whoever has started the member gets the error.
    run.ended.abort(error);
    void this.stop('killed');
  }

  #error(event: string): Error {
    const { path } = this.#around.program;
    return new Error(`${this.name} (${path}) ${event}. The end of its log:\n${this.#latest?.end}`);
  }

  stop(ending: StopMode): Promise<void> {
    const run = this.#run;
    if (run === null) return this.#stopped;
    this.#run = null;
    const { calls, plan, processes } = this.#around;
    calls.log.noteFault('member', `${this.name} ${ending === 'killed' ? 'crashed' : 'stopped'}`);
    this.refuseClients();
    // When all members stop, none waits for its clients, nor saves data that is then deleted.
    if (ending === 'together') this.#front.cut().clear();
    const isKilled = ending === 'killed' || (ending === 'together' && plan.isInMemory);
    if (isKilled) this.#signal('SIGKILL');
    this.#pauses.clear();
    run.ended.abort(null);
    this.#stopped = processes
      .end(this.name, isKilled ? 'SIGKILL' : 'SIGTERM')
      .finally(() => run.log.close());
    return this.#stopped;
  }

  /** Data that a client or a peer sends to the frozen member counts as a hit. */
  freeze(): Fault {
    const fault = this.#pauses.add(null);
    const onHit = (): void => void fault.hits++;
    // A member receives most messages on connections that it has opened itself.
    const matches: Rule['matches'] = ({ from, to }) => from === this.name || to === this.name;
    const fromPeers = this.#around.peers.add({ matches, onHit });
    const fromClients = this.#front.observe(onHit);
    fault.onClear(() => {
      fromPeers.clear();
      fromClients.clear();
    });
    return fault;
  }

  severClients(isSevered: boolean): void {
    if (isSevered === (this.#severed !== null)) return;
    this.#severed?.clear();
    this.#severed = isSevered ? this.#front.cut() : null;
  }

  refuseClients(): void {
    this.#front.stopListening();
    this.#isOpen = false;
  }

  heal(): void {
    this.#pauses.clear();
  }

  /** Signals the whole process group, because the program may be a script that starts etcd. */
  #signal(signal: NodeJS.Signals): void {
    const pid = this.#around.processes.pidOf(this.name);
    if (pid !== undefined) signalAll([-pid], signal);
  }
}

function portOf([url]: readonly string[]): number {
  return splitUrl(must(url, 'a peer URL')).port;
}
