/** The history checker accepts valid histories, and reports a violation of each of its rules. */

import { describe, expect, it } from 'vitest';
import { checkHistory, type History, type Operation, type WatchRecord } from './history.ts';
import type { Answer, Event, Request } from './model.ts';

let clock = 0;

/** Without `times`, the operation starts after the previous one has ended. */
function op(request: Request, outcome: Operation['outcome'], times?: [number, number | null]) {
  clock += 10;
  const [start, end] = times ?? [clock, clock + 5];
  return { client: 'c', request, start, end, outcome } satisfies Operation;
}

function ok(revision: number, answer: Answer = {}): Operation['outcome'] {
  return { case: 'ok', revision, answer };
}

const unknown = { case: 'unknown' } as const;
const refused = { case: 'failed' } as const;
const put = (key: string, value: string, lease = 0n): Request => ({
  kind: 'put',
  key,
  value,
  lease,
});
const del = (key: string): Request => ({ kind: 'delete', key });
const get = (key: string, rangeEnd?: string): Request =>
  rangeEnd === undefined ? { kind: 'get', key } : { kind: 'get', key, rangeEnd };
const wrote = (revision: number, key: string, value: string, lease = 0n): Event => ({
  type: 'put',
  revision,
  key,
  value,
  lease,
});
const deleted = (revision: number, key: string): Event => ({ type: 'delete', revision, key });
/** A compare-and-swap on the key's value. */
const swap = (key: string, from: string, to: string): Request => ({
  kind: 'txn',
  compares: [{ key, target: 'value', result: '=', operand: from }],
  success: [{ kind: 'put', key, value: to }],
  failure: [{ kind: 'get', key }],
});

function rules(history: History): string[] {
  return checkHistory(history).map(({ rule }) => rule);
}

const seen: Omit<WatchRecord, 'events' | 'through'> = { client: 'w', key: 'a', startRevision: 2 };

describe('the history checker', () => {
  it('accepts deletions only if some order of the unacknowledged delete requests explains them', () => {
    const log = [wrote(2, 'b', 'v1'), deleted(3, 'b'), wrote(4, 'a', 'v2'), wrote(5, 'b', 'v3')];
    const operations = [
      op(put('b', 'v1'), ok(2)),
      op(del('b'), unknown, [0, null]),
      op({ kind: 'delete', key: 'a', rangeEnd: 'c' }, unknown, [0, null]),
      op(put('a', 'v2'), ok(4)),
      op(put('b', 'v3'), ok(5)),
    ];
    // The range delete must be revision 3. At revision 6 it would have deleted `a` too.
    expect(rules({ log: [...log, deleted(6, 'b')], operations })).toEqual([]);
    const again = [...log, deleted(6, 'b'), wrote(7, 'b', 'v4'), deleted(8, 'b')];
    const more = [...operations, op(put('b', 'v4'), ok(7))];
    expect(rules({ log: again, operations: more })).toEqual(['requested']);
  });

  it('accepts a deletion that either an unacknowledged request or a lease expiry could have caused', () => {
    const log = [wrote(2, 'a', 'v1', 9n), deleted(3, 'a'), wrote(4, 'a', 'v2'), deleted(5, 'a')];
    const operations = [
      op(put('a', 'v1', 9n), ok(2)),
      op(del('a'), unknown, [0, null]),
      op(put('a', 'v2'), ok(4)),
    ];
    expect(rules({ log, operations })).toEqual([]);
  });

  it('accepts a valid history with every kind of operation', () => {
    const history: History = {
      log: [
        wrote(2, 'a', 'v1'),
        wrote(3, 'b', 'v2'),
        wrote(4, 'a', 'v3'),
        deleted(5, 'b'),
        wrote(6, 'a', 'v4', 7n),
        deleted(7, 'a'),
        wrote(8, 'c', 'v9'),
        deleted(9, 'c'),
      ],
      operations: [
        op(get('a'), ok(1, { kvs: [] })),
        op(put('a', 'v1'), ok(2)),
        op(put('b', 'v2'), unknown),
        op(swap('a', 'v1', 'v3'), ok(4, { succeeded: true, steps: [{}] })),
        op(
          swap('a', 'v1', 'v5'),
          ok(4, { succeeded: false, steps: [{ kvs: [{ key: 'a', value: 'v3' }] }] }),
        ),
        op(
          get('a', 'z'),
          ok(4, {
            kvs: [
              { key: 'a', value: 'v3' },
              { key: 'b', value: 'v2' },
            ],
          }),
        ),
        op(del('b'), ok(5, { deleted: 1 })),
        op(del('b'), ok(5, { deleted: 0 })),
        op(put('x', 'v6'), refused),
        op(put('x', 'v7'), unknown),
        op(put('a', 'v4', 7n), ok(6)),
        // The lease expires at revision 7.
        op(get('a'), ok(7, { kvs: [] })),
        op(put('c', 'v9'), ok(8)),
        op(del('c'), unknown),
      ],
      watches: [
        {
          ...seen,
          events: [
            wrote(2, 'a', 'v1'),
            wrote(4, 'a', 'v3'),
            wrote(6, 'a', 'v4', 7n),
            deleted(7, 'a'),
          ],
          through: 7,
        },
        {
          ...seen,
          key: 'a',
          rangeEnd: 'z',
          startRevision: 5,
          events: [deleted(5, 'b')],
          through: 5,
        },
      ],
    };
    expect(checkHistory(history)).toEqual([]);
  });

  it('accepts concurrent operations that take effect in a different order than they began', () => {
    const operations = [
      op(put('a', 'v1'), ok(3), [0, 10]),
      op(put('a', 'v2'), ok(2), [5, 20]),
      op(get('a'), ok(2, { kvs: [{ key: 'a', value: 'v2' }] }), [8, 30]),
      op(get('a'), ok(1, { kvs: [] }), [10, 12]),
    ];
    // The last read starts exactly when the first put ends, so the two are concurrent.
    expect(rules({ log: [wrote(2, 'a', 'v2'), wrote(3, 'a', 'v1')], operations })).toEqual([]);
  });
});

