// Runs the client's scenarios for members that crash mid-call against real processes: this server,
// etcd, and an older etcd if one is on the PATH, with one member and with three.
/** @module-tag ci-long */
import { must } from '../../src/base/assert.ts';
import { connect } from '../../src/index.ts';
import { faultStories } from '../support/fault-stories.ts';
import { freeAddresses, initialClusterOf } from '../support/member-flags.ts';
import { closeAll, Server, startAll } from '../support/server.ts';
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
      const addresses = await freeAddresses(size);
      const initialCluster = initialClusterOf(addresses);
      const servers = addresses.map(
        (address) => new Server({ ...address, initialCluster, command }),
      );
      await startAll(servers);
      return {
        urls: servers.map(({ url }) => url),
        async strike() {
          const leader = await leaderOf(servers);
          await leader.kill();
          await leader.start();
        },
        close: () => closeAll(servers),
      };
    });
  }
}

async function leaderOf(servers: readonly Server[]): Promise<Server> {
  await using client = connect(servers.map(({ url }) => url));
  // This returns once there is a leader.
  await client.get('none');
  for (const server of servers) {
    const { leader, memberId } = await client.maintenance.status(server.url);
    if (leader === memberId) return server;
  }
  return must(servers[0], 'a server');
}
