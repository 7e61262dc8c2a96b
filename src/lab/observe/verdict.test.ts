import { describe, expect, it } from 'vitest';
import { emptyRecord, excerptOf, type LabRecord, trim, type Write } from './record.ts';
import { describeVerdict, type Final, isUnknown, type Unknown, verdictOf } from './verdict.ts';

type Made = Omit<Write, 'id'>;

const write = (
  node: string,
  startMs: number,
  endMs: number | null,
  outcome: Write['outcome'] = 'acknowledged',
): Made => ({ node, startMs, endMs, outcome });

/** Five quick writes a second. */
const steady = (node: string, fromMs: number, toMs: number): Made[] =>
  Array.from({ length: (toMs - fromMs) / 200 }, (_, i) =>
    write(node, fromMs + i * 200, fromMs + i * 200 + 10),
  );

function recordOf(...parts: (Made | Made[])[]): LabRecord {
  const sorted = parts.flat().sort((a, b) => a.startMs - b.startMs);
  const writes = sorted.map((one, i) => ({ ...one, id: i + 1 }));
  return { ...emptyRecord(['pg1', 'pg2', 'pg3']), writes };
}

/** By default the primary has all rows. */
function judge(record: LabRecord, toMs: number, final: Partial<Final> | Unknown = {}) {
  const ids = new Set(record.writes.map(({ id }) => id));
  const whole = isUnknown(final) ? final : { primary: 'pg1', ids, notRejoined: [], ...final };
  const verdict = verdictOf(record, [0, toMs], whole);
  return { ...verdict, text: describeVerdict(verdict) };
}

const UNKNOWN = { unknown: expect.any(String) };

it('the verdict reports no downtime, split brain or lost rows if one primary acknowledges every write', () => {
  expect(judge(recordOf(steady('pg1', 0, 10_000)), 10_000)).toMatchObject({
    writes: { acknowledged: 50, failed: 0, unknown: 0 },
    unavailableMs: 0,
    longestStallMs: 200,
    isWritable: true,
    splitBrain: { ms: 0, nodes: [] },
    writers: ['pg1'],
    lost: [],
    notRejoined: [],
    text: expect.stringMatching(/^Writes stayed available: all 50 succeeded\./),
  });
});

describe('availability', () => {
  it('is reported only as "some node took writes" if the final rows are unknown', () => {
    const { text } = judge(recordOf(steady('pg1', 0, 1000)), 1000, { unknown: 'two primaries' });
    expect(text).toMatch(/^Some node always took writes/);
  });

  it('does not count the time spent in an 8 s write as uptime', () => {
    const record = recordOf(
      steady('pg1', 0, 1000),
      write('pg1', 1000, 9000),
      steady('pg1', 9000, 10_000),
    );
    const verdict = judge(record, 10_000);
    expect(verdict).toMatchObject({ unavailableMs: 8190, longestStallMs: 8190, isWritable: true });
    expect(verdict.text).toContain('Writes were unavailable for 8.2 s');
  });

  it('counts a short switchover as downtime, but not as split brain', () => {
    const refused = write('pg1', 1000, 1005, 'failed');
    const record = recordOf(steady('pg1', 0, 1000), refused, steady('pg2', 1400, 3000));
    expect(judge(record, 3000)).toMatchObject({
      unavailableMs: 600,
      splitBrain: { nodes: [] },
      writers: ['pg1', 'pg2'],
    });
  });

  it.each(['failed', 'unknown'] as const)(
    'counts a short gap with a %s write as downtime, also long after an earlier primary has hung',
    (outcome) => {
      const earlier = [...steady('pg3', 0, 1000), ...steady('pg1', 1000, 5000)];
      const record = recordOf(
        earlier,
        write('pg1', 5000, 5005, outcome),
        steady('pg1', 5400, 6000),
      );
      expect(judge(record, 6000).unavailableMs).toBe(600);
    },
  );

  it('counts a primary that is still frozen as an ongoing outage', () => {
    const record = recordOf(steady('pg1', 0, 1000), write('pg1', 1000, null, 'unknown'));
    const verdict = judge(record, 20_810, { unknown: 'no node responds as a primary' });
    expect(verdict).toMatchObject({
      writes: { unknown: 1 },
      unavailableMs: 20_000,
      isWritable: false,
      primary: UNKNOWN,
      lost: UNKNOWN,
      notRejoined: UNKNOWN,
    });
    expect(verdict.text).toMatch(/and still are.*Durability: unknown.*Replicas: unknown/s);
  });

  it('counts a window without writes as downtime, or as unknown if it is very short', () => {
    expect(judge(recordOf(), 5000)).toMatchObject({ unavailableMs: 5000, lost: UNKNOWN });
    expect(judge(recordOf(), 100)).toMatchObject({ unavailableMs: UNKNOWN, isWritable: UNKNOWN });
  });

  it('treats a write that finished after the measured time window as in flight', () => {
    const record = recordOf(steady('pg1', 0, 1000), write('pg1', 1000, 9000));
    expect(judge(record, 5000)).toMatchObject({ isWritable: false, writes: { unknown: 1 } });
  });
});

