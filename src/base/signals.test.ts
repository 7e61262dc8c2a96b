import { getEventListeners } from 'node:events';
import { expect, it } from 'vitest';
import { withAnySignal } from './signals.ts';

const { signal: idle } = new AbortController();

it('passes on the reason of a source that is aborted during the work', async () => {
  const source = new AbortController();
  const reason = await withAnySignal([idle, source.signal], async (signal) => {
    expect(signal.aborted).toBe(false);
    source.abort('stopped');
    return signal.reason;
  });
  expect(reason).toBe('stopped');
});

it('starts with the reason of the first source that is already aborted', async () => {
  const sources = [idle, AbortSignal.abort('first'), AbortSignal.abort('second')];
  expect(await withAnySignal(sources, async ({ reason }) => reason)).toBe('first');
});

it('removes its listeners when the work fails', async () => {
  const failing = withAnySignal([idle], () => Promise.reject(new Error('failed')));
  await expect(failing).rejects.toThrow('failed');
  expect(getEventListeners(idle, 'abort')).toEqual([]);
});
