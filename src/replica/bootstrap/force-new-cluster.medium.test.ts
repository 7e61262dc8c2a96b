import { describe, expect, it } from 'vitest';
import {
  appendToWal,
  changeEntry,
  type Payload,
  putEntry,
  removalOf,
} from '../../../test/support/log-tail.ts';
import { LoneReplica } from '../../../test/support/lone-replica.ts';
import { must } from '../../base/assert.ts';
import type { Random } from '../../base/ports.ts';
import { EMPTY_BYTES, type MemberId } from '../../base/types.ts';
import { encodeConfChange } from '../../codec/raftpb.ts';
import { seededRandom } from '../../platform/random.ts';
import { EMPTY_CONF_STATE } from '../../raft/membership.ts';
import { MemoryEngine } from '../../storage/memory-engine.ts';
import { RowTable } from '../../storage/rows.ts';
import { Wal } from '../../wal/wal.ts';
import { encodeJointChange, type MemberChange } from '../apply/entry.ts';
import { openState } from '../apply/open-state.ts';
import { replay, replayWal } from '../apply/replay.ts';
import { bootstrapMembers } from './new-cluster.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const TAILS = Number(process.env['OPS'] ?? 100);
const FORCED = { settings: { forceNewCluster: true } };

const urlOf = (n: number): string => `http://10.0.0.${n}:2380`;
const bootstrapping = {
  kind: 'new',
  name: 'm1',
  clusterToken: 'token',
  initialCluster: [1, 2, 3].map((n) => ({ name: `m${n}`, peerUrls: [urlOf(n)] })),
} as const;
const initialMembers = bootstrapMembers(bootstrapping);
const [SELF, B, C] = ['m1', 'm2', 'm3'].map(
  (wanted) => initialMembers.find(({ name }) => name === wanted)?.id,
) as [MemberId, MemberId, MemberId];
const [D, E] = [4n as MemberId, 5n as MemberId];
const joining = { kind: 'existing', clusterId: 1n as never, memberId: SELF, remotes: [] } as const;

function change(type: MemberChange['type'], id: MemberId, url: number, promote = false) {
  const isLearner = type === 'add-learner-node';
  const member = { id, name: '', peerUrls: [urlOf(url)], clientUrls: [], isLearner };
  return { type, nodeId: id, member: type === 'remove-node' ? null : member, promote };
}

const add = (id: MemberId, url: number) => changeEntry(change('add-node', id, url));
const LEAVE: Payload = { type: 'conf-change-v2', data: EMPTY_BYTES };
const GARBAGE = Buffer.from([0x0a, 0xff]);
const MALFORMED: readonly Payload[] = [
  { type: 'conf-change', data: GARBAGE },
  { type: 'conf-change-v2', data: GARBAGE },
  {
    type: 'conf-change',
    data: encodeConfChange({ id: 1n, type: 'add-node', nodeId: D, context: Buffer.from('{') }),
  },
];

async function stopped(start: typeof bootstrapping | typeof joining): Promise<LoneReplica> {
  const lone = await LoneReplica.start({ start });
  await lone.close();
  return lone;
}

function append(lone: LoneReplica, payloads: readonly Payload[], committed = 0): Promise<void> {
  return appendToWal('data', payloads, { committed, disk: lone.disk });
}

function open(lone: LoneReplica, options = {}): Promise<void> {
  lone.engine = lone.engine.restart();
  return lone.open(options);
}

async function expectAlone(lone: LoneReplica, keys: readonly string[]): Promise<void> {
  expect(lone.replica.confState).toEqual({ ...EMPTY_CONF_STATE, voters: [SELF] });
  expect(lone.state.members.list()).toMatchObject([{ id: SELF, isLearner: false }]);
  expect(lone.state.members.isRemoved(SELF)).toBe(false);
  expect(keys.filter((key) => lone.value(key) === null)).toEqual([]);
  await lone.whileRunning(lone.put('new'));
  expect(lone.fatal).toEqual([]);
}

