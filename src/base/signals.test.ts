import { getEventListeners } from 'node:events';
import { expect, it } from 'vitest';
import { withAnySignal } from './signals.ts';

const { signal: idle } = new AbortController();

it('withAnySignal forwards the reason of a source signal that aborts while the callback runs', async () => {
  const source = new AbortController();
  const reason = await withAnySignal([idle, source.signal], async (signal) => {
    expect(signal.aborted).toBe(false);
    source.abort('stopped');
    return signal.reason;
  });
  expect(reason).toBe('stopped');
});

it('withAnySignal uses the reason of the first source signal that is already aborted', async () => {
  const sources = [idle, AbortSignal.abort('first'), AbortSignal.abort('second')];
  expect(await withAnySignal(sources, async ({ reason }) => reason)).toBe('first');
});

it('withAnySignal removes its abort listeners when the callback rejects', async () => {
  const failing = withAnySignal([idle], () => Promise.reject(new Error('failed')));
  await expect(failing).rejects.toThrow('failed');
  expect(getEventListeners(idle, 'abort')).toEqual([]);
});