describe('the history checker rejects a change log', () => {
  it('that skips a revision', () => {
    const operations = [op(put('a', 'v1'), ok(2)), op(put('a', 'v2'), ok(4))];
    expect(rules({ log: [wrote(2, 'a', 'v1'), wrote(4, 'a', 'v2')], operations })).toEqual([
      'consecutive',
    ]);
  });

  it('whose revisions go backwards', () => {
    const operations = [
      op(put('a', 'v1'), ok(2)),
      op(put('a', 'v2'), ok(3)),
      op(put('a', 'v0'), unknown),
    ];
    const log = [wrote(2, 'a', 'v1'), wrote(3, 'a', 'v2'), wrote(2, 'a', 'v0')];
    expect(rules({ log, operations })).toContain('consecutive');
  });
});

describe('the history checker rejects an acknowledged write', () => {
  it('that is missing from the change log', () => {
    const operations = [op(put('a', 'v1'), ok(2)), op(put('a', 'v2'), ok(3))];
    expect(rules({ log: [wrote(2, 'a', 'v1')], operations })).toEqual(['acknowledged']);
  });

  it('that was applied at a different revision than its response gave', () => {
    const operations = [op(put('a', 'v1'), ok(3)), op(put('a', 'v2'), ok(3), [0, 100])];
    const log = [wrote(2, 'a', 'v1'), wrote(3, 'a', 'v2')];
    expect(rules({ log, operations })).toContain('acknowledged');
  });

  it('that was applied with a different value', () => {
    const operations = [op(put('a', 'v1'), ok(2)), op(put('a', 'v2'), unknown, [0, null])];
    expect(rules({ log: [wrote(2, 'a', 'v2')], operations })).toEqual(['acknowledged']);
  });

  it('that shares its revision with another write', () => {
    const operations = [
      op(put('a', 'v1'), ok(2)),
      op(del('a'), ok(3, { deleted: 1 }), [clock + 50, clock + 60]),
      op(del('a'), ok(3, { deleted: 1 }), [clock + 50, clock + 60]),
    ];
    expect(rules({ log: [wrote(2, 'a', 'v1'), deleted(3, 'a')], operations })).toEqual([
      'acknowledged',
    ]);
  });
});

