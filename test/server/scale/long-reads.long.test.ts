// Repeated large reads must not block other clients' requests or watch events.

import { expect } from 'vitest';
import { atScale, fill, isFull, latencyFigures, measure, runLoad } from './scale.ts';

const SECONDS = isFull ? 20 : 6;

atScale('ten readers of 5 MB', {}, async (site) => {
  await fill(site, { keys: 10_000, valueBytes: 500, together: 20 });
  let result = { reads: 0, eventMs: [] as number[] };
  const figures = await measure(site, 'read, and others put', async () => {
    result = await runLoad(site, 'readers', { count: 10, seconds: SECONDS });
  });
  expect(result.reads).toBeGreaterThan(0);
  site.rows.push({
    what: 'the same until a watcher receives the event',
    side: site.side,
    figures: { ...figures, ...latencyFigures(result.eventMs) },
  });
});
