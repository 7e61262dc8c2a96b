import { describe, expect, it, vi } from 'vitest';
import { LoneReplica } from '../../test/support/lone-replica.ts';
import { putRequest } from '../../test/support/put-request.ts';
import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { EMPTY_BYTES, type Key, keyFromText, type LeaseId, type MemberId } from '../base/types.ts';
import { AlarmAction, AlarmType } from '../codec/gen/etcdserverpb.ts';
import { encodeConfChange } from '../codec/raftpb.ts';
import type { Message } from '../raft/messages.ts';
import type { PeerEvents, Peers } from '../raft/peers.ts';
import { memberJson } from './apply/members.ts';
import { storedPosition } from './apply/position.ts';
import { BootstrapError } from './bootstrap/bootstrap.ts';

const LEASE = 0x77n as LeaseId;
const OTHER = 2n as MemberId;

/** Tracks a promise's state: 'pending', 'done' or its error. */
function outcomeOf(promise: Promise<unknown>): { value: unknown } {
  const outcome = { value: 'pending' as unknown };
  promise.then(
    () => {
      outcome.value = 'done';
    },
    (error: unknown) => {
      outcome.value = error;
    },
  );
  return outcome;
}

class SilentPeers implements Peers {
  readonly sent: Message[] = [];
  deliver: (message: Message) => void = () => {};
  send(messages: readonly Message[]): void {
    this.sent.push(...messages);
  }
  unreachable: PeerEvents['unreachable'] = () => {};
  start({ message, unreachable }: PeerEvents): void {
    this.unreachable = unreachable;
    this.deliver = message;
  }
  activeSinceMs(): number {
    return 0;
  }
  linkTo(): 'open' {
    return 'open';
  }
  checksProposalTerms(): boolean {
    return false;
  }
  setMembers(): void {}
  sendSnapshot(): Promise<boolean> {
    return Promise.resolve(false);
  }
  close(): Promise<void> {
    return Promise.resolve();
  }
}

/** A leader whose second voter never responds. */
async function withDeafPeer(): Promise<{ lone: LoneReplica; peers: SilentPeers }> {
  const peers = new SilentPeers();
  const lone = await LoneReplica.start({ peers });
  const context = memberJson({
    id: OTHER,
    name: '',
    peerUrls: ['http://127.0.0.1:12380'],
    clientUrls: [],
    isLearner: false,
  });
  const change = {
    id: 1n,
    type: 'add-node',
    nodeId: OTHER,
    context: Buffer.from(context),
  } as const;
  expect(lone.started.raft.proposeMembership('conf-change', encodeConfChange(change))).toBe(true);
  await lone.whileRunning(lone.put('first'));
  await lone.clock.settle();
  expect(lone.replica.confState.voters).toContain(OTHER);
  return { lone, peers };
}

