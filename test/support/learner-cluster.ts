// Voters and one learner, as processes behind relays, so that a test can make the learner lag and
// decide which members a client reaches.
import { expect, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { freeAddresses } from './member-flags.ts';
import { mustPost, postJson } from './post.ts';
import { ProcessCluster } from './process-cluster.ts';
import { startRelay } from './relay.ts';
import { Server } from './server.ts';
import { commandOf } from './shipped.ts';
import { until } from './until.ts';

export const ROOT_USER = { name: 'root', password: 'root-secret' };
/** This user may read and write under `/service/`. */
export const PATRONI_USER = { name: 'patroni', password: 'secret' };

const SNAPSHOT_COUNT = 50;
const FLAGS = [
  '--bcrypt-cost=4',
  `--snapshot-count=${SNAPSHOT_COUNT}`,
  '--snapshot-catchup-entries=10',
];
const RECEIVING = 'receiving database snapshot';
const RECEIVED = 'received and saved database snapshot';

async function relayTo(url: string) {
  const relay = await startRelay(url);
  onTestFinished(() => relay[Symbol.dispose]());
  return relay;
}

/** Starts the voters. The learner is neither added nor started. */
export async function startVoters(count: number, flags: readonly string[] = []) {
  const addresses = await Promise.all(
    (await freeAddresses(count + 1)).map(async (address) => {
      const [clients, peers] = [await relayTo(address.url), await relayTo(address.peerUrl)];
      return {
        ...address,
        clients,
        peers,
        advertisedUrl: clients.url,
        advertisedPeerUrl: peers.url,
      };
    }),
  );
  const entries = addresses.map(({ name, peers }) => `${name}=${peers.url}`);
  const shared = { command: commandOf('etcd'), flags: [...FLAGS, ...flags] };
  const cluster = ProcessCluster.of(addresses.slice(0, count), shared);
  onTestFinished(() => cluster.close());
  const voters = cluster.members;
  const first = must(voters[0], 'a voter');
  const own = must(addresses[count], "the learner's address");
  const learner = cluster.own(new Server({ ...own, ...shared, initialCluster: entries.join() }));
  const relaysOf = ({ name }: Server) =>
    must(
      addresses.find((one) => one.name === name),
      'a member',
    );
  await cluster.start();

  let reachable: readonly Server[] = [...voters, learner];
  let token = '';
  let learnerId = 0n;
  const asRoot = (path: string, body: object) => postJson(first, path, body, { token });
  /** Makes the leader drop the entries that the learner lacks, and stalls each snapshot midway. */
  const stallSnapshots = async (): Promise<void> => {
    for (let i = 0; i < 2 * SNAPSHOT_COUNT; i++) {
      const put = { key: btoa(`fill${i}`), value: btoa('x'.repeat(10_000)) };
      expect(await asRoot('kv/put', put)).toHaveProperty('header');
    }
    heal();
    own.peers.freeze('/raft/snapshot', 300_000);
  };
  const addAndSpawn = async (): Promise<void> => {
    const request = { peerURLs: [own.peers.url], isLearner: true };
    // The voters refuse until they have been connected for 5 s.
    const add = async () => (await asRoot('cluster/member/add', request)).member?.ID;
    learnerId = BigInt(await until('the learner is added', add, 30_000));
    learner.spawn(['--initial-cluster-state=existing']);
  };
  const heal = (): void => {
    for (const { peers, peerUrl } of addresses) peers.redirect(peerUrl);
  };
  const cutOff = (): void => {
    own.peers.freeze();
    // A member names itself in the requests that open its streams.
    for (const voter of voters) relaysOf(voter).peers.freeze(learnerId.toString(16));
  };
  return {
    cluster,
    voters,
    first,
    learner,
    asRoot,
    cutOff,
    heal,
    /** The address that a member advertises to clients. */
    hostOf: (member: Server): string => new URL(relaysOf(member).clients.url).host,
    /** Drops the connections to the advertised client addresses of all other members. */
    reachOnly(members: readonly Server[]): void {
      for (const member of [...voters, learner]) {
        const { clients } = relaysOf(member);
        if (!members.includes(member)) clients.redirect(null);
        else if (!reachable.includes(member)) clients.redirect(member.url);
      }
      reachable = members;
    },
    async enableAuth(): Promise<void> {
      const perm = { permType: 'READWRITE', key: btoa('/service/'), range_end: btoa('/service0') };
      await mustPost(first, 'auth/role/add', { name: 'patroni' });
      await mustPost(first, 'auth/role/grant', { name: 'patroni', perm });
      for (const user of [ROOT_USER, PATRONI_USER]) {
        await mustPost(first, 'auth/user/add', user);
        await mustPost(first, 'auth/user/grant', { user: user.name, role: user.name });
      }
      await mustPost(first, 'auth/enable');
      ({ token } = await mustPost(first, 'auth/authenticate', ROOT_USER));
    },
    /** Resolves with the learner's ID, once it serves clients. */
    async addLearner(): Promise<bigint> {
      await addAndSpawn();
      await learner.ready();
      return learnerId;
    },
    /** Leaves the running learner connected to its leader, in the middle of a snapshot. */
    async fallBehind(): Promise<void> {
      expect(learner.log).not.toContain(RECEIVING);
      cutOff();
      await stallSnapshots();
      await learner.process.saw(RECEIVING);
    },
    /** Starts the learner, and leaves it in the middle of its first snapshot. */
    async beginJoin(how: 'member add' | '--ext-join'): Promise<void> {
      await stallSnapshots();
      if (how === 'member add') await addAndSpawn();
      else learner.spawn([`--ext-join=${first.url}`]);
      await learner.process.saw(RECEIVING, 60_000);
    },
    hasSnapshot: (): boolean => learner.log.includes(RECEIVED),
  };
}
