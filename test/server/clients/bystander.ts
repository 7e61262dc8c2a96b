// A light client on a connection of its own, which another client's load must not disturb. It never
// retries, and begins each round on time even if earlier ones still wait, so it hides no delay.
import { deepStrictEqual, ok } from 'node:assert';
import { createHash } from 'node:crypto';
import { decodeKeyValue, decodeWatchEvent } from '../../../src/client/kv/decode.ts';
import { keyOf } from '../../../src/client/kv/pairs.ts';
import { streamMethods, unaryMethods } from '../../../src/client/rpc.ts';
import { decodeWatchCreateRequest } from '../../../src/codec/gen/etcdserverpb.ts';
import { decode } from '../../../src/codec/wire.ts';
import { Connection, frame, messagesOf } from '../../support/grpc.ts';

const LEASE_SECONDS = 5;
const ROUND_MS = 50;
const WRITTEN = { key: keyOf('bystander/written'), value: Buffer.alloc(2048, 'w') };
const READ = { key: keyOf('bystander/read'), value: Buffer.alloc(20 * 1024, 'r') };
const { put, range, leaseGrant, leaseKeepAlive } = unaryMethods;
const { watch, snapshot } = streamMethods;

export class Bystander {
  openPuts = 0;
  readonly #connection: Connection;
  readonly #latenciesMs: number[] = [];
  readonly #rounds: Promise<unknown>[] = [];
  #calls: Record<string, () => Promise<unknown>> = {};
  #timer: NodeJS.Timeout | undefined;

  constructor(url: string) {
    this.#connection = new Connection(url);
  }

  async start(): Promise<void> {
    const connection = this.#connection;
    const { id } = await connection.call(leaseGrant, { ttl: LEASE_SECONDS });
    await connection.call(put, { ...READ, lease: id });
    const versions = this.#watchVersions();
    await versions.next();
    let puts = 0;
    this.#calls = {
      put: async () => {
        this.openPuts++;
        await connection.call(put, WRITTEN);
        this.openPuts--;
      },
      async watch() {
        const version = ++puts;
        deepStrictEqual((await versions.next()).value, version);
      },
      async get() {
        const [pair] = (await connection.call(range, { key: READ.key })).kvs;
        ok(
          pair !== undefined && READ.value.equals(decodeKeyValue(pair).bytes),
          'the key is gone or wrong',
        );
      },
      async renewal() {
        ok((await connection.call(leaseKeepAlive, { id })).ttl > 0, 'the lease has expired');
      },
    };
    // `finish` reports the failures.
    this.#timer = setInterval(() => this.round().catch(() => undefined), ROUND_MS);
  }

  /** A put, its event, a get and a renewal. */
  round(): Promise<unknown> {
    const fromMs = performance.now();
    const calls = Object.entries(this.#calls).map(([name, call]) =>
      call().then(
        () => this.#latenciesMs.push(performance.now() - fromMs),
        (error) => Promise.reject(new Error(`the bystander's ${name} failed: ${error}`)),
      ),
    );
    const round = Promise.all(calls);
    this.#rounds.push(round);
    return round;
  }

  async backUp(): Promise<void> {
    const stream = this.#connection.open(snapshot.path).end(frame(snapshot.encode({})));
    const hash = createHash('sha256');
    let last: Uint8Array = new Uint8Array(0);
    for await (const message of messagesOf(stream)) {
      hash.update(last);
      last = snapshot.decode(message).blob;
    }
    ok(hash.digest().equals(last), 'the backup does not end with its digest');
  }

  /** From now on, it makes only the rounds that it is asked for. */
  pause(): void {
    clearInterval(this.#timer);
  }

  /** Makes a last round, and rejects if any has failed. */
  async finish(): Promise<{ p99Ms: number }> {
    clearInterval(this.#timer);
    await Promise.all([...this.#rounds, this.round()]);
    const sorted = this.#latenciesMs.sort((a, b) => a - b);
    return { p99Ms: sorted[Math.floor(0.99 * sorted.length)] ?? Number.NaN };
  }

  close(): void {
    clearInterval(this.#timer);
    this.#connection.close();
  }

  /** Yields 0 once the watch exists, and then the version of each event. */
  async *#watchVersions(): AsyncGenerator<number, void> {
    const stream = this.#connection.open(watch.path);
    const value = { ...decode(decodeWatchCreateRequest, new Uint8Array(0)), key: WRITTEN.key };
    stream.write(frame(watch.encode({ requestUnion: { case: 'createRequest', value } })));
    for await (const message of messagesOf(stream)) {
      const { created, canceled, cancelReason, events } = watch.decode(message);
      ok(!canceled, cancelReason);
      if (created) yield 0;
      for (const event of events) yield decodeWatchEvent(event).version;
    }
  }
}
