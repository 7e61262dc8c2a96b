import { describe, expect, it } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { quietBoundary } from '../../test/support/unexpected.ts';
import { bytesFromU64 } from '../base/bytes.ts';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import type { Message } from '../raft/messages.ts';
import { HELD_BYTES_MAX } from './held-messages.ts';
import { DUPLICATE_MS, FAST_MS, HOLD_MS, Pacer, SPARE_HOLD_MS, STREAK_MIN } from './pacer.ts';

const [SELF, A, B, C, D] = [1n, 2n, 3n, 4n, 5n] as [
  MemberId,
  MemberId,
  MemberId,
  MemberId,
  MemberId,
];
const RUN = 3 * STREAK_MIN;
const SHORT_MS = FAST_MS / 16;

/** A leader whose followers respond to what reaches them, in the order of `followers`. */
function leader({ followers = [A, B], learners = [] as MemberId[], holdsCommits = true } = {}) {
  const clock = new HandClock();
  const pacer = new Pacer({ clock, boundary: quietBoundary(), holdsCommits });
  const sent: Message[] = [];
  const stalled = new Set<MemberId>();
  let responded = 0;
  let index = 0;
  let reads = 0n;
  for (const id of followers) {
    const queue: Message[] = [];
    const outlet = {
      send: (m: Message) => queue.push(m),
      flush: () => sent.push(...queue.splice(0)),
    };
    pacer.set(id, outlet, !learners.includes(id));
  }
  const ends = (to: MemberId) => ({ from: SELF, to, term: 1 });
  const append = (to: MemberId) =>
    ({ type: 'app', ...ends(to), logTerm: 1, index, commit: index, entries: [] }) as const;
  async function respond(takesMs: number): Promise<void> {
    for (const message of sent.slice(responded)) {
      if (stalled.has(message.to)) continue;
      await clock.advance(takesMs);
      const back = { from: message.to, to: SELF, term: 1 };
      if (message.type === 'heartbeat') {
        pacer.received({ type: 'heartbeat-resp', ...back, context: message.context });
      } else if (message.type === 'app') {
        pacer.received(acknowledgement(message.index + message.entries.length, back));
      }
    }
    responded = sent.length;
  }
  function propose(data = EMPTY_BYTES): void {
    const entries = [{ type: 'normal', term: 1, index: index + 1, data }] as const;
    pacer.send(followers.map((to) => ({ ...append(to), entries })));
    index++;
  }
  const commit = () => pacer.send(followers.map(append));
  async function put(times: number, { apartMs = SHORT_MS, takesMs = SHORT_MS } = {}) {
    for (let i = 0; i < times; i++) {
      await clock.advance(apartMs);
      propose();
      await respond(takesMs);
      commit();
      await clock.settle();
      await respond(0);
    }
  }
  async function read(times: number): Promise<void> {
    for (let i = 0; i < times; i++) {
      const context = bytesFromU64(++reads);
      pacer.send(followers.map((to) => ({ type: 'heartbeat', ...ends(to), commit: 0, context })));
      await respond(SHORT_MS);
    }
  }
  const to = (id: MemberId) => sent.filter((message) => message.to === id);
  const appends = (id: MemberId) => to(id).filter((message) => message.type === 'app');
  return {
    ...{ clock, pacer, stalled, ends, append, propose, commit, put, read, to, appends },
    /** The indexes of the entries that the follower got. */
    log: (id: MemberId) => appends(id).flatMap(({ entries }) => entries.map((e) => e.index)),
    /** The commit indexes that the follower got in appends without entries. */
    told: (id: MemberId) => appends(id).flatMap((m) => (m.entries.length === 0 ? m.commit : [])),
    /** The followers that get the next entry at once. */
    prompt(): MemberId[] {
      const before = sent.length;
      propose();
      return sent.slice(before).map((message) => message.to);
    },
  };
}

