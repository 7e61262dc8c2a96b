import assert from 'node:assert/strict';
import { describe, expect, it } from 'vitest';
import { failureOf, QUIET } from '../../../test/cluster/sim/quiet.ts';
import { seededRandom } from '../../platform/random.ts';
import { oneOf, SimulatedCluster } from './cluster.ts';
import { MemberFaults } from './member-faults.ts';
import { planOf, type SimulationOptions, type SimulationWorker } from './options.ts';
import { Run } from './run.ts';
import type { Fault, ScheduledFault } from './schedule.ts';
import { shrink } from './shrink.ts';
import { simulate } from './simulate.ts';

const writer: SimulationWorker = async ({ client, clock, signal, name }) => {
  while (!signal.aborted) {
    await client.put(name, '').catch(String);
    await client.get(name).catch(String);
    await clock.sleep(500);
  }
};

describe('an explicit fault schedule', () => {
  const options = { ...QUIET, members: 3, duration: '6s', workers: [writer] };

  it.each<[Omit<ScheduledFault, 'at'>, RegExp]>([
    [
      { kind: 'member-crash', target: 'leader', duration: '3s' },
      /is killed.*is the leader.*m\d starts/,
    ],
    [{ kind: 'member-crash', target: 'm2', variant: 'power loss' }, /m2 loses power/],
    [{ kind: 'member-partition', target: 'follower', duration: 700 }, /members for 700 ms/],
    [{ kind: 'worker-partition', target: 'w1', from: 'm1', duration: '1s' }, /from m1 for 1000 ms/],
    [{ kind: 'slow-network', target: 'w1', latency: '40ms' }, /w1 fault: 40 ms of latency/],
    [{ kind: 'slow-network', target: 'm1' }, /m1 fault: bad link/],
    [{ kind: 'connection-reset', target: 'w1', on: 'Put' }, /Put at m\d failed: error reading/],
    [
      { kind: 'worker-pause', target: 'w1', after: 'Put' },
      /Put at m\d finished[^,]*,[^,]*calls Range[^,]*,[^,]*paused/,
    ],
    [{ kind: 'compaction' }, /compaction up to revision/],
  ])('injects the fault %o', async (fault, effect) => {
    const { timeline, faults } = await simulate({ ...options, faults: [{ at: '1s', ...fault }] });
    expect(timeline.join()).toMatch(effect);
    expect(faults).toEqual({ [fault.kind]: 1 });
  });

  it('with late-delivery applies a write after later writes, and before the final check runs', async () => {
    await simulate({
      ...options,
      faults: [{ at: 0, kind: 'late-delivery', target: 'w1', duration: '4s' }],
      workers: [
        async ({ client }) => {
          await client.put('a', 'old', { repeatable: true });
          await client.delete('a');
        },
      ],
      check: async ({ client }) => expect(await client.get('a')).toBe('old'),
    });
  });

  it('causes an error if one of its faults is never injected', async () => {
    const faults = [{ at: 0, kind: 'worker-pause', target: 'w1', on: 'Txn' }] as const;
    await expect(simulate({ ...options, faults })).rejects.toThrow(/no seed injected .* on: 'Txn'/);
  });

  it.each<[number, Omit<ScheduledFault, 'at'>]>([
    [1, { kind: 'member-partition', target: 'm1' }],
    [1, { kind: 'slow-network', target: 'm1' }],
    [1, { kind: 'worker-pause', target: 'w1', duration: 0 }],
    [1, { kind: 'slow-network', target: 'w1', latency: 0 }],
    [1, { kind: 'disk', target: 'm1', duration: 0 }],
    [3, { kind: 'member-crash', target: 'm1' }],
    [3, { kind: 'member-pause', target: 'm1' }],
  ])(
    'causes an error if a cluster of %i members cannot be affected by the fault %o',
    async (members, fault) => {
      const crash = { at: 0, kind: 'member-crash', target: 'm1' } as const;
      const faults = [...(members > 1 ? [crash] : []), { at: 500, ...fault }];
      await expect(simulate({ ...options, duration: '1s', members, faults })).rejects.toThrow(
        'no seed injected the fault { at: 500',
      );
    },
  );

  it.each(['network split', 'one-way cut'])(
    'always cuts at least one link between members for a %s',
    (variant) => {
      for (let seed = 1; seed <= 20; seed++) {
        const random = seededRandom(seed);
        const quiet = { settings: {}, flushMs: 0, lateMsMax: 0, isStorm: false, isVerbose: false };
        const cluster = new SimulatedCluster({
          ...quiet,
          seed,
          random,
          initialMembers: 2,
          machines: 2,
        });
        new MemberFaults(cluster, random, 1000).inject(variant, oneOf(random, cluster.machines));
        expect([cluster.network.link(1, 2).isCut, cluster.network.link(2, 1).isCut]).toContain(
          true,
        );
      }
    },
  );

  it.each([
    [{ kind: 'pause' }, 'kind must be one of member-crash, '],
    [{ target: 'w2' }, 'target must be one of w1'],
    [{ kind: 'disk' }, 'target must be one of m1, m2, m3, leader, follower'],
    [{ kind: 'disk', target: 'm1', variant: 'kill' }, 'variant must be one of disk stall, '],
    [{ kind: 'disk', target: 'm1', on: 'Put' }, 'on is not one of its fields'],
    [{ lasts: '1s' }, 'lasts is not one of its fields'],
    [{ on: 'put' }, 'on must be one of Range, '],
    [{ after: 'put' }, 'after must be one of Range, '],
    [{ on: 'Put', after: 'Put' }, 'on and after exclude each other'],
    [{ kind: 'late-delivery', after: 'Put' }, 'after is not one of its fields'],
    [{ kind: 'late-delivery', on: 'Range' }, 'on must be one of Put, '],
    [{ kind: 'worker-partition', from: 'm4' }, 'from must be one of m1, m2, m3'],
    [{ at: undefined }, "a fault's at needs a duration"],
    [{ at: '6s' }, 'at must be less than the option duration'],
    [{ duration: 'long' }, "a fault's duration needs a duration"],
  ])('is refused if a fault has the invalid fields %o', async (fields, text) => {
    const fault = { at: 0, kind: 'worker-pause', target: 'w1', ...fields } as ScheduledFault;
    await expect(simulate({ ...options, faults: [fault] })).rejects.toThrow(text);
  });
});

