import { expect, it } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { quietBoundary } from '../../test/support/unexpected.ts';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import { CommitNews, HOLD_MS, RUN_MIN } from './commit-news.ts';

const ENDS = { from: 1n as MemberId, to: 2n as MemberId, term: 1 };
const RUN = 3 * RUN_MIN;

function leader(holdsCommits = true) {
  const clock = new HandClock();
  /** Commits that the follower was told by messages of their own. */
  const told: number[] = [];
  const news = new CommitNews({ clock, boundary: quietBoundary(), holdsCommits }, (message) => {
    if (message.type === 'app') told.push(message.commit);
  });
  let index = 0;
  const append = () => ({ type: 'app', ...ENDS, logTerm: 1, index, commit: index }) as const;
  async function put(times: number, apartMs = HOLD_MS / 4): Promise<void> {
    for (let i = 0; i < times; i++) {
      await clock.advance(apartMs);
      const entries = [{ type: 'normal', term: 1, index: index + 1, data: EMPTY_BYTES }] as const;
      expect(news.maybeHold({ ...append(), entries })).toBe(false);
      index++;
      expect(news.maybeHold({ ...append(), entries: [] })).toBe(true);
      await clock.settle();
    }
  }
  return { clock, news, told, put };
}

it('leaves it to the next entries in a run of puts, and tells of the last one soon', async () => {
  const { clock, told, put } = leader();
  await put(RUN);
  expect(told).toHaveLength(RUN_MIN);
  await clock.advance(HOLD_MS);
  expect(told.slice(RUN_MIN)).toEqual([RUN]);
  expect(clock.timerCount).toBe(0);
  await put(1);
  expect(told.at(-1)).toBe(RUN + 1);
});

it('does not wait after puts that lie apart', async () => {
  const { told, put } = leader();
  await put(RUN, HOLD_MS);
  expect(told).toHaveLength(RUN);
});

it('does not wait where time may stand still', async () => {
  const { told, put } = leader(false);
  await put(RUN, 0);
  expect(told).toHaveLength(RUN);
});

it('does not wait when a client of the follower does', async () => {
  const { news, told, put } = leader();
  await put(RUN);
  news.awaited();
  await put(1);
  expect(told.at(-1)).toBe(RUN + 1);
});

it('goes before any other message', async () => {
  const { news, told, put } = leader();
  await put(RUN);
  expect(news.maybeHold({ type: 'timeout-now', ...ENDS })).toBe(false);
  expect(told.at(-1)).toBe(RUN);
});
