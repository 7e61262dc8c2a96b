/**
 * The machine of one embedded member. It alone holds the member's ports, data and local faults, and
 * outlives the member's restarts and resets.
 */

import { readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { must } from '../../base/assert.ts';
import type { MemberId } from '../../base/types.ts';
import { configFromOptions, type Options } from '../../config/options.ts';
import { type Log, logOn, silentLog } from '../../log/log.ts';
import { type Ending, type Member, type OpenedMember, openMember } from '../../member/member.ts';
import { MemoryFolder } from '../../member/storage.ts';
import { awake, systemClock } from '../../platform/clock.ts';
import { isDraft, parseSegmentFile } from '../../wal/segment.ts';
import { CallFaults } from '../faults/calls.ts';
import { advertisingLinks, type RoutesOf } from '../faults/discovery.ts';
import { DiskFaults } from '../faults/disk.ts';
import { Pause } from '../faults/pause.ts';
import type { PeerNetwork } from '../faults/peers.ts';
import type { Plan } from '../options.ts';
import type { Time } from '../time/time.ts';

export interface Surroundings {
  readonly plan: Plan;
  readonly time: Time;
  readonly network: PeerNetwork;
  readonly isCluster: boolean;
  readonly routesOf: RoutesOf;
}

/** From binding the ports to closing them. */
interface Run {
  readonly opened: OpenedMember;
  member: Member | null;
  onRunning: () => void;
  isReady: boolean;
}

export class Host {
  readonly name: string;
  readonly calls: CallFaults = new CallFaults();
  readonly pause: Pause = new Pause();
  readonly disk: DiskFaults;
  /** Includes the chosen ports once it has listened. */
  settings: Options;
  /** Null for a member on disk. */
  folder: MemoryFolder | null;
  /** The most recent member, running or not. */
  latest: Member | null = null;
  /** Settles when the member serves clients, which requires a quorum, or has failed to start. */
  ready: Promise<void> = Promise.resolve();
  readonly #around: Surroundings;
  #run: Run | null = null;
  #stopped: Promise<void> = Promise.resolve();

  constructor(settings: Options, around: Surroundings) {
    this.name = settings.name ?? 'default';
    this.settings = settings;
    this.folder = around.plan.isInMemory ? new MemoryFolder() : null;
    this.disk = new DiskFaults(around.time.clock);
    this.#around = around;
  }

  get running(): Member | null {
    return this.#run?.member ?? null;
  }

  /** Running and not paused. */
  get isActive(): boolean {
    return this.running !== null && !this.pause.isPaused;
  }

  get isReady(): boolean {
    return this.#run?.isReady === true;
  }

  get memberId(): MemberId | null {
    return this.latest?.memberId ?? null;
  }

  get clientUrls(): readonly string[] {
    return this.settings.listenClientUrls ?? [];
  }

  get peerUrls(): readonly string[] {
    return this.settings.listenPeerUrls ?? [];
  }

  /** Binds the ports. The members of a new cluster need each other's before they can start. */
  async listen(): Promise<void> {
    await this.#stopped;
    const { plan, time, network, isCluster, routesOf } = this.#around;
    this.disk.hasFailed = false;
    const opened = await openMember({
      config: configFromOptions(this.settings).config,
      log: await logOf(plan.kit),
      clock: this.pause.clock(time.clock),
      memory: this.folder,
      foundsTogether: isCluster && plan.isInMemory,
      between: (peers) => network.peers(this, peers),
      aroundRequest: network.requests(this),
      over: this.disk.over,
      before: (gate) => this.pause.gate(this.calls.gate(advertisingLinks(gate, routesOf))),
      onClient: (socket) => this.pause.silence(socket),
      onRunning: (member) => {
        run.member = member;
        this.latest = member;
        if (plan.kit.keepAlive !== true) member.unref();
        this.applyNetwork();
        run.onRunning();
      },
      onFatal: (error) => this.fail(error),
      onRemoved: () => {
        if (this.#run === run) this.stop('alone').then(plan.kit.onRemoved).catch(throwUncaught);
      },
    });
    const run: Run = { opened, member: null, onRunning: () => undefined, isReady: false };
    this.#run = run;
    this.configure({ listenClientUrls: opened.clientUrls, listenPeerUrls: opened.peerUrls });
  }

  configure(settings: Options): void {
    this.settings = { ...this.settings, ...settings };
  }

  /** Resolves when the member runs, without waiting for `ready`. */
  start(): Promise<void> {
    const run = must(this.#run, 'the host listens');
    return new Promise((resolve, reject) => {
      run.onRunning = resolve;
      this.ready = run.opened.start(configFromOptions(this.settings).config).then(
        () => {
          run.isReady = true;
        },
        (error: unknown) => {
          // Being stopped while waiting for a quorum is not a failure.
          if (this.#run !== run) return;
          this.#run = null;
          throw error;
        },
      );
      this.ready.then(resolve, reject);
    });
  }

  /** Stops the member after a fatal error. Only an injected error may go unhandled. */
  fail(error: unknown): void {
    const { onFatal = this.disk.hasFailed ? undefined : throwUncaught } = this.#around.plan.kit;
    const report = (): void => onFatal?.(error);
    awake(this.stop('killed')).then(report, report).catch(throwUncaught);
  }

  stop(ending: Ending): Promise<void> {
    const run = this.#run;
    if (run === null) return this.#stopped;
    this.#run = null;
    const stopped = run.member?.close(ending) ?? run.opened.close();
    // The caller gets the error. It must not prevent a later start.
    this.#stopped = stopped.catch(() => undefined);
    this.calls.clear();
    this.pause.clear();
    return stopped;
  }

  crash(): Promise<void> {
    // Whatever the member writes from now on goes to the old copy.
    this.folder = this.folder?.afterPowerLoss() ?? null;
    return this.stop('killed');
  }

  /** Deletes the data of a stopped member, and nothing else in its directories. */
  async wipe(): Promise<void> {
    const { dataDir, walDir } = this.settings;
    if (dataDir === undefined) {
      this.folder = new MemoryFolder();
      return;
    }
    if (walDir !== undefined) {
      const segments = (await readdir(walDir)).filter(
        (name) => isDraft(name) || parseSegmentFile(name) !== null,
      );
      for (const name of segments) await rm(join(walDir, name));
    }
    await rm(join(dataDir, 'member'), { recursive: true, force: true });
  }

  applyNetwork(): void {
    const { faults } = this.#around.network;
    this.running?.severClients(faults.has(({ clientsOf }) => clientsOf === this.name));
  }

  heal(): void {
    this.calls.clear();
    this.disk.clear();
    this.pause.clear();
  }
}

async function logOf({ log: level, logger }: Plan['kit']): Promise<Log> {
  if (typeof logger === 'object') return logOn(logger);
  if (level === undefined) return silentLog();
  // Loaded on demand: most tests log nothing.
  const { createLog } = await import('../../log/lines.ts');
  const format = process.stderr.isTTY === true ? 'terminal' : 'json';
  return createLog({ level, format, outputs: ['stderr'] });
}

function throwUncaught(error: unknown): void {
  systemClock.defer(() => {
    throw error;
  });
}