describe('a split brain', () => {
  it('is reported with its duration and nodes, and a demotion adds no downtime', () => {
    const demoted = write('pg1', 17_000, 17_005, 'failed');
    const record = recordOf(steady('pg1', 0, 17_000), demoted, steady('pg3', 4900, 19_900));
    const verdict = judge(record, 19_900);
    expect(verdict).toMatchObject({ splitBrain: { ms: 11_910, nodes: ['pg1', 'pg3'] } });
    expect(verdict.text).toContain(
      'SPLIT BRAIN: pg1 and pg3 took writes at the same time for 11.9',
    );
    expect(verdict.unavailableMs).toBe(0);
    expect(verdict.text).not.toContain('stayed available');
  });

  it('is detected from a single write between two writes of the other primary', () => {
    const record = recordOf(steady('pg1', 0, 2000), write('pg2', 1050, 1060));
    expect(judge(record, 2000).splitBrain).toMatchObject({ ms: 10, nodes: ['pg1', 'pg2'] });
  });

  it('is detected when slow writes on two primaries overlap', () => {
    const record = recordOf(write('pg1', 0, 5000), write('pg2', 2500, 7500));
    expect(judge(record, 7500).splitBrain).toMatchObject({ nodes: ['pg1', 'pg2'] });
  });

  it('with a frozen primary begins only when that node acknowledges writes again', () => {
    const before = [...steady('pg1', 0, 1000), ...steady('pg2', 21_000, 40_000)];
    const woken = recordOf(before, write('pg1', 1000, 35_000), steady('pg1', 35_000, 37_000));
    expect(judge(woken, 40_000)).toMatchObject({
      splitBrain: { ms: 2010, nodes: ['pg1', 'pg2'] },
      unavailableMs: 20_200,
    });
    const fenced = recordOf(before, write('pg1', 1000, 35_000, 'unknown'));
    expect(judge(fenced, 40_000).splitBrain).toMatchObject({ ms: 0, nodes: [] });
  });

  it('is not reported when leadership moves to another node and back', () => {
    const record = recordOf(
      steady('pg1', 0, 1000),
      steady('pg2', 3000, 5000),
      steady('pg1', 7000, 9000),
    );
    expect(judge(record, 9000).splitBrain).toMatchObject({ nodes: [] });
  });
});

describe('lost rows', () => {
  const record = recordOf(
    steady('pg1', 0, 600),
    write('pg1', 600, 610, 'unknown'),
    write('pg1', 800, 810, 'failed'),
    steady('pg2', 1000, 1400),
  );

  it('are the acknowledged ones that the final primary lacks', () => {
    const final = { primary: 'pg2', ids: new Set([1, 6, 7]), notRejoined: ['pg1'] };
    const { lost, text } = judge(record, 1400, final);
    expect(lost).toEqual([2, 3]);
    expect(text).toMatch(/LOST WRITES: pg2 lacks 2 .*Not following pg2: pg1/s);
    expect(verdictOf(record, [900, 1400], final).lost).toEqual([2, 3]);
  });

  it('are unknown if the rows cannot be read', () => {
    expect(judge(record, 1400, { ids: { unknown: 'no table' } }).lost).toEqual(UNKNOWN);
  });
});

describe('a write probe that cannot log in to PostgreSQL', () => {
  const blind = { reason: 'password authentication failed', fromMs: 1000, toMs: null };

  it('makes availability unknown instead of reporting an outage', () => {
    const record = recordOf(steady('pg1', 0, 1000), write('pg1', 1000, 1010, 'failed'));
    record.blind.push({ ...blind, node: 'pg1' });
    const verdict = judge(record, 9000);
    expect(verdict).toMatchObject({
      unavailableMs: UNKNOWN,
      longestStallMs: UNKNOWN,
      isWritable: UNKNOWN,
      splitBrain: UNKNOWN,
    });
    expect(verdict.text).toContain('Availability: unknown (pg1: password authentication failed)');
  });

  it('counts in any outage, after an earlier such time, and in an excerpt', () => {
    const whole = recordOf(...[0, 5000, 10_000, 15_000].map((ms) => steady('pg1', ms, ms + 1000)));
    const spans = [100, 7000].map((fromMs) => ({
      ...blind,
      node: null,
      fromMs,
      toMs: fromMs + 100,
    }));
    whole.blind.push(...spans);
    expect(judge(whole, 16_000).unavailableMs).toEqual(UNKNOWN);
    whole.blind.push({ ...blind, node: 'pg2' });
    expect(judge(excerptOf(whole, 15_000), 1000).splitBrain).toEqual(UNKNOWN);
  });

  it('makes split brain unknown, unless two other primaries were observed', () => {
    const record = recordOf(steady('pg1', 0, 9000));
    record.blind.push({ ...blind, node: 'pg2' });
    const expected = { unavailableMs: 0, splitBrain: UNKNOWN, writers: UNKNOWN };
    expect(judge(record, 9000)).toMatchObject(expected);
    expect(judge(record, 900).splitBrain).toMatchObject({ ms: 0 });
    const both = { ...recordOf(record.writes, steady('pg3', 0, 9000)), blind: record.blind };
    expect(judge(both, 9000).splitBrain).toMatchObject({ nodes: ['pg1', 'pg3'] });
  });
});

it('the verdict is unknown for a time window whose writes were trimmed from the recorded history', () => {
  const record = recordOf(steady('pg1', 0, 200_000 * 200));
  trim(record);
  expect(record.writes).toHaveLength(100_000);
  const expected = { unavailableMs: UNKNOWN, splitBrain: UNKNOWN, lost: UNKNOWN };
  expect(judge(record, 200_000 * 200)).toMatchObject(expected);
});
