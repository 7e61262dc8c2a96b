// Runs the client's scenarios for members that crash mid-call against real processes: this server,
// etcd, and an older etcd if one is on the PATH, with one member and with three.
import { must } from '../../src/base/assert.ts';
import { connect } from '../../src/index.ts';
import { faultStories } from '../support/fault-stories.ts';
import { findBinaries } from './binaries.ts';
import { ClusterServers, endpoint, findSeats, type Seat } from './cluster-servers.ts';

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
      const seats = await findSeats(size);
      const servers = await ClusterServers.found(command, seats);
      return {
        urls: seats.map(urlOf),
        async strike() {
          const leader = await leaderOf(seats);
          await servers.stop(leader, 'SIGKILL');
          servers.launch(leader, { members: seats, state: 'new' });
          await servers.whenReady(leader);
        },
        close: () => servers.close(),
      };
    });
  }
}

function urlOf(seat: Seat): string {
  return `http://${endpoint(seat)}`;
}

async function leaderOf(seats: readonly Seat[]): Promise<Seat> {
  await using client = connect(seats.map(urlOf));
  // Answered once there is a leader.
  await client.get('none');
  for (const seat of seats) {
    const { leader, memberId } = await client.maintenance.status(urlOf(seat));
    if (leader === memberId) return seat;
  }
  return must(seats[0], 'a seat');
}