describe('proposals', () => {
  it('schedule only one run of the replica loop, however many ticks pass before that run', async () => {
    const lone = await LoneReplica.start();
    const deferred: (() => void)[] = [];
    const defer = vi.spyOn(lone.clock, 'defer').mockImplementation((fn) => void deferred.push(fn));
    const puts: Promise<unknown>[] = [];
    for (let i = 0; i < 5; i++) {
      puts.push(lone.put('k'));
      await lone.clock.advance(100);
    }
    defer.mockRestore();
    expect(deferred).toHaveLength(1);
    deferred[0]?.();
    await lone.whileRunning(Promise.all(puts));
    await lone.close();
  });

  it('that arrive together are batched into one WAL write and fsync', async () => {
    const lone = await LoneReplica.start();
    const before = lone.syncs;
    const puts = Array.from({ length: 50 }, (_, i) => lone.put(`k${i}`));
    expect(lone.replica.pendingProposals).toBe(50);
    await lone.clock.settle();
    const revisions = (await Promise.all(puts)).map(({ revision }) => revision);
    expect(revisions).toEqual(Array.from({ length: 50 }, (_, i) => i + 2));
    expect(lone.syncs - before).toBe(1);
    expect(lone.replica.pendingProposals).toBe(0);
  });

  it('are acknowledged only after the fsync', async () => {
    const lone = await LoneReplica.start();
    let release = (): void => {};
    const file = lone.started.wal;
    const append = file.append.bind(file);
    file.append = (batch) => {
      append(batch);
      return new Promise((resolve) => {
        release = resolve;
      });
    };
    const put = outcomeOf(lone.put('a'));
    await lone.clock.settle();
    expect(put.value).toBe('pending');
    expect(lone.value('a')).toBeNull();
    release();
    await lone.clock.settle();
    expect(put.value).toBe('done');
  });

  it('are rejected if they exceed --max-request-bytes', async () => {
    const lone = await LoneReplica.start({ settings: { maxRequestBytes: 1000 } });
    await expect(lone.put('a', 'x'.repeat(1000))).rejects.toBe(errors.requestTooLarge);
    await expect(lone.whileRunning(lone.put('a', 'x'.repeat(900)))).resolves.toBeTruthy();
  });

  it('wait while too many bytes are unflushed, and go on after the flush', async () => {
    const lone = await LoneReplica.start();
    await lone.whileRunning(lone.put('first'));
    let stagedBytes = limits.stagedBytesMax + 1;
    Object.defineProperty(lone.rows, 'stagedBytes', { get: () => stagedBytes });
    const { commit } = lone.replica;
    const put = lone.put('a');
    await lone.whileRunning(lone.replica.readBarrier());
    await lone.whileRunning(lone.replica.flush());
    expect(lone.replica.commit).toBe(commit);
    stagedBytes = 0;
    await lone.whileRunning(Promise.all([lone.replica.flush(), put]));
    expect(lone.replica.commit).toBe(commit + 1);
  });

  it('are rejected with the error that applying them produces', async () => {
    const lone = await LoneReplica.start();
    const put = lone.replica.propose('put', putRequest('a', 'v', LEASE));
    await expect(lone.whileRunning(put)).rejects.toBe(errors.leaseNotFound);
  });
});

