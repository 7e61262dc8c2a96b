import { AsyncLocalStorage } from 'node:async_hooks';
import { randomBytes, randomUUID } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { setTimeout as importedSetTimeout } from 'node:timers';
import { scheduler, setTimeout as sleep, setInterval as ticks } from 'node:timers/promises';
import { promisify } from 'node:util';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { caller, failureOf, QUIET } from '../../../test/cluster/sim/quiet.ts';
import { connect } from '../../client/client.ts';
import type { SimulationOptions, SimulationWorker } from './options.ts';
import { simulate } from './simulate.ts';

const SIMULATED = { ...QUIET, simulateGlobals: true, duration: '10s' };
const YEAR_2024 = Date.UTC(2024, 0);
const capturedSetTimeout = setTimeout;

function run(worker: SimulationWorker, options: Partial<SimulationOptions> = {}) {
  return simulate({ ...SIMULATED, workers: [worker, caller], ...options });
}

afterEach(() => void vi.useRealTimers());

describe('in a simulated worker,', () => {
  it.each<[string, () => Promise<unknown>]>([
    ['setTimeout', () => new Promise((resolve) => setTimeout(resolve, 3000))],
    ['node:timers', () => new Promise((resolve) => importedSetTimeout(resolve, 3000))],
    ['node:timers/promises', () => sleep(3000)],
    ['promisify(setTimeout)', () => promisify(setTimeout)(3000)],
    ['scheduler.wait', () => scheduler.wait(3000)],
    [
      'AbortSignal.timeout',
      () => new Promise((resolve) => AbortSignal.timeout(3000).addEventListener('abort', resolve)),
    ],
  ])('%s advances all clocks by the simulated delay', async (_, wait) => {
    await run(async ({ clock }) => {
      const read = () => [
        Date.now(),
        Date.parse(new Date().toISOString()),
        Date.parse(Date()),
        performance.timeOrigin + performance.now(),
        process.uptime() * 1000,
        Number(process.hrtime.bigint()) / 1e6,
        process.hrtime()[0] * 1000,
      ];
      const before = read();
      await wait();
      for (const [i, ms] of read().entries()) expect(ms - (before[i] ?? 0)).toBeCloseTo(3000, 2);
      expect(Date.now()).toBe(clock.now());
    });
  });

  it("timers behave as Node's do", async () => {
    const story = async (): Promise<unknown[]> => {
      const events: unknown[] = [];
      const note = (event: unknown) => void events.push(event);
      const storage = new AsyncLocalStorage<string>();
      clearTimeout(setTimeout(note, 1, 'cleared'));
      clearTimeout(Number(setTimeout(note, 1, 'cleared by id')));
      clearImmediate(setImmediate(note, 'cleared immediate'));
      note(setTimeout(note, 1, 'closed').unref().close().hasRef());
      await new Promise((resolve) => {
        storage.run('store', () => setTimeout(() => resolve(note(storage.getStore()))));
      });
      storage.disable();
      await new Promise((resolve) => {
        const timer = setTimeout(
          () => (events.push('again') < 4 ? timer.refresh() : resolve(0)),
          1,
        );
      });
      await new Promise((resolve) => {
        const timer = setInterval(
          () => events.push('tick') > 6 && resolve(clearInterval(timer)),
          1,
        );
      });
      for await (const value of ticks(1, 'promised tick')) if (events.push(value) > 8) break;
      note(await sleep(5, 'value'));
      const stop = new AbortController();
      const waits = [sleep(9000, 0, stop), ticks(9000, 0, stop).next()];
      stop.abort('why');
      await Promise.all(waits.map((wait) => wait.catch((e) => note([e.name, e.code, e.cause]))));
      return events;
    };
    const real = await story();
    await run(async () => expect(await story()).toEqual(real));
  });

  it('random values are determined by the seed', async () => {
    const worker: SimulationWorker = ({ log }) => {
      const values = [Math.random(), crypto.randomUUID(), randomUUID()];
      log(`drew ${values} ${crypto.getRandomValues(new Uint32Array(2))}`);
    };
    const drawn = async (seed: number) =>
      (await run(worker, { seed })).timeline.join().match(/drew (\S+) (\d+,\d+)/)?.[0];
    const first = await drawn(1);
    expect(first).toMatch(/^drew 0\.\d+(,\w{8}-\w{4}-4\w{3}-[89ab]\w{3}-\w{12}){2} /);
    expect(await drawn(1)).toBe(first);
    expect(await drawn(2)).not.toBe(first);
  });

  it('connect() reaches the simulated cluster, whatever host name it is given', async () => {
    const worker = async () => {
      await connect('https://etcd.invalid:2379').put('a', '1');
      const client = connect(['one.invalid:2379', 'two.invalid:2379']);
      expect(await client.get('a', { endpoint: 'two.invalid:2379' })).toBe('1');
      expect(() => connect([])).toThrow('at least one endpoint');
    };
    expect((await run(worker, { members: 3 })).timeline.join()).toContain('Range at m2 finished');
  });

  it('timers are suspended while the worker is paused, and cancelled when it crashes', async () => {
    const worker: SimulationWorker = ({ log }) => {
      const startMs = Date.now();
      setTimeout(() => log(`fired after ${Math.round((Date.now() - startMs) / 1000)} s`), 2000);
    };
    const fired = async (kind: 'worker-pause' | 'worker-crash') => {
      const { timeline } = await run(worker, { faults: [{ at: '1s', kind, target: 'w1' }] });
      return timeline.join().match(/fired after \d+ s/g);
    };
    expect(await fired('worker-pause')).toEqual(['fired after 6 s']);
    expect(await fired('worker-crash')).toEqual(['fired after 2 s']);
  });

  it('pending calls and timers keep the simulation running after the worker function has returned', async () => {
    const { timeline, simulatedMs } = await run(({ log }) => {
      setInterval(() => {}, 100).unref();
      const client = connect('etcd.invalid:2379');
      void client.get('a').then(() => setTimeout(log, 2000, 'background work'));
    });
    expect(timeline.join()).toContain('background work');
    expect(simulatedMs).toBeLessThan(9000);
  });

  it('the abort signal fires at shutdown even if the worker function has already returned', async () => {
    const { timeline } = await run(({ signal, log }) => {
      signal.addEventListener('abort', () => log('stopping'));
    });
    expect(timeline.join()).toContain('w1 stopping');
  });

  it("throwing the AbortError of the worker's signal counts as a normal return", async () => {
    await expect(run(({ signal }) => sleep(60_000, 0, { signal }))).resolves.toBeDefined();
  });

  it.each<[string, SimulationWorker]>([
    ['crypto.randomBytes()', () => randomBytes(8)],
    ['fetch()', () => fetch('data:,').catch(String)],
    ['real I/O', () => readFile(import.meta.filename)],
    ['a real timer', ({ random }) => random() < 0.2 && capturedSetTimeout(() => {}, 1)],
  ])('using %s fails the simulation as nondeterministic', async (text, worker) => {
    const error = await failureOf({ ...SIMULATED, seeds: 100, workers: [worker] });
    expect(error.message).toContain(`is nondeterministic: ${text}`);
  });
});

