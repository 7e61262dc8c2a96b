/** An in-memory learner that receives snapshots from a leader. The test drives the transport. */

import { must } from '../../src/base/assert.ts';
import type { MemberId } from '../../src/base/types.ts';
import type { Settings } from '../../src/config/flags.ts';
import type { SnapMessage } from '../../src/raft/peers.ts';
import { memberJson } from '../../src/replica/apply/members.ts';
import type { BootstrapOptions } from '../../src/replica/bootstrap/bootstrap.ts';
import { openPeerSnapshot } from '../../src/replica/snapshot/snapshot-file.ts';
import { DEAF } from './deaf.ts';
import { LoneReplica, SilentPeers, TICK_MS } from './lone-replica.ts';

export const FOLLOWER = 0x5a6c8ce0aa5376d1n as MemberId;
/** The directory for incoming snapshots. */
export const DIR = 'data/member/snap';

/** Starts the leader of a cluster of one voter and one learner, with data of every kind. */
export async function startLeader(
  options: Parameters<typeof LoneReplica.start>[0] = {},
): Promise<LoneReplica> {
  const leader = await LoneReplica.start(options);
  const context = memberJson({
    id: FOLLOWER,
    name: '',
    peerUrls: ['http://127.0.0.1:12380'],
    clientUrls: [],
    isLearner: true,
  });
  const change = { type: 'add-learner-node', nodeId: FOLLOWER } as const;
  const added = leader.replica.changeMembership({ ...change, context: Buffer.from(context) });
  await leader.whileRunning(added);
  return leader;
}

export interface Sent {
  readonly message: SnapMessage;
  readonly body: Buffer;
}

/** The snapshot that the leader would send to the follower. */
export async function stateOf(leader: LoneReplica): Promise<Sent> {
  await leader.whileRunning(leader.replica.flush());
  const { metadata, membership, image } = await openPeerSnapshot(leader.engine, async () => {});
  const pieces: Uint8Array[] = [];
  for await (const piece of image.read()) pieces.push(piece);
  await image.close();
  const message: SnapMessage = {
    type: 'snap',
    from: leader.replica.memberId,
    to: FOLLOWER,
    term: leader.replica.term,
    snapshot: { metadata, data: membership },
  };
  return { message, body: Buffer.concat(pieces) };
}

export async function* piecesOf(body: Uint8Array, size = 10_000): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < body.length; at += size) yield body.subarray(at, at + size);
}

export class Follower {
  readonly lone = new LoneReplica();
  readonly wire = new SilentPeers();
  readonly #leader: LoneReplica;
  readonly #id: MemberId;
  /** Overrides of the default settings. */
  settings: Partial<Settings> = {};

  constructor(leader: LoneReplica, id = FOLLOWER) {
    this.#leader = leader;
    this.#id = id;
  }

  static async start(leader: LoneReplica, id = FOLLOWER): Promise<Follower> {
    const follower = new Follower(leader, id);
    await follower.open();
    return follower;
  }

  /** The bootstrap options, for tests that install a snapshot without a replica. */
  get options(): BootstrapOptions {
    const { options, rows } = this.lone;
    const yieldToLoop = async (): Promise<void> => {};
    return { ...options, ...options.dataDir, rows, yieldToLoop, space: () => true, observer: DEAF };
  }

  async open(): Promise<void> {
    const { clusterId, memberId } = this.#leader.replica;
    const remotes = [{ id: memberId, peerUrls: ['http://127.0.0.1:2380'] }];
    await this.lone.open({
      settings: this.settings,
      start: { kind: 'existing', clusterId, memberId: this.#id, remotes },
      peers: this.wire,
    });
  }

  /** Delivers a snapshot, as the transport would. */
  receive({ message, body }: Sent): Promise<void> {
    const events = must(this.wire.events, 'the replica was started');
    return this.lone.whileRunning(events.snapshot(message, piecesOf(body)));
  }

  /** Advances three ticks, so that the replica processes what it has received. */
  async settle(): Promise<void> {
    for (let i = 0; i < 3; i++) await this.lone.clock.advance(TICK_MS);
  }
}
