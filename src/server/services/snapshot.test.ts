import { createHash } from 'node:crypto';
import { expect, it } from 'vitest';
import { sourceOf } from '../../../test/support/bytes-source.ts';
import { newResponseMemory } from '../../../test/support/response-memory.ts';
import { FakeCaller } from '../../../test/support/services.ts';
import { allBuckets } from '../../base/buckets.ts';
import { errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { EngineSnapshot, RowWrite } from '../../base/ports.ts';
import type { RowKey } from '../../base/types.ts';
import { BboltReader } from '../../bbolt/reader.ts';
import type { SnapshotResponse } from '../../codec/gen/etcdserverpb.ts';
import { MemoryEngine } from '../../storage/memory-engine.ts';
import type { Output } from '../calls/rpc.ts';
import type { ServiceContext } from './context.ts';
import { createSnapshot } from './maintenance.ts';

const MIB = 1024 * 1024;
const row = (key: string, value: string | Uint8Array): RowWrite => ({
  key: key as RowKey,
  value: Buffer.from(value),
});

/** An engine that counts the views that are open. */
class CountedEngine extends MemoryEngine {
  views = 0;

  override snapshot(): EngineSnapshot {
    const view = super.snapshot();
    this.views++;
    return {
      scan: (range) => view.scan({ ...range, limit: Math.min(range.limit, 5) }),
      async *walk(range) {
        for await (const rows of view.walk(range)) {
          for (let i = 0; i < rows.length; i += 5) {
            yield rows.part(i, Math.min(i + 5, rows.length));
          }
        }
      },
      close: async () => {
        this.views--;
        await view.close();
      },
    };
  }
}

class TestOutput implements Output<SnapshotResponse> {
  readonly messages: SnapshotResponse[] = [];
  bufferedBytes = 0;
  onSend: (message: SnapshotResponse) => void = () => undefined;
  onWait: () => void = () => undefined;
  readonly ended: Promise<unknown>;
  waiting: (() => void)[] = [];
  #end: (error: unknown) => void = () => undefined;

  constructor() {
    this.ended = new Promise((resolve) => {
      this.#end = resolve;
    });
  }

  send(message: SnapshotResponse): void {
    this.messages.push(message);
    this.onSend(message);
  }

  onDrain(fn: () => void): void {
    this.waiting.push(fn);
    this.onWait();
  }

  end(error: unknown): void {
    this.#end(error);
  }

  drain(): void {
    this.bufferedBytes = 0;
    const { waiting } = this;
    this.waiting = [];
    for (const fn of waiting) fn();
  }
}

async function setUp(rows: readonly RowWrite[] = []) {
  const engine = new CountedEngine();
  await engine.write(rows);
  const stopping = new AbortController();
  const turns = { others: 0 };
  const basis = {
    responses: newResponseMemory(),
    observation: { maintenance: { snapshotSent() {} } },
    // No timers: there is nothing that it may wait for.
    clock: { monotonic: () => 0 },
    replica: {
      flush: () => Promise.resolve(),
      stopping: stopping.signal,
      view: () => ({ clusterVersion: '3.7.0' }),
    },
    yieldToLoop: () => {
      turns.others++;
      return new Promise((resolve) => setImmediate(resolve));
    },
  };
  const start = createSnapshot(basis as unknown as ServiceContext, engine);
  const take = (output = new TestOutput(), caller = new FakeCaller()): TestOutput => {
    start({}, caller, output).then(
      () => output.end(null),
      (error: unknown) => output.end(error),
    );
    return output;
  };
  return { engine, stopping, take, turns };
}

async function imageOf(output: TestOutput): Promise<Buffer> {
  expect(await output.ended).toBeNull();
  return Buffer.concat(output.messages.slice(0, -1).map(({ blob }) => blob));
}

async function shown(image: Buffer): Promise<readonly string[]> {
  const reader = BboltReader.open(sourceOf(image));
  const lines: string[] = [];
  for (const bucket of reader.buckets()) {
    lines.push(bucket.name);
    for (const items of reader.items(bucket)) {
      for (const { key, value } of items) lines.push(`${bucket.name}/${key}=${value.length}`);
    }
  }
  return lines;
}

/** Values that a megabyte of output cannot hold. */
const large = Array.from({ length: 60 }, (_, i) => row(`kkey${i + 100}`, Buffer.alloc(100_000)));

it('a snapshot contains every bucket in order, and no internal records', async () => {
  const { take, engine } = await setUp([
    row('!liveBytes', '12345678'),
    row('kkey', 'value'),
    row('olast', '1'),
    row('afirst', ''),
  ]);
  const lines = await shown(await imageOf(take()));
  expect(lines.filter((line) => !line.includes('/'))).toEqual(allBuckets.map(({ name }) => name));
  const items = lines.filter((line) => line.includes('/'));
  expect(items).toEqual(['alarm/first=0', 'key/key=5', 'meta/last=1']);
  expect(engine.views).toBe(0);
});

it('a snapshot is sent in chunks of 32 KiB, followed by its digest', async () => {
  const { take } = await setUp(large);
  const output = take();
  const image = await imageOf(output);
  let remaining = image.length;
  for (const [i, message] of output.messages.slice(0, -1).entries()) {
    const isLast = i === output.messages.length - 2;
    if (!isLast) expect(message.blob.length).toBe(32 * 1024);
    remaining -= message.blob.length;
    expect(message).toMatchObject({ remainingBytes: remaining, header: null, version: '3.7.0' });
  }
  expect(remaining).toBe(0);
  const digest = createHash('sha256').update(image).digest();
  const last = output.messages.at(-1);
  expect(last).toMatchObject({ remainingBytes: 0, header: null, version: '3.7.0' });
  expect(Buffer.compare(last?.blob ?? Buffer.alloc(0), digest)).toBe(0);
});

it('a snapshot excludes writes made while it is being sent', async () => {
  const { take, engine } = await setUp(large);
  const output = new TestOutput();
  let writes = 0;
  const written: Promise<void>[] = [];
  output.onSend = () => {
    if (writes++ === 3) written.push(engine.write([row('kkey000', 'new'), row('kkey999', 'new')]));
  };
  const lines = await shown(await imageOf(take(output)));
  await Promise.all(written);
  expect(writes).toBeGreaterThan(100);
  expect(lines.filter((line) => line.startsWith('key/'))).toHaveLength(large.length);
});

it('a snapshot stream respects backpressure', async () => {
  const { take, engine } = await setUp(large);
  const output = new TestOutput();
  let most = 0;
  let waits = 0;
  output.onSend = ({ blob }) => {
    output.bufferedBytes += blob.length;
    most = Math.max(most, output.bufferedBytes);
  };
  // The network takes nothing until the sender waits for it.
  output.onWait = () => {
    waits++;
    setImmediate(() => output.drain());
  };
  await imageOf(take(output));
  expect(waits).toBeGreaterThan(1);
  expect(most).toBeGreaterThan(limits.snapshotBufferedBytesMax);
  expect(most).toBeLessThan(limits.snapshotBufferedBytesMax + MIB);
  expect(engine.views).toBe(0);
});

it('a snapshot stream yields to the event loop every few rows', async () => {
  const { take, turns } = await setUp(large);
  const output = new TestOutput();
  const sentInTurn = new Map<number, number>();
  output.onSend = ({ blob }) => {
    sentInTurn.set(turns.others, (sentInTurn.get(turns.others) ?? 0) + blob.length);
  };
  await imageOf(take(output));
  // The engine hands out five rows of 100 kB at once, and a page may wait for its end.
  expect(Math.max(...sentInTurn.values())).toBeLessThan(MIB);
});

it('a snapshot stream stops when the caller cancels, even during backpressure', async () => {
  for (const buffered of [0, 2 * limits.snapshotBufferedBytesMax]) {
    const { take, engine } = await setUp(large);
    const caller = new FakeCaller();
    const output = new TestOutput();
    output.onSend = () => {
      output.bufferedBytes = buffered;
      if (output.messages.length === 1) setImmediate(() => caller.cancel());
    };
    expect(await take(output, caller).ended).toBe(errors.contextCanceled);
    expect(engine.views).toBe(0);
    expect(output.messages.length).toBeLessThan(100);
  }
});

it('a snapshot stream fails when the member stops', async () => {
  const { take, engine, stopping } = await setUp(large);
  const output = new TestOutput();
  output.onSend = () => stopping.abort();
  expect(await take(output).ended).toBe(errors.stopped);
  expect(engine.views).toBe(0);
});

it('snapshot requests beyond the concurrency limit wait and then succeed', async () => {
  const { take, engine } = await setUp(large);
  const outputs = Array.from({ length: limits.snapshotsMax + 2 }, () => take());
  const views: number[] = [];
  for (const output of outputs) output.onSend = () => views.push(engine.views);
  for (const { ended } of outputs) expect(await ended).toBeNull();
  expect(Math.max(...views)).toBe(limits.snapshotsMax);
});

it('a snapshot stream fails on a backend error', async () => {
  const { take, engine } = await setUp();
  const broken = new Error('input/output error');
  engine.snapshot = () => {
    throw broken;
  };
  expect(await take().ended).toBe(broken);
});