describe('without a quorum', () => {
  it('an accepted proposal times out, and a queued one exceeds its deadline', async () => {
    const { lone } = await withDeafPeer();
    const accepted = outcomeOf(lone.put('a'));
    await lone.clock.advance(3000);
    expect(lone.replica.lead).toBeNull();
    const untaken = outcomeOf(lone.put('b'));
    await lone.clock.advance(4100);
    expect(accepted.value).toBe(errors.timeout);
    expect(untaken.value).toBe('pending');
    await lone.clock.advance(2900);
    expect(untaken.value).toBe(errors.deadlineExceeded);
    expect(lone.replica.pendingProposals).toBe(0);
  });

  it('a read is retried with the next leader, or times out', async () => {
    const { lone, peers } = await withDeafPeer();
    const early = outcomeOf(lone.replica.readBarrier());
    await lone.clock.advance(3000);
    expect(lone.replica.lead).toBeNull();
    const late = outcomeOf(lone.replica.readBarrier());
    await lone.clock.advance(3900);
    expect(early.value).toBe('pending');
    await lone.clock.advance(200);
    expect(early.value).toBe(errors.timeout);
    expect(late.value).toBe('pending');
    peers.deliver({
      type: 'heartbeat',
      from: OTHER,
      to: lone.replica.memberId,
      term: lone.replica.term + 5,
      commit: 0,
      context: EMPTY_BYTES,
    });
    await lone.clock.settle();
    const context =
      peers.sent.findLast((sent) => sent.type === 'read-index')?.context ?? EMPTY_BYTES;
    const { memberId: to, term, applied: index } = lone.replica;
    peers.deliver({ type: 'read-index-resp', from: OTHER, to, term, index, context });
    await lone.clock.settle();
    expect(late.value).toBe('done');
  });

  it('a proposal made just before an election fails with timeoutDueToLeaderFail', async () => {
    const { lone, peers } = await withDeafPeer();
    await lone.clock.advance(3000);
    const before = outcomeOf(lone.put('b'));
    await lone.clock.advance(1000);
    peers.deliver({
      type: 'heartbeat',
      from: OTHER,
      to: lone.replica.memberId,
      term: lone.replica.term + 5,
      commit: 0,
      context: EMPTY_BYTES,
    });
    await lone.clock.settle();
    expect(lone.replica.lead).toBe(OTHER);
    expect(peers.sent.some(({ type }) => type === 'prop')).toBe(true);
    const after = outcomeOf(lone.put('c'));
    for (let i = 0; i < 70; i++) {
      await lone.clock.advance(100);
      peers.deliver({
        type: 'heartbeat',
        from: OTHER,
        to: lone.replica.memberId,
        term: lone.replica.term,
        commit: 0,
        context: EMPTY_BYTES,
      });
    }
    await lone.clock.advance(100);
    expect(before.value).toBe(errors.timeoutDueToLeaderFail);
    expect(after.value).toBe(errors.timeout);
  });

  it('a member does not forward proposals to an unreachable leader until that leader sends a heartbeat', async () => {
    const { lone, peers } = await withDeafPeer();
    const envelope = { from: OTHER, to: lone.replica.memberId, term: lone.replica.term + 1 };
    const forwardedAfterHeartbeat = async (): Promise<number> => {
      peers.deliver({ type: 'heartbeat', ...envelope, commit: 0, context: EMPTY_BYTES });
      await lone.clock.settle();
      return peers.sent.filter(({ type }) => type === 'prop').length;
    };
    await forwardedAfterHeartbeat();
    peers.unreachable(OTHER);
    outcomeOf(lone.put('a'));
    expect(await forwardedAfterHeartbeat()).toBe(0);
    await lone.clock.advance(100);
    expect(await forwardedAfterHeartbeat()).toBe(1);
    peers.unreachable(OTHER);
    const withheld = outcomeOf(lone.put('b'));
    await lone.clock.advance(7100);
    expect(withheld.value).toBe(errors.timeout);
  });

  it('a member drops messages beyond the queue limit', async () => {
    const { lone, peers } = await withDeafPeer();
    const heartbeat: Message = {
      type: 'heartbeat',
      from: OTHER,
      to: lone.replica.memberId,
      term: lone.replica.term + 5,
      commit: 0,
      context: EMPTY_BYTES,
    };
    for (let i = 0; i < limits.messagesQueuedMax + 5; i++) peers.deliver(heartbeat);
    await lone.clock.settle();
    const answers = peers.sent.filter(({ type }) => type === 'heartbeat-resp');
    expect(answers).toHaveLength(limits.messagesQueuedMax);
  });

  it('a member rejects proposals beyond the queue limit', async () => {
    const { lone } = await withDeafPeer();
    await lone.clock.advance(3000);
    const waiting = Array.from({ length: limits.proposalsQueuedMax + 1 }, () => lone.put('a'));
    for (const put of waiting) outcomeOf(put);
    await expect(lone.put('a')).rejects.toBe(errors.tooManyRequests);
  });

  it('whenApplied times out after one second', async () => {
    const { lone } = await withDeafPeer();
    const wait = outcomeOf(lone.replica.whenApplied(lone.replica.applied + 1));
    await lone.clock.advance(900);
    expect(wait.value).toBe('pending');
    await lone.clock.advance(200);
    expect(wait.value).toBe(errors.timeoutWaitAppliedIndex);
  });
});

describe('a read barrier', () => {
  it('lets a read see every write that was acknowledged', async () => {
    const lone = await LoneReplica.start();
    await lone.whileRunning(lone.put('a', 'one'));
    await lone.whileRunning(lone.replica.readBarrier());
    expect(lone.value('a')).toContain('one');
  });

  it('resolves alongside a concurrent write', async () => {
    const lone = await LoneReplica.start();
    const order: string[] = [];
    const put = lone.put('a').then(() => order.push('put'));
    const read = lone.replica.readBarrier().then(() => order.push('read'));
    await lone.clock.settle();
    await Promise.all([put, read]);
    expect(order).toHaveLength(2);
  });
});

