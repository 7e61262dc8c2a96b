// Repeated large reads must not block other clients' requests or watch events.

import { fileURLToPath } from 'node:url';
import { expect } from 'vitest';
import { atScale, fill, isFull, measure, runClient } from './support/scale.ts';

const READERS = fileURLToPath(new URL('support/readers.mjs', import.meta.url));
const SECONDS = isFull ? 20 : 6;

atScale('ten readers of 5 MB', {}, async (site) => {
  await fill(site, { keys: 10_000, valueBytes: 500, together: 20 });
  let told: Record<string, number> = {};
  const figures = await measure(site, 'read, and others put', async () => {
    const host = `--host=${site.member.host.address}`;
    told = JSON.parse(await runClient(READERS, [host, `--seconds=${SECONDS}`]).ended);
  });
  const { reads = 0, eventMaxMs = 0, eventP99Ms = 0 } = told;
  expect(reads).toBeGreaterThan(0);
  const untilHeard = { putMaxMs: eventMaxMs, putP99Ms: eventP99Ms };
  site.rows.push({
    what: 'the same until a watcher has heard of the put',
    side: site.side,
    figures: { ...figures, ...untilHeard },
  });
});
