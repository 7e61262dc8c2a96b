/** The supervisor's races, with scripted runs. `test/storage` repairs real backends. */

import { describe, expect, it, vi } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { AssertionError, must } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import { configFromOptions } from '../config/options.ts';
import { silentLog } from '../log/log.ts';
import { createMetrics } from '../metrics/metrics.ts';
import { MemoryDisk } from '../platform/memory-disk.ts';
import type { OnlineRepair } from '../repair/online-repair.ts';
import {
  BootstrapError,
  DivergedError,
  LostDataError,
} from '../replica/bootstrap/bootstrap-error.ts';
import type { Replica } from '../replica/replica.ts';
import { corrupt } from '../storage/errors.ts';
import { valueFilePath } from '../storage/value-reader.ts';
import type { Rebuilt } from './rebuild/rebuild.ts';
import { type FaultHooks, type Incarnation, Supervisor } from './supervisor.ts';

const IN_TABLE = corrupt('db', 'a table is damaged');
const IN_VALUE = corrupt(valueFilePath('db', 1), 'a value is damaged');
const REBUILT: Rebuilt = { source: 'wal', kept: 'db.damaged', evidence: [], isVerified: true };

type Outcome = Awaited<ReturnType<OnlineRepair['attempt']>>;

/** A run that waits for the test to give it a quorum and the outcome of an online repair. */
class ScriptedRun implements Incarnation {
  readonly quorum = Promise.withResolvers<void>();
  readonly outcome = Promise.withResolvers<Outcome>();
  readonly hooks: FaultHooks;
  readonly replica: Replica;
  readonly #steps: string[];
  #isStopped = false;

  constructor(hooks: FaultHooks, steps: string[]) {
    const stopping = new AbortController();
    const abandon = (): void => {
      stopping.abort(errors.stopped);
      this.quorum.reject(errors.stopped);
      this.outcome.reject(errors.stopped);
    };
    for (const { promise } of [this.quorum, this.outcome]) promise.catch(() => {});
    this.hooks = hooks;
    this.#steps = steps;
    const view = () => ({ store: null });
    this.replica = { stopping: stopping.signal, abandon, view } as unknown as Replica;
  }

  serve(): Promise<void> {
    return this.quorum.promise;
  }

  onlineRepair(): OnlineRepair {
    this.#steps.push('repair online');
    return { attempt: () => this.outcome.promise, finish() {} } as unknown as OnlineRepair;
  }