describe('shutdown', () => {
  it('rejects pending requests and flushes the applied state', async () => {
    const lone = await LoneReplica.start();
    await lone.whileRunning(lone.put('a'));
    const put = outcomeOf(lone.put('b'));
    const read = outcomeOf(lone.replica.readBarrier());
    const wait = outcomeOf(lone.replica.whenApplied(1000));
    const { applied } = lone.replica;
    await lone.whileRunning(lone.replica.close());
    expect([put.value, read.value, wait.value]).toEqual(Array(3).fill(errors.stopped));
    await expect(lone.put('c')).rejects.toBe(errors.stopped);
    await expect(lone.replica.readBarrier()).rejects.toBe(errors.stopped);
    await expect(lone.replica.whenApplied(1000)).rejects.toBe(errors.stopped);
    expect(storedPosition((key) => lone.engine.get(key)).index).toBe(applied);
    expect(lone.clock.timerCount).toBe(0);
    expect(lone.fatal).toEqual([]);
  });

  it('waits for a compaction and for reads of history', async () => {
    const lone = await LoneReplica.start();
    for (let i = 0; i < 100; i++) void lone.put('a', `${i}`);
    await lone.clock.settle();
    const compacting = lone.replica.propose('compaction', { revision: 90, physical: false });
    await lone.clock.settle();
    await compacting;
    const { store, hub } = lone.state;
    expect(store.compactionPending).toBe(true);
    hub.watch(keyFromText('a'), '' as Key, 91, {
      deliver: () => true,
      compacted() {},
      failed() {},
    });
    await lone.whileRunning(lone.replica.close());
    await lone.engine.close();
    await lone.clock.settle();
    expect(lone.fatal).toEqual([]);
  });

  it('waits for a running HashKV and rejects new ones', async () => {
    const lone = await LoneReplica.start();
    await lone.whileRunning(lone.put('a'));
    const { engine, replica } = lone;
    const snapshot = engine.snapshot.bind(engine);
    let read = (): void => {};
    const isRead = new Promise<void>((resolve) => {
      read = resolve;
    });
    engine.snapshot = () => {
      const view = snapshot();
      const walk = async function* (range: Parameters<typeof view.walk>[0]) {
        await isRead;
        yield* view.walk(range);
      };
      return { ...view, walk };
    };
    const hashing = outcomeOf(replica.hashKv(0));
    await lone.clock.settle();
    const closing = outcomeOf(replica.close());
    await lone.clock.settle();
    expect(closing.value).toBe('pending');
    read();
    await lone.whileRunning(replica.close());
    expect(hashing.value).toBe(errors.stopped);
    await expect(replica.hashKv(0)).rejects.toBe(errors.stopped);
  });

  it('is idempotent', async () => {
    const lone = await LoneReplica.start();
    const [one, two] = [lone.replica.close(), lone.replica.close()];
    expect(one).toBe(two);
    await lone.whileRunning(one);
  });
});

describe('fatal errors', () => {
  it('a failed fsync stops the member, and nothing more is acknowledged', async () => {
    const lone = await LoneReplica.start();
    await lone.whileRunning(lone.put('a'));
    const broken = new Error('EIO');
    lone.disk.setFault((operation) => {
      if (operation === 'sync') throw broken;
    });
    const put = outcomeOf(lone.put('b'));
    await lone.clock.settle();
    expect(lone.fatal).toEqual([broken]);
    expect(put.value).toBe(errors.stopped);
    await expect(lone.replica.readBarrier()).rejects.toBe(errors.stopped);
    expect(lone.value('b')).toBeNull();
    await expect(lone.put('c')).rejects.toBe(errors.stopped);
    await lone.clock.advance(10_000);
    expect(lone.fatal).toEqual([broken]);
    await lone.close();
  });

  it('a failed backend write stops the member', async () => {
    const lone = new LoneReplica();
    const broken = new Error('EIO');
    let isBroken = false;
    lone.engine = lone.engine.restart({
      commit: async (land) => {
        if (isBroken) throw broken;
        land();
      },
    });
    await lone.open();
    isBroken = true;
    await lone.whileRunning(lone.put('a'));
    await lone.clock.advance(1000);
    expect(lone.fatal).toEqual([broken]);
    await lone.close();
  });

  it('an exception during apply stops the member', async () => {
    const lone = await LoneReplica.start();
    const bug = new Error('bug');
    lone.state.apply = () => {
      throw bug;
    };
    const put = outcomeOf(lone.put('a'));
    await lone.clock.settle();
    expect(lone.fatal).toEqual([bug]);
    expect(put.value).toBe(errors.stopped);
  });
});

