import { describe, expect, it } from 'vitest';
import {
  FOLLOWER,
  Follower,
  piecesOf,
  startLeader,
  stateOf,
} from '../../../test/support/follower.ts';
import { Gate, settle } from '../../../test/support/gate.ts';
import { HandClock } from '../../../test/support/hand-clock.ts';
import { decodeTotals, TOTALS_ROW } from '../../base/buckets.ts';
import { limits } from '../../base/limits.ts';
import { PackedRows } from '../../base/packed-rows.ts';
import type { SnapshotImage } from '../../base/ports.ts';
import type { MemberId, RowKey } from '../../base/types.ts';
import { readInOrder } from '../../bbolt/in-order.ts';
import type { Peers, SnapMessage } from '../../raft/peers.ts';
import { MemoryEngine } from '../../storage/memory-engine.ts';
import { receivedIndex } from '../apply/position.ts';
import { hashDatabase, hashIn } from '../apply/state-hash.ts';
import { loadPeerSnapshot, removeReceived, Snapshots } from './snapshot.ts';
import { openImage, openPeerSnapshot, replaceRows, rowsIn } from './snapshot-file.ts';

async function sender(config = { snapshotCatchupEntries: 50, snapshotCount: 10_000 }) {
  const leader = await startLeader();
  const { message } = await stateOf(leader);
  const clock = new HandClock();
  const stop = new AbortController();
  const world = { isTaken: true, flush: async () => {}, sent: [] as SnapMessage[] };
  const sendSnapshot: Peers['sendSnapshot'] = async (sent, image) => {
    world.sent.push(sent);
    await image.close();
    return world.isTaken;
  };
  const snapshots = new Snapshots(
    { engine: leader.engine, clock, config, yieldToLoop: async () => {} } as never,
    { sendSnapshot },
    { flush: () => world.flush(), state: { appliedIndex: 1000 } } as never,
    stop.signal,
  );
  const send = (fields: Partial<SnapMessage> = {}) => snapshots.send({ ...message, ...fields });
  /** Returns the limits to which a log of `kept` applied entries is trimmed, if it is. */
  const trimmed = (kept: number, logBytes = 0, isSingleMember = false) => {
    let given: number[] | null = null;
    const trimLog = (...args: number[]) => (given = args);
    snapshots.trimLog({ firstIndex: 1000 - kept, logBytes, isSingleMember, trimLog } as never);
    return given;
  };
  return { leader, message, clock, stop, world, snapshots, send, trimmed };
}

describe('the Raft log', () => {
  const USUAL = [50, limits.raftLogBytesMax];
  const AWAITED = [Number.POSITIVE_INFINITY, limits.raftLogBytesAwaitedMax];

  it.each([
    [10_000, 150],
    [0, 150],
    [5, 55],
  ])('with --snapshot-count=%d is trimmed at %d entries', async (snapshotCount, kept) => {
    const { trimmed } = await sender({ snapshotCatchupEntries: 50, snapshotCount });
    expect([trimmed(kept - 1), trimmed(kept)]).toEqual([null, USUAL]);
  });

  it('is trimmed once it exceeds its byte limit', async () => {
    const { trimmed } = await sender();
    const alone = limits.raftLogBytesAloneMax;
    expect([trimmed(1, alone, true), trimmed(1, alone + 1, true), trimmed(1, alone + 1)]).toEqual([
      null,
      [50, alone],
      null,
    ]);
  });

  it('is kept while a snapshot is sent, and for 30 s after the peer has accepted it', async () => {
    const { clock, world, send, trimmed } = await sender();
    world.isTaken = false;
    const failing = send();
    expect(trimmed(500)).toEqual(AWAITED);
    await failing;
    expect(trimmed(500)).toEqual(USUAL);
    world.isTaken = true;
    await send();
    clock.stall(29_999);
    expect(trimmed(500)).toEqual(AWAITED);
    clock.stall(1);
    expect(trimmed(500)).toEqual(USUAL);
  });
});