describe('outside the simulated workers,', () => {
  it('clocks show real time, even in code that a worker wakes', async () => {
    const stop = new AbortController();
    let wake = () => {};
    const outside = new Promise<void>((resolve) => {
      wake = resolve;
    }).then(async () => {
      const dates = [Date.now(), Date.parse(new Date().toISOString())];
      await new Promise((resolve) => setTimeout(resolve, 5));
      await sleep(5);
      stop.abort('enough');
      return Math.min(...dates, Date.now());
    });
    await expect(run(() => wake(), { seeds: 1e9, signal: stop.signal })).rejects.toBe('enough');
    expect(await outside).toBeGreaterThan(YEAR_2024);
  });

  it('the globals are restored after the last simulation, whether it passes or fails', async () => {
    const globals = () => [
      ...[Date, Math.random, setTimeout, clearTimeout, performance.now, AbortSignal.timeout],
      ...[sleep, randomUUID, crypto.randomUUID, process.hrtime, process.hrtime.bigint, console.log],
      Object.getOwnPropertySymbols(globalThis).filter((name) => /etcd/.test(String(name))).length,
    ];
    const before = globals();
    const outcomes = await Promise.allSettled([
      run(() => sleep(5000), { seeds: 3 }),
      run(() => Promise.reject()),
    ]);
    expect(outcomes.map(({ status }) => status)).toEqual(['fulfilled', 'rejected']);
    expect(globals()).toEqual(before);
  });

  it('fake timers and console output do not affect a simulation', async () => {
    const worker: SimulationWorker = async ({ log }) => {
      console.debug('output');
      await new Promise((resolve) => setTimeout(resolve, Math.random() * 1000));
      log(String(Date.now()));
    };
    const debug = vi.spyOn(console, 'debug').mockImplementation(() => {});
    const { traceHash } = await run(worker);
    debug.mockImplementation(() => Math.random());
    vi.useFakeTimers();
    expect((await run(worker)).traceHash).toBe(traceHash);
    debug.mockRestore();
  });
});
