// The client while members in memory lose their power; test/compat does the same to processes.

import { faultStories } from '../support/fault-stories.ts';
import { startCluster } from '../support/kit.ts';

for (const size of [1, 3]) {
  faultStories(`${size} in memory`, async () => {
    const cluster = await startCluster(size);
    return {
      urls: cluster.clientUrls,
      async strike() {
        const { name } = await cluster.leader();
        await cluster.crash(name);
        await cluster.restart(name);
      },
      close: () => cluster.close(),
    };
  });
}