describe('the snapshot sender', () => {
  it('allows one transfer per peer and a limited total, and close() waits for all of them', async () => {
    const { world, snapshots, send } = await sender();
    const gate = new Gate();
    world.flush = gate.pass;
    const sending = Array.from({ length: limits.snapshotsInflightMax }, (_, i) =>
      send({ to: BigInt(i) as MemberId }),
    );
    expect([send({ to: 1n as MemberId }), await send()]).toEqual([null, false]);
    const closed = snapshots.close().then(() => world.sent.length);
    await gate.open();
    expect(await closed).toBe(sending.length);
  });

  it.each([
    [60_000, 6],
    [60_001, 7],
  ])(
    'resets its backoff once over a minute has passed since five failures (pause: %d ms, total attempts: %d)',
    async (ms, attempts) => {
      const { clock, world, send } = await sender();
      world.isTaken = false;
      clock.stall(100_000);
      for (let i = 0; i < 7; i++) {
        if (i === 5) clock.stall(ms);
        expect(await send()).toBe(false);
        await settle();
      }
      expect(world.sent).toHaveLength(attempts);
    },
  );

  it('includes the backend hash only in a snapshot that a peer requested', async () => {
    const { leader, world, send } = await sender();
    expect([await send(), await send({ term: 1 })]).toEqual([true, true]);
    const hash = await hashDatabase(leader.engine, async () => {});
    expect(world.sent.map(({ snapshot }) => hashIn(snapshot.data))).toEqual([null, hash]);
  });

  it("fails a transfer if the backend has a lower index or a later term than Raft's snapshot message", async () => {
    const { message, send } = await sender();
    const { metadata, data } = message.snapshot;
    expect(
      await send({ snapshot: { metadata: { ...metadata, index: metadata.index + 1 }, data } }),
    ).toBe(false);
    expect([await send({ term: 0 }), await send({ term: metadata.term + 1 })]).toEqual([
      false,
      true,
    ]);
  });

  it('returns false on backend corruption and at shutdown, and rethrows other errors', async () => {
    const { stop, world, snapshots, send } = await sender();
    world.flush = () => Promise.reject({ kind: 'corrupt' });
    expect(await send()).toBe(false);
    world.flush = () => Promise.reject('full');
    await expect(send()).rejects.toBe('full');
    world.flush = async () => stop.abort();
    expect(await send()).toBe(false);
    await snapshots.close();
    expect(world.sent).toEqual([]);
  });
});

describe('the snapshot receiver', () => {
  async function receiver() {
    const leader = await startLeader();
    const { message, body } = await stateOf(leader);
    const { options, lone, wire } = await Follower.start(leader, FOLLOWER);
    const snapshots = new Snapshots(
      options,
      wire,
      { state: lone.state } as never,
      new AbortController().signal,
    );
    const receive = (isAccepted: boolean) =>
      snapshots.receive(message, piecesOf(body), () => isAccepted);
    return { options, snapshots, receive, metadata: message.snapshot.metadata };
  }

  it('accepts another snapshot only after Raft has refused or installed the previous one', async () => {
    const { snapshots, receive, metadata } = await receiver();
    const refusesAnother = () =>
      expect(receive(true)).rejects.toThrow('another snapshot is being received');
    const first = receive(false);
    await refusesAnother();
    await first;
    await receive(true);
    await refusesAnother();
    const { replacement } = snapshots.take(metadata);
    await refusesAnother();
    await replacement.discard();
    snapshots.installed();
    await receive(true);
  });

  it('discards at shutdown a snapshot that was not installed', async () => {
    const { options, snapshots, receive } = await receiver();
    const received = receive(true);
    await snapshots.close();
    await received;
    await expect(options.engine.beginReplacement()).resolves.toBeDefined();
  });

  it('deletes received snapshot files on cleanup, and keeps files with similar names', async () => {
    const { options } = await receiver();
    const name = '00000000000000ab.snap.db';
    const others = [`${name}.old`, 'b.snap.db', `x${name}`];
    for (const file of [name, ...others])
      await options.disk.open(`data/member/snap/${file}`, 'create');
    await removeReceived(options);
    expect(await options.disk.list('data/member/snap')).toEqual(others);
  });
});

