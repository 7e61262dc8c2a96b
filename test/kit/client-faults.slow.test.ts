// The client while members in memory lose their power; test/compat does the same to processes.
import { startCluster } from '../../src/index.ts';
import { faultStories } from '../support/fault-stories.ts';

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
