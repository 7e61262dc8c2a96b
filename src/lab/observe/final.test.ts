import { describe, expect, it, vi } from 'vitest';
import type { Lab } from '../cluster/lab.ts';
import { setMode } from '../cluster/nodes.ts';
import type { LabOptions } from '../config/options.ts';
import { type Faults, WATCHDOG_RESET } from '../faults/faults.ts';
import { Session } from '../session.ts';
import { divergenceOf, readFinal, settle } from './final.ts';
import type { Role } from './record.ts';
import { isUnknown } from './verdict.ts';

// Each wait gives up after its first look.
vi.mock('../cluster/lab.ts', async (original) => ({
  ...(await original<object>()),
  poll: async (_lab: Lab, _print: unknown, _what: string, obstacle: () => unknown) => obstacle(),
  sleep: async () => {},
}));
vi.mock('../cluster/nodes.ts', async (original) => ({
  ...(await original<object>()),
  describeNode: (_lab: Lab, node: string) => `${node} is behind`,
  timingOf: () => ({ ttlMs: 30_000, loopMs: 10_000 }),
  failoverMsOf: () => 50_000,
  whyNotLeader: async () => null,
  setMode: vi.fn(),
  untilModesApply: async () => {},
}));
vi.mock('../cluster/start.ts', () => ({ startAll: async () => {}, beginRecord: async () => {} }));

const PRIMARY = { node: 'pg1', timeline: 2, ids: new Set([1, 2]), clientIds: new Set([1]) };

it.each([
  [{ ids: new Set([1]) }, null],
  [{ timeline: 1 }, 'pg2 does not receive timeline 2 of pg1'],
  [{ ids: new Set([3]) }, 'pg1 lacks 1 of the rows of pg2'],
  [{ clientIds: new Set([2]) }, 'pg1 lacks 1 of the rows of pg2'],
])(
  'a replica counts as diverged only if it has another timeline or rows that its primary lacks (case %#)',
  (difference, problem) => {
    expect(divergenceOf({ ...PRIMARY, node: 'pg2', ...difference }, PRIMARY)).toBe(problem);
  },
);

const NODES = ['pg1', 'pg2', 'pg3', 'pg4'];

interface Node {
  readonly role: Role;
  readonly hasNewRow: boolean;
  readonly timeline: number;
  /** Null if the rows cannot be read. */
  readonly ids: readonly number[] | null;
}

/** A healthy lab whose primary is pg2, except that the node `odd` differs. */
function labWith(odd: string, difference: Partial<Node>): Lab {
  const nodeOf = (name: string): Node => ({
    ...{ role: name === 'pg2' ? 'primary' : 'replica', hasNewRow: true, timeline: 2 },
    ids: name === 'pg2' ? [1, 2, 3] : [1, 2],
    ...(name === odd && difference),
  });
  const probes = {
    nextId: 4,
    roleOf: (name: string) => nodeOf(name).role,
    stateOf: (name: string) => `${name} is ${nodeOf(name).role}`,
    nodesThatAre: (role: Role) => NODES.filter((name) => nodeOf(name).role === role),
    hasRowOf: (name: string, primary: string, fromId: number) =>
      nodeOf(name).hasNewRow || primary !== 'pg2' || fromId < 4,
    query: async (name: string) => [{ timeline: nodeOf(name).timeline }],
    async idsOn(name: string, table: string) {
      const ids = nodeOf(name).ids ?? expect.fail('no connection');
      return new Set(table === 'writes' ? ids : []);
    },
  };
  const processes = { has: () => true, isActive: () => true };
  return { nodes: NODES, probes, processes, timeline: { now: () => 60_000 } } as unknown as Lab;
}

const settled = (lab: Lab) =>
  settle(lab, { changedMs: 0, active: [] } as unknown as Faults, () => {}, 1000);

it("a healthy lab has settled, and its final rows are the primary's", async () => {
  const lab = labWith('none', {});
  expect(await settled(lab)).toBeNull();
  const final = { primary: 'pg2', ids: new Set([1, 2, 3]), clientIds: new Set(), notRejoined: [] };
  expect(await readFinal(lab)).toMatchObject({ toMs: 60_000, final });
});