function acknowledgement(index: number, ends = { from: SELF, to: A, term: 1 }): Message {
  return { type: 'app-resp', ...ends, index, reject: false, rejectHint: 0, logTerm: 0 };
}

const upTo = (last: number) => Array.from({ length: last }, (_, i) => i + 1);

describe('a commit index update to a follower', () => {
  it('is merged into the next append in a burst of puts, and flushed after it', async () => {
    const { clock, told, put } = leader();
    await put(RUN);
    expect(told(A)).toHaveLength(STREAK_MIN);
    await clock.advance(HOLD_MS);
    expect(told(A).slice(STREAK_MIN)).toEqual([RUN]);
    await clock.advance(SPARE_HOLD_MS);
    expect(clock.timerCount).toBe(0);
    await put(1);
    expect(told(A).at(-1)).toBe(RUN + 1);
  });

  it('is not delayed after infrequent puts', async () => {
    const { told, put } = leader();
    await put(RUN, { apartMs: HOLD_MS });
    expect([told(A), told(B)]).toEqual([upTo(RUN), upTo(RUN)]);
  });

  it('is not delayed when pacing is off', async () => {
    const { clock, told, put } = leader({ holdsCommits: false });
    await put(RUN, { apartMs: 0, takesMs: 0 });
    expect([told(A), told(B)]).toEqual([upTo(RUN), upTo(RUN)]);
    expect(clock.timerCount).toBe(0);
  });

  it('is not delayed while the follower has a proposal in flight', async () => {
    const { pacer, told, put, prompt, commit } = leader();
    await put(RUN);
    pacer.received({ type: 'prop', from: B, to: SELF, entries: [] });
    expect(prompt()).toContain(B);
    commit();
    expect(told(B).at(-1)).toBe(RUN + 1);
    await put(1);
    expect(told(B).at(-1)).toBe(RUN + 1);
  });

  it('is not delayed when a follower read needs it', async () => {
    const { pacer, ends, append, told, put, propose } = leader();
    await put(RUN);
    propose();
    const context = EMPTY_BYTES;
    pacer.send([{ type: 'read-index-resp', ...ends(B), index: RUN + 1, context }, append(B)]);
    expect(told(B).at(-1)).toBe(RUN + 1);
  });

  it('that was delayed is sent before any other message', async () => {
    const { pacer, ends, to, put } = leader();
    await put(RUN);
    pacer.send([{ type: 'timeout-now', ...ends(B) }]);
    expect(to(B).slice(-2)).toMatchObject([{ type: 'app', commit: RUN }, { type: 'timeout-now' }]);
  });
});

