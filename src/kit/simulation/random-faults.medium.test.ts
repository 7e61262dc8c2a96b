import * as etcd3 from 'etcd3';
import { describe, expect, it } from 'vitest';
import { planOf, type SimulationOptions, type SimulationWorker } from './options.ts';
import { Run } from './run.ts';
import { SimulationError, simulate } from './simulate.ts';

/** `SEEDS=100` runs the correct watcher on all the seeds in which the bug may be found. */
const SEEDS = Number(process.env['SEEDS'] ?? 0);

interface State {
  isWatching: boolean;
  readonly seen: Set<string>;
}

const jobs = { prefix: 'jobs/' };

const writer: SimulationWorker<State> = async ({ client, clock, signal, state }) => {
  for (let i = 0; !signal.aborted; i++) {
    if (state.isWatching) await client.put(`jobs/${i}`, '').catch(String);
    await clock.sleep('500ms');
  }
};

const withEtcd3: SimulationWorker<State> = async ({ state }) => {
  const client = new etcd3.Etcd3({ hosts: 'etcd.invalid:2379' });
  const watcher = await client.watch().prefix(jobs.prefix).create();
  watcher.on('put', ({ key }) => state.seen.add(String(key)));
  state.isWatching = true;
};

const withOwnClient: SimulationWorker<State> = ({ client, state }) => {
  state.isWatching = true;
  void (async () => {
    for await (const { key } of client.watch(jobs, { from: 1 })) state.seen.add(key);
  })();
};

function optionsOf(watcher: SimulationWorker<State>): SimulationOptions<State> {
  return {
    behaveAs: '3.7',
    etcd3,
    shrink: false,
    setup: () => ({ isWatching: false, seen: new Set() }),
    workers: { writer, watcher },
    async check({ client, clock, state, fail }) {
      // A watcher that is only slow sees this key after all the others.
      while (!state.seen.has('jobs/last')) {
        await client.put('jobs/last', '');
        await clock.sleep('1s');
      }
      const keys = Object.keys(await client.getAll(jobs));
      const missed = keys.filter((key) => !state.seen.has(key));
      if (missed.length > 0) fail(`the watcher missed ${missed}`);
    },
  };
}

describe('faults injected during the recovery from an earlier fault', { timeout: 600_000 }, () => {
  it("make etcd3's watcher lose events within 100 seeds, while this package's watcher loses none", async () => {
    const error = await simulate({ ...optionsOf(withEtcd3), seeds: 100 }).catch((thrown) => thrown);
    expect(error).toBeInstanceOf(SimulationError);
    expect(error.message).toContain('the watcher missed jobs/');
    expect(error.timeline.join('\n')).toMatch(
      /watcher receives on Watch at m\d \(created.*\n.*watcher fault: connections reset/,
    );
    await simulate({ ...optionsOf(withOwnClient), seeds: Math.max(SEEDS, error.seed) });
  });

  it('can be scheduled with `after`', async () => {
    const reset = { at: '2s', kind: 'connection-reset', target: 'watcher' } as const;
    const options = { seeds: 5, members: 1, duration: '5s' };
    const twice = { ...options, faults: [reset, { ...reset, after: 'Watch' }] };
    await simulate({ ...optionsOf(withEtcd3), ...options, faults: [reset] });
    await expect(simulate({ ...optionsOf(withEtcd3), ...twice })).rejects.toThrow('missed jobs/');
    const { faults } = await simulate({ ...optionsOf(withOwnClient), ...twice });
    expect(faults).toEqual({ 'connection-reset': 10 });
  });

  it('often begin within 20 ms of the end of an earlier fault', async () => {
    const plan = planOf({ faults: ['member-pause'], workers: [({ clock }) => clock.sleep('30s')] });
    let [all, early] = [0, 0];
    for (let seed = 1; seed <= 15; seed++) {
      const { injected } = await new Run({ ...plan, members: 1 }, seed, 'first').play();
      const ends = injected.map(({ at, duration = 0 }) => at + duration);
      all += injected.length;
      early += injected.filter(({ at }) => ends.some((end) => at >= end && at < end + 20)).length;
    }
    // Independent times would put about one fault in 200 there.
    expect(early / all).toBeGreaterThan(0.03);
  });
});