it('the history checker reports a write that was refused but applied', () => {
  const operations = [op(put('a', 'v1'), refused)];
  expect(rules({ log: [wrote(2, 'a', 'v1')], operations })).toContain('refused');
});

describe('the history checker rejects a write with an unknown outcome', () => {
  it('that is a put and was applied twice', () => {
    const operations = [op(put('a', 'v1'), unknown)];
    const log = [wrote(2, 'a', 'v1'), wrote(3, 'a', 'v1')];
    expect(rules({ log, operations })).toContain('once');
  });

  it('that is a delete and was applied twice', () => {
    const operations = [
      op(put('a', 'v1'), ok(2)),
      op(put('a', 'v2'), ok(4)),
      op(del('a'), unknown, [0, null]),
    ];
    const log = [wrote(2, 'a', 'v1'), deleted(3, 'a'), wrote(4, 'a', 'v2'), deleted(5, 'a')];
    expect(rules({ log, operations })).toEqual(['requested']);
  });

  it('that was applied before it was requested', () => {
    const operations = [op(put('a', 'v1'), ok(2), [0, 5]), op(get('a'), ok(3), [5, 7])];
    const late = op(put('a', 'v2'), unknown, [8, null]);
    const lateDelete = op(del('a'), unknown, [8, null]);
    const first = wrote(2, 'a', 'v1');
    expect(rules({ log: [first, wrote(3, 'a', 'v2')], operations: [...operations, late] })).toEqual(
      ['real-time'],
    );
    expect(
      rules({ log: [first, deleted(3, 'a')], operations: [...operations, lateDelete] }),
    ).toEqual(['requested']);
  });

  it('that was applied although its compare was false', () => {
    const operations = [op(put('a', 'v1'), ok(2)), op(swap('a', 'v0', 'v2'), unknown)];
    expect(rules({ log: [wrote(2, 'a', 'v1'), wrote(3, 'a', 'v2')], operations })).toEqual([
      'requested',
    ]);
  });
});

describe('for changes that no client requested, the history checker', () => {
  it('reports a put or a deletion as a violation', () => {
    expect(rules({ log: [wrote(2, 'a', 'v1')], operations: [] })).toEqual(['requested']);
    const operations = [op(put('a', 'v1'), ok(2))];
    expect(rules({ log: [wrote(2, 'a', 'v1'), deleted(3, 'a')], operations })).toEqual([
      'requested',
    ]);
  });

  it('accepts deletions as a lease expiry only if all keys of the lease are deleted', () => {
    const operations = [op(put('a', 'v1', 7n), ok(2)), op(put('b', 'v2', 7n), ok(3))];
    const log = [wrote(2, 'a', 'v1', 7n), wrote(3, 'b', 'v2', 7n), deleted(4, 'a')];
    expect(rules({ log, operations })).toEqual(['requested']);
    expect(rules({ log: [...log, deleted(4, 'b')], operations })).toEqual([]);
  });

  it('ignores keys outside the workload', () => {
    const isOurs = (key: string): boolean => key === 'a';
    expect(rules({ log: [wrote(2, 'b', 'v1')], operations: [], isOurs })).toEqual([]);
  });
});

describe('the history checker reports a real-time violation', () => {
  const log = [wrote(2, 'a', 'v1'), wrote(3, 'a', 'v2')];

  it('if sequential writes are applied in reverse order', () => {
    const operations = [op(put('a', 'v2'), ok(3)), op(put('a', 'v1'), ok(2))];
    expect(rules({ log, operations })).toContain('real-time');
  });

  it('for a stale read, unless the read is serializable', () => {
    const kvs = [{ key: 'a', value: 'v1' }];
    const operations = [
      op(put('a', 'v1'), ok(2)),
      op(put('a', 'v2'), ok(3)),
      op(get('a'), ok(2, { kvs })),
    ];
    expect(rules({ log, operations })).toEqual(['real-time']);
    const stale = operations.map((operation, i) => ({ ...operation, serializable: i === 2 }));
    expect(rules({ log, operations: stale })).toEqual([]);
  });

  it('if a read returns a value whose write began later', () => {
    const kvs = [{ key: 'a', value: 'v2' }];
    const operations = [
      op(put('a', 'v1'), ok(2)),
      op(get('a'), ok(3, { kvs })),
      op(put('a', 'v2'), ok(3)),
    ];
    expect(rules({ log, operations })).toEqual(['real-time']);
  });
});