/** Replays the WAL of a closed member as a repair does. Returns whether the WAL claims to suffice. */
async function expectFaithfulReplay(lone: LoneReplica): Promise<boolean> {
  const { disk, clock, options, state: original } = lone;
  const engine = new MemoryEngine();
  const parts = { ...options, disk, engine, space: () => true, yieldToLoop: async () => {} };
  const state = await openState(parts, await RowTable.open(engine));
  const target = { ...parts, state, signal: new AbortController().signal };
  const { wal, snapshot, entries } = await Wal.open(disk, 'data/member/wal', { clock });
  await wal.close();
  const suffices = await replayWal(target, snapshot.index);
  if (!suffices) return false;
  // A new member replays these entries, and Go cannot read a joint change.
  expect(entries.map(({ type }) => type)).not.toContain('conf-change-v2');
  await replay(target, entries);
  expect(state.position).toEqual(original.position);
  expect(state.members.list()).toEqual(original.members.list());
  expect(state.members.removed()).toEqual(original.members.removed());
  expect(state.store.revision).toBe(original.store.revision);
  return true;
}

describe('a start with --force-new-cluster', () => {
  it('applies the entries beyond the stored commit index, and reports their number', async () => {
    const lone = await stopped(bootstrapping);
    await append(lone, [putEntry('a', ''), putEntry('b', ''), add(D, 4), putEntry('c', '')], 1);
    await open(lone, FORCED);
    const { removed, ...forced } = must(lone.started.forced, 'it was forced');
    expect(forced).toEqual({ foundCommit: 4, uncertain: 3, skipped: [], wasMissing: false });
    expect(new Set(removed)).toEqual(new Set([B, C, D]));
    await expectAlone(lone, ['a', 'b', 'c']);
    await lone.close();
    expect(await expectFaithfulReplay(lone)).toBe(true);
  });

  it.each(['uncommitted', 'committed', 'applied'])(
    'restores the local member if the entry that removes it is %s',
    async (is) => {
      const lone = await stopped(bootstrapping);
      await append(lone, [removalOf(SELF), putEntry('a', '')], is === 'uncommitted' ? 0 : 2);
      if (is === 'applied') {
        await open(lone);
        expect(lone.state.members.isRemoved(SELF)).toBe(true);
        await lone.close();
      }
      await open(lone, {
        settings: { forceNewCluster: true, initialAdvertisePeerUrls: [urlOf(9)] },
      });
      expect(lone.started.forced?.wasMissing).toBe(true);
      expect(lone.state.members.get(SELF)?.peerUrls).toEqual([urlOf(is === 'applied' ? 9 : 1)]);
      expect(lone.state.members.removed()).toEqual(new Set([B, C]));
      await expectAlone(lone, ['a']);
      await lone.close();
      expect(await expectFaithfulReplay(lone)).toBe(false);
    },
  );

  it('promotes the local member through a log entry if it is a learner', async () => {
    const lone = await stopped(joining);
    await append(lone, [add(B, 2), changeEntry(change('add-learner-node', SELF, 1))]);
    await open(lone, FORCED);
    await expectAlone(lone, []);
    await lone.close();
    expect(await expectFaithfulReplay(lone)).toBe(true);
  });

  it('skips an unreadable uncommitted request, but fails on a committed one', async () => {
    const tail = [{ type: 'normal', data: GARBAGE } as const, putEntry('a', '')];
    const [lone, other] = [await stopped(bootstrapping), await stopped(bootstrapping)];
    await append(lone, tail);
    await open(lone, FORCED);
    expect(lone.started.forced).toMatchObject({ skipped: [4], uncertain: 1 });
    await expectAlone(lone, ['a']);
    await lone.close();
    await append(other, tail, 1);
    await expect(open(other, FORCED)).rejects.toThrow();
  });
});

