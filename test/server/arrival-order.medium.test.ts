// The queues of password checks and of TLS handshakes, with generated arrivals and timeouts, beside
// a plain FIFO queue. Time is counted in turns, each of which serves one client.
import { once } from 'node:events';
import { createRequire } from 'node:module';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { BcryptPasswords } from '../../src/credentials/passwords.ts';
import { silentLog } from '../../src/log/log.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { ServerTls } from '../../src/tls/server-tls.ts';
import { NO_TLS } from '../../src/tls/tls-info.ts';
import { Authority } from '../support/certificates.ts';
import { quietBoundary } from '../support/unexpected.ts';

const SEED = BigInt(process.env['SEED'] ?? 1);
const CLIENTS = 24;

interface Queue {
  /** Resolves once the client waits, with the function that makes it leave. */
  add(id: number): Promise<() => unknown>;
  /** Serves one client, and returns its ID. It is called only while a client waits. */
  serve(): Promise<number>;
  /** Passes a turn in which no client waits. */
  idle(): unknown;
}

interface Client {
  readonly arrives: number;
  readonly leaves: number;
}

async function servedBy(queue: Queue, clients: readonly Client[]): Promise<number[]> {
  const waiting = new Map<number, () => unknown>();
  const served: number[] = [];
  const lastTurn = Math.max(...clients.map(({ leaves }) => leaves));
  for (let turn = 0; turn <= lastTurn; turn++) {
    for (const [id, { arrives, leaves }] of clients.entries()) {
      if (turn === arrives) waiting.set(id, await queue.add(id));
      if (turn !== leaves) continue;
      await waiting.get(id)?.();
      waiting.delete(id);
    }
    if (waiting.size === 0) {
      await queue.idle();
      continue;
    }
    const id = await queue.serve();
    expect(waiting.delete(id), 'the served client still waits').toBe(true);
    served.push(id);
  }
  return served;
}

async function passwordQueue(): Promise<Queue> {
  const bcrypt: { hash(password: Buffer): Promise<string> } = createRequire(import.meta.url)(
    'bcrypt',
  );
  let running = { id: -1, finish: (_hash: string): void => {} };
  const hashes = vi.spyOn(bcrypt, 'hash').mockImplementation(
    (password) =>
      new Promise((finish) => {
        running = { id: Number(String(password)), finish };
      }),
  );
  onTestFinished(() => hashes.mockRestore());
  const passwords = new BcryptPasswords({ cost: 4, log: silentLog(), concurrency: 1 });
  // One hash always holds the only thread, so that every client has to queue.
  void passwords.hash('-1');
  return {
    async add(id) {
      const caller = { cancelled: false };
      passwords.hash(String(id), caller).catch(() => undefined);
      return () => {
        caller.cancelled = true;
      };
    },
    async serve() {
      running.finish('');
      await new Promise(setImmediate);
      return running.id;
    },
    async idle() {
      running.finish('');
      await new Promise(setImmediate);
      void passwords.hash('-1');
    },
  };
}

async function handshakeQueue(): Promise<Queue> {
  const authority = new Authority();
  const { certFile, keyFile } = authority.issue();
  const turns: (() => void)[] = [];
  let onServed = (_id: number): void => {};
  const tls = new ServerTls({
    info: { ...NO_TLS, certFile, keyFile, minVersion: 'TLS1.2' },
    endpoint: 'client',
    checksSource: false,
    log: silentLog(),
    boundary: quietBoundary(),
    fairQueue: { waitForHandshake: (work) => turns.push(work), afterPoll: (fn) => fn() },
    now: Date.now,
    // Clients that only wait for their turn must not count towards the limit.
    handshakesMax: 2,
  });
  const server = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  return {
    async add(id) {
      const host = '127.0.0.1';
      const socket = connect((server.address() as AddressInfo).port, host);
      const client = connectTls({ socket, host, ca: authority.cert }).on('error', () => undefined);
      onTestFinished(() => void client.destroy());
      const [raw] = (await once(server, 'connection')) as [Socket];
      const closed = new Promise((resolve) =>
        raw.on('error', () => undefined).on('close', resolve),
      );
      tls.accept(raw, ['h2'], () => onServed(id));
      await once(raw, 'data');
      return () => {
        client.destroy();
        return closed;
      };
    },
    idle: () => turns.shift()?.(),
    serve: () =>
      new Promise((resolve) => {
        onServed = resolve;
        must(turns.shift(), 'the server has asked for a turn')();
      }),
  };
}

/** Generates bursts of clients. Those that are `inTime` leave soon after FIFO would serve them. */
function generate(seed: bigint, impatientPercent: number) {
  const random = seededRandom(seed);
  const inTime: number[] = [];
  let arrives = 0;
  let fifoTurn = -1;
  const clients = Array.from({ length: CLIENTS }, (_, id): Client => {
    if (random.below(6) === 0) arrives += random.below(6);
    fifoTurn = Math.max(fifoTurn + 1, arrives);
    if (random.below(100) < impatientPercent) {
      return { arrives, leaves: arrives + random.below(fifoTurn - arrives + 1) };
    }
    inTime.push(id);
    return { arrives, leaves: fifoTurn + 1 + random.below(2) };
  });
  return { clients, inTime };
}

describe.each([
  { name: 'password checks', open: passwordQueue, runs: 200n },
  { name: 'TLS handshakes', open: handshakeQueue, runs: 6n },
])('the queue of $name', ({ open, runs }) => {
  it.each([0, 10, 50])(
    'serves everyone that FIFO serves, if %d percent give up',
    async (percent) => {
      for (let seed = SEED * runs; seed < (SEED + 1n) * runs; seed++) {
        const { clients, inTime } = generate(seed, percent);
        const served = await servedBy(await open(), clients);
        expect(served, `seed ${seed}`).toEqual(expect.arrayContaining(inTime));
      }
    },
  );

  it('serves the newest client first once the oldest ones time out', async () => {
    const clients = [1, 1, 1, 9, 9].map((leaves) => ({ arrives: 0, leaves }));
    expect(await servedBy(await open(), clients)).toEqual([0, 4, 3]);
  });
});