describe('the history checker rejects a response', () => {
  const log = [wrote(2, 'a', 'v1'), wrote(3, 'b', 'v2')];
  const writes = [op(put('a', 'v1'), ok(2)), op(put('b', 'v2'), ok(3))];

  it('with a value that the key did not have at that revision', () => {
    const wrong = op(get('a'), ok(3, { kvs: [{ key: 'a', value: 'v2' }] }));
    expect(rules({ log, operations: [...writes, wrong] })).toEqual(['answer']);
  });

  it('that omits a key of the requested range', () => {
    const wrong = op(get('a', 'z'), ok(3, { kvs: [{ key: 'a', value: 'v1' }] }));
    expect(rules({ log, operations: [...writes, wrong] })).toEqual(['answer']);
  });

  it('with a wrong modRevision', () => {
    const wrong = op(get('a'), ok(3, { kvs: [{ key: 'a', value: 'v1', modRevision: 3 }] }));
    expect(rules({ log, operations: [...writes, wrong] })).toEqual(['answer']);
  });

  it('that counts a nonexistent key as deleted', () => {
    const wrong = op(del('c'), ok(3, { deleted: 1 }));
    expect(rules({ log, operations: [...writes, wrong] })).toEqual(['answer']);
  });

  it('whose transaction result contradicts the stored state', () => {
    const wrong = op(swap('a', 'v1', 'v3'), ok(3, { succeeded: false }));
    expect(rules({ log, operations: [...writes, wrong] })).toEqual(['answer']);
    const lost = op(swap('a', 'v1', 'v3'), ok(3, { succeeded: true }));
    expect(rules({ log, operations: [...writes, lost] })).toContain('acknowledged');
  });

  it('with a revision that does not exist', () => {
    expect(rules({ log, operations: [...writes, op(get('a'), ok(4))] })).toEqual(['answer']);
  });
});

describe('for deletions and watchers, the history checker', () => {
  const log = [wrote(2, 'a', 'v1'), wrote(3, 'b', 'v2'), wrote(4, 'a', 'v3'), deleted(5, 'a')];
  const operations = [
    op(put('a', 'v1'), ok(2)),
    op(put('b', 'v2'), ok(3)),
    op(put('a', 'v3'), ok(4)),
    op(del('a'), ok(5, { deleted: 1 })),
  ];
  const watched = (events: readonly Event[], through: number, startRevision = 2): string[] =>
    rules({ log, operations, watches: [{ ...seen, startRevision, events, through }] });
  const [first, , third, fourth] = log as [Event, Event, Event, Event];

  it('accepts a watcher that received every event up to its last revision', () => {
    expect(watched([first, third, fourth], 5)).toEqual([]);
    expect(watched([first], 3)).toEqual([]);
    expect(watched([first, third], 4)).toEqual([]);
  });

  it('rejects a watcher that missed an event', () => {
    expect(watched([first, fourth], 5)).toEqual(['watch']);
    expect(watched([first], 4)).toEqual(['watch']);
  });

  it('rejects a watcher that received an event twice', () => {
    expect(watched([first, first, third], 4)).toEqual(['watch']);
  });

  it('rejects a watcher that received events out of order', () => {
    expect(watched([third, first], 4)).toEqual(['watch']);
  });

  it('rejects watch events from before the start revision, for other keys or with wrong values', () => {
    expect(watched([first, third], 4, 3)).toEqual(['watch']);
    expect(watched([first, wrote(3, 'b', 'v2'), third], 4)).toEqual(['watch']);
    expect(watched([first, wrote(4, 'a', 'v9')], 4)).toEqual(['watch']);
    expect(watched([first, third, fourth, wrote(6, 'a', 'v9')], 5)).toEqual(['watch']);
  });
});