it.each([1, 2, 3, 4])(
  'replaying the random faults of seed %i as an explicit schedule gives the same trace',
  async (seed) => {
    const options = { duration: '15s', workers: [writer, writer] };
    const play = (faults: SimulationOptions['faults']) =>
      new Run(planOf({ ...options, faults }), seed, 'first').play();
    const { injected, trace } = await play(['all', 'late-delivery']);
    expect(injected.length).toBeGreaterThan(2);
    expect((await play(injected)).trace.hash).toBe(trace.hash);
  },
);

describe("shrinking a failed simulation's fault schedule", () => {
  const pause = (at: number, duration: number) =>
    ({ at, kind: 'worker-pause', target: 'w1', duration }) as const;
  const faults = [pause(100, 10), pause(500, 900), pause(2000, 10), pause(3000, 900)];
  const sleeper: SimulationWorker = async ({ clock }) => {
    let stalls = 0;
    for (let i = 0; i < 40; i++) {
      const startMs = clock.now();
      await clock.sleep(100);
      if (clock.now() - startMs > 500) assert(++stalls < 2, 'stalled twice');
    }
    assert(stalls > 0, 'another bug');
  };
  const options = { duration: '9s', faults, workers: [sleeper] };

  it('keeps only the faults needed to reproduce the error, and prints them as options', async () => {
    const { message, schedule } = await failureOf(options);
    expect(schedule).toEqual([faults[1], faults[3]]);
    const printed = message.split('It still fails with 2 of its 4 faults:')[1];
    const again = await failureOf({ ...options, ...new Function(`return {${printed}}`)() });
    expect(again.message).toContain('stalled twice');
  });

  it('reports when the simulation fails even without faults', async () => {
    const { message, schedule } = await failureOf({ ...options, faults: [pause(100, 10)] });
    expect(message).toContain('It also fails with { faults: [] }.');
    expect(schedule).toEqual([]);
  });

  it('can be turned off', async () => {
    expect((await failureOf({ ...options, shrink: false })).schedule).toBeNull();
  });

  it('stops at its run limit, and returns only schedules that failed', async () => {
    const all: Fault[] = Array.from({ length: 300 }, (_, at) => ({ at, kind: 'compaction' }));
    const stubborn = await shrink(all, async ({ length }) => length === all.length);
    expect(stubborn).toEqual({ faults: all, before: 300, isMinimal: false });
    expect(await shrink(all, async () => false)).toBeNull();
  });
});