describe('leases', () => {
  it('expire on time and delete their keys in one revision', async () => {
    const lone = await LoneReplica.start();
    void lone.replica.propose('leaseGrant', { id: LEASE, ttl: 3 });
    for (const key of ['b', 'a', 'c']) void lone.put(key, 'v', LEASE);
    await lone.clock.settle();
    const { store, lessor } = lone.state;
    const { revision } = store;
    await lone.clock.advance(2900);
    expect(lessor.has(LEASE)).toBe(true);
    await lone.clock.advance(800);
    expect(lessor.has(LEASE)).toBe(false);
    expect(store.revision).toBe(revision + 1);
    expect([lone.value('a'), lone.value('b'), lone.value('c')]).toEqual([null, null, null]);
    const history = await store.eventsBetween(revision + 1, revision + 1);
    expect(history).toMatchObject({ events: [{ key: 'a' }, { key: 'b' }, { key: 'c' }] });
    expect(lone.leasesExpired).toBe(1);
  });

  it('expire on time despite event loop stalls', async () => {
    const lone = await LoneReplica.start();
    await lone.whileRunning(lone.replica.propose('leaseGrant', { id: LEASE, ttl: 10 }));
    const { lessor } = lone.state;
    for (let s = 0; s < 9; s += 3) {
      lone.clock.stall(3000);
      await lone.clock.advance(0);
      expect(lessor.has(LEASE)).toBe(true);
    }
    lone.clock.stall(1500);
    await lone.clock.advance(0);
    expect(lessor.has(LEASE)).toBe(false);
  });

  it('expire in bulk with few revocations in flight while commits are fast', async () => {
    const lone = await LoneReplica.start();
    const ids = Array.from({ length: 1000 }, (_, i) => BigInt(i + 1) as LeaseId);
    await lone.whileRunning(
      Promise.all(ids.map((id) => lone.replica.propose('leaseGrant', { id, ttl: 3 }))),
    );
    const { replica } = lone;
    let most = 0;
    const { propose } = replica;
    replica.propose = ((...args: Parameters<typeof propose>) => {
      most = Math.max(most, replica.pendingProposals + 1);
      return propose.apply(replica, args);
    }) as typeof propose;
    await lone.clock.advance(3400);
    expect(replica.view().lessor.size).toBe(0);
    expect(most).toBe(16);
  });

  it('get their full TTL again after a restart', async () => {
    const lone = await LoneReplica.start();
    void lone.replica.propose('leaseGrant', { id: LEASE, ttl: 3 });
    void lone.put('a', 'v', LEASE);
    await lone.clock.advance(2000);
    await lone.restart();
    await lone.clock.advance(2900);
    expect(lone.value('a')).not.toBeNull();
    await lone.clock.advance(2000);
    expect(lone.value('a')).toBeNull();
  });

  it('reject a renewal that is waiting for a revocation at shutdown', async () => {
    const lone = await LoneReplica.start();
    void lone.replica.propose('leaseGrant', { id: LEASE, ttl: 3 });
    await lone.clock.settle();
    const { lessor } = lone.state;
    const renewal = outcomeOf(lessor.renewed(LEASE, lone.clock.monotonic() + 10_000));
    await lone.whileRunning(lone.replica.close());
    await lone.clock.settle();
    expect(renewal.value).toBe(errors.notPrimaryLessor);
  });
});

describe('the quota', () => {
  it('applies the request that exceeds it, returns noSpace and raises the alarm', async () => {
    const lone = await LoneReplica.start();
    const { space } = lone.storage;
    const fits = space.fits.bind(space);
    space.fits = (cost) => cost < 300;
    const { alarms, store } = lone.state;
    const crossing = lone.whileRunning(lone.put('a', 'x'.repeat(100)));
    await expect(crossing).rejects.toBe(errors.noSpace);
    expect(lone.value('a')).not.toBeNull();
    const alarm = { memberId: lone.replica.memberId, alarm: AlarmType.NOSPACE };
    expect(alarms.list()).toEqual([alarm]);
    const { revision } = store;
    space.fits = fits;
    await expect(lone.whileRunning(lone.put('b'))).rejects.toBe(errors.noSpace);
    expect(store.revision).toBe(revision);
    await lone.whileRunning(
      lone.replica.propose('alarm', { action: AlarmAction.DEACTIVATE, ...alarm }),
    );
    await expect(lone.whileRunning(lone.put('b'))).resolves.toBeTruthy();
  });
});