describe('a spare follower (one that the quorum does not need)', () => {
  it('gets every entry of a burst, merged into fewer consecutive appends', async () => {
    const { clock, appends, log, put } = leader();
    await put(10 * RUN);
    expect(log(A)).toEqual(upTo(10 * RUN));
    await clock.advance(SPARE_HOLD_MS);
    expect(log(B)).toEqual(upTo(10 * RUN));
    expect(appends(B).length).toBeLessThan(2 * RUN);
    let last = 0;
    for (const { index, entries } of appends(B)) {
      expect(index).toBe(last);
      last += entries.length;
    }
    expect(appends(B).at(-1)?.commit).toBe(10 * RUN);
  });

  it('gets fewer heartbeats in a burst of reads, including the last', async () => {
    const { clock, to, read } = leader();
    await read(10 * RUN);
    expect(to(A)).toHaveLength(10 * RUN);
    await clock.advance(SPARE_HOLD_MS);
    expect(to(B).length).toBeLessThan(2 * RUN);
    expect(to(B).at(-1)).toEqual({ ...to(A).at(-1), to: B });
  });

  it('gets its delayed entries when another follower stalls, and then replaces that follower in the quorum', async () => {
    const { clock, stalled, log, put, prompt } = leader();
    await put(RUN);
    stalled.add(A);
    expect(prompt()).toEqual([A]);
    await clock.advance(SPARE_HOLD_MS);
    expect(log(B).at(-1)).toBe(RUN + 1);
    for (let i = 1; i <= RUN; i++) {
      await put(1);
      expect(log(B).at(-1)).toBe(RUN + 1 + i);
    }
    expect(prompt()).toEqual([B]);
  });

  it('is chosen so that a quorum of voters always gets entries without delay', async () => {
    const cases = [
      [{ followers: [A] }, [A]],
      [{ followers: [A, B, C] }, [A, B]],
      [{ followers: [A, B, C, D] }, [A, B]],
      [{ followers: [A, B, C], learners: [A] }, [B]],
    ] as [Parameters<typeof leader>[0], MemberId[]][];
    for (const [members, quorum] of cases) {
      const { put, prompt } = leader(members);
      await put(RUN);
      expect(prompt()).toEqual(quorum);
    }
  });

  it('is not chosen when replication rounds are slow or far apart', async () => {
    for (const pace of [{ takesMs: FAST_MS }, { apartMs: FAST_MS }]) {
      const { put, prompt } = leader();
      await put(RUN, pace);
      expect(prompt()).toEqual([A, B]);
    }
  });

  it('keeps getting delayed appends after one slow replication round, but not after a pause in writes', async () => {
    for (const [apartMs, quorum] of [
      [FAST_MS, [A]],
      [100, [A, B]],
    ] as const) {
      const { put, prompt } = leader();
      await put(RUN);
      await put(1, { apartMs });
      expect(prompt()).toEqual(quorum);
    }
  });

  it('gets large entries at once', async () => {
    const { log, put, propose } = leader();
    await put(RUN);
    propose(new Uint8Array(HELD_BYTES_MAX));
    expect(log(B)).toEqual(upTo(RUN + 1));
  });

  it('gets non-consecutive appends and those of another term unmerged', async () => {
    for (const change of [{ term: 2 }, { index: 3 }]) {
      const { clock, pacer, append, appends, log, put, propose } = leader();
      await put(RUN);
      propose();
      pacer.send([{ ...append(B), ...change }]);
      await clock.advance(SPARE_HOLD_MS);
      expect(log(B)).toEqual(upTo(RUN + 1));
      expect(appends(B).at(-1)).toEqual({ ...append(B), ...change });
    }
  });

  it('gets its delayed messages when it is removed', async () => {
    const { pacer, log, put, propose } = leader();
    await put(RUN);
    propose();
    pacer.remove(B);
    expect(log(B)).toEqual(upTo(RUN + 1));
  });
});

describe('a duplicate acknowledgement', () => {
  it('is dropped if it closely follows the original, without starting a timer', () => {
    const { clock, pacer, to } = leader();
    for (const index of [1, 1, 2, 2]) pacer.send([acknowledgement(index)]);
    expect(to(A)).toEqual([1, 2].map((index) => acknowledgement(index)));
    expect(clock.timerCount).toBe(0);
  });

  it('is sent once the suppression interval has passed, even if duplicates keep coming', async () => {
    const { clock, pacer, to } = leader();
    for (let ms = 0; ms <= DUPLICATE_MS; ms++) {
      pacer.send([acknowledgement(1)]);
      await clock.advance(1);
    }
    expect(to(A)).toHaveLength(2);
  });

  it.each([
    ['after a rejection', { reject: true }],
    ['in another term', { term: 2 }],
  ])('is sent %s', (_, change) => {
    const { pacer, to } = leader();
    const messages = [acknowledgement(1), { ...acknowledgement(1), ...change }, acknowledgement(1)];
    pacer.send(messages);
    expect(to(A)).toEqual(messages);
  });

  it('is sent when pacing is off', () => {
    const { pacer, to } = leader({ holdsCommits: false });
    pacer.send([acknowledgement(1), acknowledgement(1)]);
    expect(to(A)).toHaveLength(2);
  });
});