  async stop(how: string): Promise<void> {
    if (!this.#isStopped) this.#steps.push(`stop ${how}`);
    this.#isStopped = true;
    this.replica.abandon();
  }

  fail(error: Error): void {
    this.replica.abandon();
    this.hooks.onFatal(error);
  }
}

/** Starts a member with `--ext-join`, up to where its first run waits for a quorum. */
async function starting() {
  const steps: string[] = [];
  const clock = new HandClock();
  const rebuilt = vi.fn(async () => REBUILT);
  const onFatal = vi.fn();
  const onRunning = vi.fn();
  const { config } = configFromOptions({ name: 'one', dataDir: 'data' });
  const metrics = createMetrics({
    serverVersion: '',
    features: [],
    grpcMethods: [],
    extensive: false,
  });
  const supervisor = new Supervisor({
    config: { ...config, extJoin: ['http://127.0.0.1:2379'] },
    clock,
    disk: new MemoryDisk(),
    log: silentLog(),
    metrics: metrics.repair,
    stopping: new AbortController(),
    async open(hooks) {
      steps.push('open');
      return new ScriptedRun(hooks, steps);
    },
    rebuild() {
      steps.push('rebuild');
      return rebuilt();
    },
    replace: async () => void steps.push('replace'),
    onFatal,
  });
  const started = supervisor.start(onRunning).catch((error: unknown) => error);
  await clock.settle();
  /** Returns the steps that the supervisor has taken since the previous call. */
  const taken = async (): Promise<string[]> => {
    await clock.settle();
    return steps.splice(0);
  };
  expect(await taken()).toEqual(['open']);
  return {
    supervisor,
    run: supervisor.current,
    started,
    clock,
    taken,
    rebuilt,
    onFatal,
    onRunning,
  };
}

async function serving() {
  const member = await starting();
  member.run.quorum.resolve();
  expect(await member.started).toBeUndefined();
  return member;
}

describe('while a starting member waits for a quorum,', () => {
  it('closing the member makes its start fail', async () => {
    const { supervisor, started, taken } = await starting();
    await supervisor.close('together');
    expect(await started).toBe(errors.stopped);
    expect(await taken()).toEqual(['stop together']);
  });

  it('a damaged backend table triggers a rebuild, after which startup continues', async () => {
    const { supervisor, run, started, taken, onRunning } = await starting();
    run.hooks.onDamage(IN_TABLE);
    expect(await taken()).toEqual(['stop repair', 'rebuild', 'open']);
    supervisor.current.quorum.resolve();
    expect(await started).toBeUndefined();
    expect(onRunning).toHaveBeenCalledOnce();
  });

  it('an online repair of damaged values begins, and is not restarted once there is a quorum', async () => {
    const { run, clock, taken } = await starting();
    run.hooks.onDamage(IN_VALUE);
    await clock.advance(1000);
    expect(await taken()).toEqual(['repair online']);
    run.quorum.resolve();
    expect(await taken()).toEqual([]);
    run.outcome.resolve('mended');
    expect(await taken()).toEqual([]);
    expect(run.hooks.isDamaged()).toBe(false);
    run.hooks.onDamage(IN_VALUE);
    expect(await taken()).toEqual(['repair online']);
  });

  it('a "removed member" error from before a rebuild fails the start only once the reopened member fails too', async () => {
    const { supervisor, run, started, taken } = await starting();
    run.hooks.onDamage(IN_TABLE);
    expect(await taken()).toEqual(['stop repair', 'rebuild', 'open']);
    const removed = new BootstrapError('this data directory belongs to a removed member');
    run.fail(removed);
    expect(await taken()).toEqual([]);
    // The next run has the same member ID, so it finds out the same.
    supervisor.current.fail(new BootstrapError(removed.message));
    expect(await started).toBe(removed);
    expect(await taken()).toEqual(['stop alone']);
  });

  it('the member is replaced if rebuilding its backend fails', async () => {
    const { run, taken, rebuilt } = await starting();
    rebuilt.mockRejectedValue(new LostDataError('no source', ''));
    run.hooks.onDamage(IN_TABLE);
    expect(await taken()).toEqual(['stop repair', 'rebuild', 'replace', 'open']);
  });
});

describe('while a member serves clients,', () => {
  it('damage that is reported twice is repaired once', async () => {
    const { run, taken } = await serving();
    run.hooks.onDamage(IN_TABLE);
    run.hooks.onDamage(IN_TABLE);
    expect(await taken()).toEqual(['repair online']);
    run.outcome.resolve('rebuild');
    expect(await taken()).toEqual(['stop repair', 'rebuild', 'open']);
  });

  it('closing the member during an online repair flushes nothing and reports no failure', async () => {
    const { supervisor, run, taken, onFatal } = await serving();
    run.hooks.onDamage(IN_VALUE);
    await supervisor.close('alone');
    expect(await taken()).toEqual(['repair online', 'stop killed']);
    expect(onFatal).not.toHaveBeenCalled();
  });

  it('closing the member during a rebuild waits for the rebuild, and does not reopen the backend', async () => {
    const { supervisor, run, taken, rebuilt, onFatal } = await serving();
    const rebuild = Promise.withResolvers<Rebuilt>();
    rebuilt.mockReturnValue(rebuild.promise);
    run.outcome.resolve('rebuild');
    run.hooks.onDamage(IN_TABLE);
    expect(await taken()).toEqual(['repair online', 'stop repair', 'rebuild']);
    const onClosed = vi.fn();
    const closed = supervisor.close('alone').then(onClosed);
    expect(await taken()).toEqual([]);
    expect(onClosed).not.toHaveBeenCalled();
    rebuild.resolve(REBUILT);
    await closed;
    expect(await taken()).toEqual([]);
    expect(onFatal).not.toHaveBeenCalled();
  });

  it('late errors from the old backend during a rebuild do not affect the reopened member', async () => {
    const { supervisor, run, taken, rebuilt, onFatal } = await serving();
    rebuilt.mockImplementation(async () => {
      run.hooks.onDamage(IN_TABLE);
      run.hooks.onFatal(new Error('late'));
      return REBUILT;
    });
    run.outcome.resolve('rebuild');
    run.hooks.onDamage(IN_TABLE);
    expect(await taken()).toEqual(['repair online', 'stop repair', 'rebuild', 'open']);
    supervisor.current.quorum.resolve();
    expect(await taken()).toEqual([]);
    expect(supervisor.current.hooks.isDamaged()).toBe(false);
    expect(onFatal).not.toHaveBeenCalled();
  });

  it('the damaged backend is opened again if its rebuild fails', async () => {
    const { supervisor, run, taken, rebuilt } = await serving();
    rebuilt.mockRejectedValue(new LostDataError('no source', ''));
    run.outcome.resolve('rebuild');
    run.hooks.onDamage(IN_TABLE);
    expect(await taken()).toEqual(['repair online', 'stop repair', 'rebuild', 'open']);
    supervisor.current.quorum.resolve();
    expect(await taken()).toEqual(['repair online']);
    expect(supervisor.current.hooks.isDamaged()).toBe(true);
  });

  it('a fourth backend rebuild within an hour is fatal', async () => {
    const { supervisor, taken, rebuilt, onFatal } = await serving();
    for (let count = 0; count < 4; count++) {
      supervisor.current.quorum.resolve();
      await taken();
      supervisor.current.outcome.resolve('rebuild');
      supervisor.current.hooks.onDamage(IN_TABLE);
      await taken();
    }
    expect(rebuilt).toHaveBeenCalledTimes(3);
    const [error] = must(onFatal.mock.lastCall, 'the member has failed');
    expect(String(error)).toContain('it was rebuilt 3 times within an hour');
  });

  it('the member is replaced if its data has diverged', async () => {
    const { run, taken, onFatal } = await serving();
    run.fail(new DivergedError('it differs', ''));
    expect(await taken()).toEqual(['stop repair', 'replace', 'open']);
    expect(onFatal).not.toHaveBeenCalled();
  });

  it('a failed assertion is fatal if closing the backend reveals no damage', async () => {
    const { run, taken, onFatal } = await serving();
    const bug = new AssertionError('a bug');
    run.fail(bug);
    expect(onFatal).not.toHaveBeenCalled();
    expect(await taken()).toEqual(['stop repair']);
    expect(onFatal.mock.calls).toEqual([[bug]]);
  });
});