describe('snapshots', () => {
  it('are recorded in the WAL every --snapshot-count entries, for recovery', async () => {
    const options = { settings: { snapshotCount: 20, snapshotCatchupEntries: 5 } };
    const lone = await LoneReplica.start(options);
    for (let i = 0; i < 100; i++) {
      void lone.put('a', `${i}`);
      await lone.clock.advance(20);
    }
    await lone.clock.advance(500);
    expect(lone.snapshots.length).toBeGreaterThan(2);
    const marked = lone.snapshots.at(-1) ?? 0;
    expect(marked).toBeGreaterThan(60);
    await lone.restart(options);
    expect(lone.started.snapshotIndex).toBeGreaterThanOrEqual(marked);
    expect(lone.started.restarted).toBe(true);
    expect(lone.value('a')).toContain('99');
  });
});

describe('bootstrap', () => {
  it('refuses a name that is not in the initial cluster', async () => {
    const initialCluster = [{ name: 'one', peerUrls: ['http://127.0.0.1:2380'] }];
    const bootstrapping = {
      kind: 'new',
      name: 'two',
      clusterToken: 'token',
      initialCluster,
    } as const;
    const start = LoneReplica.start({ start: bootstrapping });
    await expect(start).rejects.toThrow(BootstrapError);
    await expect(start).rejects.toThrow('couldn\'t find local name "two"');
  });

  it('rebuilds a deleted backend from a complete WAL', async () => {
    const lone = await LoneReplica.start();
    await lone.whileRunning(lone.put('a', 'kept'));
    await lone.close();
    lone.engine = new LoneReplica().engine;
    await lone.open();
    expect(lone.value('a')).toContain('kept');
    expect(lone.state.members.list()).toHaveLength(1);
  });

  it('rejects a deleted backend if the WAL has a later snapshot record', async () => {
    const lone = await LoneReplica.start({ settings: { snapshotCount: 2 } });
    for (let i = 0; i < 10; i++) {
      void lone.put('a');
      await lone.clock.advance(200);
    }
    await lone.close();
    lone.engine = new LoneReplica().engine;
    await expect(lone.open()).rejects.toThrow(/^database is at index 0, before the snapshot at/);
  });

  it('rejects a WAL that ends before the applied index', async () => {
    const lone = await LoneReplica.start();
    await lone.whileRunning(lone.put('a'));
    await lone.close();
    const other = await LoneReplica.start();
    await other.close();
    other.engine = lone.engine.restart();
    await expect(other.open()).rejects.toThrow(/database is at index \d+, beyond the last entry/);
  });

  it('releases its resources after a failed start', async () => {
    const lone = await LoneReplica.start();
    await lone.close();
    const { engine } = lone;
    lone.engine = engine.restart();
    Object.defineProperty(lone.engine, 'scan', { value: () => Promise.reject(new Error('EIO')) });
    await expect(lone.open()).rejects.toThrow('EIO');
    lone.engine = engine.restart();
    await lone.open();
    await expect(lone.whileRunning(lone.put('a'))).resolves.toBeTruthy();
  });

  it('starts over after a power failure before the initial entries were durable', async () => {
    const lone = new LoneReplica();
    lone.disk.setFault((operation, path) => {
      if (operation === 'sync' && path === 'data') throw new Error('power');
    });
    await expect(lone.open()).rejects.toThrow('power');
    lone.crash(() => false);
    await lone.open();
    await expect(lone.whileRunning(lone.put('a'))).resolves.toMatchObject({ revision: 2 });
    expect(lone.state.members.list()).toHaveLength(1);
  });
});