describe('a snapshot file', () => {
  async function bytesOf(image: SnapshotImage) {
    const chunks: Uint8Array[] = [];
    for await (const chunk of image.read()) chunks.push(chunk);
    return chunks;
  }

  it('has the same size whether its row totals were stored or have to be counted', async () => {
    const leader = await startLeader();
    await leader.whileRunning(
      Promise.all(Array.from({ length: 300 }, (_, i) => leader.put(`key ${i}`, 'v'.repeat(1000)))),
    );
    await stateOf(leader);
    const { engine } = leader;
    const { image } = await openPeerSnapshot(engine, async () => {});
    expect((await bytesOf(image)).map(({ length }) => length)).toEqual([
      256 * 1024,
      image.bytes - 256 * 1024,
    ]);
    const totals = decodeTotals(engine.get(TOTALS_ROW));
    const items = readInOrder(piecesOf(Buffer.concat(await bytesOf(image))));
    const loaded = await replaceRows(new MemoryEngine(), { items, yieldToLoop: async () => {} });
    expect(decodeTotals(loaded.get(TOTALS_ROW))).toEqual({ ...totals, peakBytes: totals?.bytes });
    await engine.write([{ key: TOTALS_ROW, value: null }]);
    let closes = 0;
    const snapshot = () => Object.assign(engine.snapshot(), { close: async () => void closes++ });
    const counted = await openImage({ snapshot }, async () => {});
    expect(counted.bytes).toBe(image.bytes);
    expect((await bytesOf(counted))[0]).toHaveLength(32 * 1024);
    await Promise.all([counted.close(), counted.close()]);
    expect(closes).toBe(1);
  });

  it('is loaded without its unknown buckets, and is rejected if a required bucket is missing', async () => {
    const range = { from: '' as RowKey, to: 'z' as RowKey };
    const items = PackedRows.of(
      range,
      ['a', 'b'].map((key) => ({ key: key as RowKey, value: Buffer.alloc(3) })),
    ).part(1, 2);
    const seen = { recorded: [] as string[], yielded: [] as string[], bytes: [] as number[] };
    const load = async (...names: string[]) => {
      const buckets = async function* () {
        for (const name of names) yield { name, items };
      };
      const rows = rowsIn({
        items: buckets() as never,
        records: (batch) => seen.recorded.push(batch.keyAt(0)),
        yieldToLoop: async (bytes) => void seen.bytes.push(bytes),
      });
      for await (const { prefix } of rows) seen.yielded.push(prefix);
    };
    await load('key', 'lease', 'members', 'meta', 'test');
    // An unknown bucket yields to the event loop too.
    expect(seen).toEqual({
      recorded: ['kb'],
      yielded: ['k', 'l', 'm', 'o'],
      bytes: [4, 4, 4, 4, 4],
    });
    await expect(load('key', 'lease', 'meta')).rejects.toThrow('it has no bucket members');
  });

  it('that etcd-node did not write is received into a temporary file, which is synced as it grows', async () => {
    const leader = await startLeader();
    const { message, body } = await stateOf(leader);
    const { options, lone } = await Follower.start(leader);
    const operations: string[] = [];
    lone.disk.setFault((operation, path) => {
      if (path.endsWith('.snap.db') && /write|sync/.test(operation)) operations.push(operation);
    });
    const load = (pieces: AsyncIterable<Uint8Array>) =>
      loadPeerSnapshot(options, lone.state, message, pieces, new AbortController().signal);
    await (await load(piecesOf(body))).replacement.discard();
    expect(operations).toEqual([]);
    const half = limits.snapshotUnsyncedBytesMax / 2;
    await expect(load(piecesOf(Buffer.alloc(3 * half), half))).rejects.toThrow('cannot be used');
    expect(operations).toEqual(['write', 'write', 'sync', 'write', 'sync']);
  });

  it('is marked as received once loaded, and stays usable if its transfer is then aborted', async () => {
    const leader = await startLeader();
    await leader.whileRunning(leader.put('k'));
    const { message, body } = await stateOf(leader);
    const { options, lone } = await Follower.start(leader);
    const transfer = new AbortController();
    const { state, replacement } = await loadPeerSnapshot(
      options,
      lone.state,
      message,
      piecesOf(body),
      transfer.signal,
    );
    transfer.abort();
    expect(receivedIndex((key) => replacement.get(key))).toBe(message.snapshot.metadata.index);
    expect(await state.store.hashKv(0, new AbortController().signal)).toEqual(
      await leader.whileRunning(leader.replica.hashKv(0)),
    );
  });
});