function randomEntry(random: Random): Payload {
  const pick = <T>(items: readonly T[]): T => must(items[random.below(items.length)], 'an item');
  const one = (): MemberChange => {
    const type = pick(['add-node', 'add-learner-node', 'remove-node'] as const);
    return change(type, pick([SELF, B, C, D, E]), 1 + random.below(6), random.below(3) === 0);
  };
  const kind = random.below(10);
  if (kind === 3)
    return changeEntry({
      ...change('add-node', pick([SELF, B, D]), 1 + random.below(6)),
      type: 'update-node',
    });
  if (kind > 3) return changeEntry(one());
  if (kind === 0) return LEAVE;
  const transition = pick(['auto', 'joint-implicit', 'joint-explicit'] as const);
  return { type: 'conf-change-v2', data: encodeJointChange(1n, [one(), one()], transition) };
}

/** Cuts the power at one of the writes of a forced start. Returns whether it got that far. */
async function failDuringStart(lone: LoneReplica, random: Random): Promise<boolean> {
  let left = 0;
  let isOff = false;
  const operation = (): void => {
    isOff ||= --left === 0;
    if (isOff) throw new Error('power');
  };
  const countdown = 1 + random.below(8);
  lone.engine = lone.engine.restart({
    commit: async (apply) => {
      operation();
      apply();
      operation();
    },
  });
  lone.disk.setFault(operation);
  // The count begins when the state machine is loaded, after the WAL has been opened.
  const arm = (): void => {
    left = countdown;
  };
  const v2 = { open: async () => arm() } as never;
  const hasFailed = await lone.open({ ...FORCED, v2 }).then(
    () => false,
    (error: unknown) => {
      expect(String(error)).toBe('Error: power');
      return true;
    },
  );
  lone.fatal.length = 0;
  lone.crash(() => random.below(2) === 0);
  return hasFailed;
}

it('--force-new-cluster keeps every write and produces a working member from randomly generated logs', {
  timeout: 30_000 + TAILS * 1000,
}, async () => {
  const seen = { crashes: 0, replayed: 0, reset: 0, missing: 0, skipped: 0 };
  for (let seed = SEED; seed < SEED + TAILS; seed++) {
    const random = seededRandom(seed);
    const keys: string[] = [];
    const someEntries = (): Payload[] =>
      Array.from({ length: random.below(5) }).flatMap(() => {
        keys.push(`k${keys.length}`);
        return [randomEntry(random), putEntry(`k${keys.length - 1}`, '')];
      });
    const isJoiner = random.below(3) === 0;
    const lone = await stopped(isJoiner ? joining : bootstrapping);
    try {
      // A joiner is a learner, unless the table rejects its URL.
      const learner = changeEntry(change('add-learner-node', SELF, 1 + random.below(3)));
      const applied = [...(isJoiner ? [add(B, 2), learner] : []), ...someEntries()];
      await append(lone, applied, applied.length);
      await open(lone);
      await lone.close();
      const tail = someEntries();
      const malformed = MALFORMED[random.below(20)];
      if (malformed) tail.splice(random.below(tail.length + 1), 0, malformed);
      await append(lone, tail, random.below(tail.length + 1));
      for (let i = random.below(3); i > 0; i--) {
        if (await failDuringStart(lone, random)) seen.crashes++;
      }
      await open(lone, FORCED);
      if (lone.started.forced?.wasMissing) seen.missing++;
      if (lone.started.forced?.skipped.length) seen.skipped++;
      // The forced start is durable once it has returned.
      if (random.below(2) === 0) {
        lone.crash(() => false);
        await lone.open();
      }
      await expectAlone(lone, keys);
      await lone.restart(random.below(2) === 0 ? FORCED : {});
      await expectAlone(lone, [...keys, 'new']);
      await lone.close();
      seen[(await expectFaithfulReplay(lone)) ? 'replayed' : 'reset']++;
    } catch (cause) {
      throw new Error(`SEED=${seed} OPS=1`, { cause });
    }
  }
  if (TAILS >= 100)
    for (const [name, count] of Object.entries(seen)) expect(count, name).toBeGreaterThan(4);
});
