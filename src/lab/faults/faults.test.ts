import { setTimeout } from 'node:timers/promises';
import { expect, it } from 'vitest';
import type { Lab } from '../cluster/lab.ts';
import { Timeline } from '../observe/timeline.ts';
import { Faults } from './faults.ts';

it('a fault lasts for its full duration even if injecting it is slow', async () => {
  const timeline = new Timeline(new Map());
  const faults = new Faults({ timeline, end: new AbortController() } as Lab);
  const injected = { text: 'slow', targets: [], undo: () => undefined };
  const span = await faults.inject('fill-quota', () => setTimeout(100, injected));
  const effectMs = timeline.now();
  await faults.undoAfter(span, 100);
  expect(span.toMs).toBeGreaterThan(effectMs + 50);
});