describe.each(['pg1', 'pg3', 'pg4'])('if only the replica %s', (odd) => {
  it.each<Partial<Node>>([
    { role: 'detached' },
    { role: 'down' },
    { hasNewRow: false },
    { timeline: 1 },
    { ids: [1, 9, 2] },
  ])('has %j, it has not rejoined', async (difference) => {
    expect((await readFinal(labWith(odd, difference))).final).toMatchObject({ notRejoined: [odd] });
  });

  it('is behind, the lab has not settled', async () => {
    expect(await settled(labWith(odd, { hasNewRow: false }))).toBe(`${odd} is behind`);
  });

  it('cannot be read, it is unknown whether all have rejoined', async () => {
    const notRejoined = { unknown: expect.stringContaining(odd) };
    expect((await readFinal(labWith(odd, { ids: null }))).final).toMatchObject({ notRejoined });
  });

  it.each<Role>(['primary', 'unknown'])(
    'has the role %s, the final state is unknown',
    async (role) => {
      expect(isUnknown((await readFinal(labWith(odd, { role }))).final)).toBe(true);
    },
  );
});

it.each<Partial<Node>>([{ hasNewRow: false }, { ids: null }])(
  'if the primary has %j, it is unknown whether the replicas have rejoined',
  async (difference) => {
    const notRejoined = { unknown: expect.stringContaining('pg2') };
    expect((await readFinal(labWith('pg2', difference))).final).toMatchObject({ notRejoined });
  },
);

it.each<[Partial<Node>, string]>([
  [{ role: 'replica' }, 'no node responds as a primary'],
  [{ role: 'unknown' }, 'pg2 is unknown'],
  [{ hasNewRow: false }, 'pg2 commits no write'],
])('if the primary has %j, the lab has not settled: %s', async (difference, obstacle) => {
  expect(await settled(labWith('pg2', difference))).toBe(obstacle);
});

it('a lab has not settled while a node is down after a reset by its watchdog', async () => {
  const active = [{ action: 'slow' }, { action: WATCHDOG_RESET, text: 'reset' }];
  const faults = { changedMs: 0, active } as unknown as Faults;
  expect(await settle(labWith('none', {}), faults, () => {}, 1000)).toBe('reset');
});

it.each([
  [[], 0],
  [[[20_000, 30_000]], 0],
  [
    [
      [15_000, null],
      [25_000, null],
      [40_000, 45_000],
    ],
    15_000,
  ],
  [[[5000, null]], 0],
])('after the faults %j, a lab must watch for another %d ms', (spans, ms) => {
  const faults = spans.map(([fromMs, toMs]) => ({ action: 'kill', fromMs, toMs }));
  expect(Session.prototype.unwatchedMs.call({ record: { faults }, now: () => 60_000 })).toBe(ms);
});

it('a lab also watches a wipe of etcd, from its end', () => {
  const faults = [{ action: 'wipe-dcs', fromMs: 20_000, toMs: 30_000 }];
  const session = { record: { faults }, now: () => 60_000 };
  expect(Session.prototype.unwatchedMs.call(session)).toBe(20_000);
});

/** A session on a healthy lab, which has started no program. */
function sessionWith(options: Partial<LabOptions>): Session {
  const prepared = { directory: { folder: '', nodes: [], members: [] }, changes: [] };
  const { signal } = new AbortController();
  const session = new Session(prepared as never, options as LabOptions, () => {}, signal);
  Object.assign(session.lab, labWith('none', {}));
  return session;
}

it.each([true, false])('a session sets failsafe to %s and sync to the opposite', async (isOn) => {
  vi.mocked(setMode).mockClear();
  await sessionWith({ failsafe: isOn, sync: !isOn }).start();
  expect(vi.mocked(setMode).mock.calls.map((args) => args.slice(2))).toEqual([
    ['failsafe_mode', isOn],
    ['synchronous_mode', !isOn],
  ]);
});

it('a verdict omits only the lost rows that were reported before its window, for the same client', async () => {
  const session = sessionWith({});
  const { writes, clients } = session.record;
  const row = (id: number) =>
    ({ id, node: 'pg2', startMs: 0, endMs: 10, outcome: 'acknowledged' }) as const;
  writes.push(row(1), row(9));
  const verdictAt = (nowMs: number, fromMs: number) => {
    Object.assign(session.lab.timeline, { now: () => nowMs });
    return session.verdict({ fromMs });
  };
  for (const nowMs of [50_000, 60_000]) expect((await verdictAt(nowMs, 0)).lost).toEqual([9]);
  writes.push(row(10));
  // The clients have a table of their own, which lacks row 1 too.
  clients.libpq = [row(1), row(9)];
  expect(await verdictAt(90_000, 70_000)).toMatchObject({
    lost: [10],
    lostBefore: 1,
    clients: { libpq: { lost: [1, 9] } },
  });
});
