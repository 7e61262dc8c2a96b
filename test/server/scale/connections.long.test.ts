// Five thousand clients at once, each with a connection and a watch of its own.

import { atScale, measure, runLoad } from './scale.ts';

atScale('5 000 connections', {}, async (site) => {
  await measure(site, 'connect, watch, put at once, disconnect at once', async () => {
    await runLoad(site, 'connections', { count: 5000 });
  });
});
