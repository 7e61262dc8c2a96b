import { faultStories } from '../support/fault-stories.ts';
import { freeAddresses } from '../support/member-flags.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { findBinaries } from './binaries.ts';

const { node, go, older } = await findBinaries();
if (go === null) throw new Error('no etcd to compare with: set ETCD_GO_CMD');

const sides = [
  ['etcd-node', node],
  ['etcd', go],
  ...(older === null ? [] : [[`etcd ${older.version}`, older.command] as const]),
] as const;

for (const [label, command] of sides) {
  for (const size of [1, 3]) {
    faultStories(`${label}, ${size} as processes`, async () => {
      const cluster = await ProcessCluster.of(await freeAddresses(size), { command }).start();
      return {
        urls: cluster.members.map(({ url }) => url),
        async strike() {
          const leader = await cluster.leader();
          await leader.kill();
          await leader.start();
        },
        close: () => cluster.close(),
      };
    });
  }
}
