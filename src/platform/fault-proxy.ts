/**
 * A TCP proxy that injects network faults between one client and its servers. It does
 * not look at the bytes, so it works with any client library, protocol and TLS.
 */

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { type Fault, FaultSet } from '../base/fault.ts';
import type { Clock, Stop } from '../base/ports.ts';
import { ValueError } from '../base/value-error.ts';
import { delayOf } from '../config/durations.ts';
import { splitUrl } from '../config/url.ts';
import { peerName } from '../h2/peer-name.ts';
import { after, memberClock } from './clock.ts';

interface Rule {
  readonly kind: 'cut' | 'black hole' | 'delay' | 'silence';
  readonly delayMs: number;
  /** The pipes that the fault affects. Default: all, including those of later connections. */
  readonly pipes?: ReadonlySet<Pipe>;
  readonly onData?: () => void;
}

const isCut = ({ kind }: Rule): boolean => kind === 'cut';
const isBlackHole = ({ kind }: Rule): boolean => kind === 'black hole';

/** Limit: the proxy stops reading from a sender once its queue exceeds either of these sizes. */
const QUEUED_BYTES_MAX = 4 * 1024 * 1024;
const QUEUED_CHUNKS_MAX = 4096;

/** A TCP proxy that injects network faults. Its sockets do not keep the process alive. */
export class FaultProxy {
  /** Whether a client has ever connected, even if a fault refused it. */
  wasUsed = false;
  /** Is called for each client that connects, even if a fault refuses it. */
  onConnection: (() => void) | undefined;
  readonly #clock: Clock;
  readonly #host: string;
  readonly #faults = new FaultSet<Rule>(() => this.#flush());
  readonly #servers: Server[] = [];
  /** Both directions of each open connection. */
  readonly #connections = new Set<readonly Pipe[]>();
  /** The open connections to servers. `address` is the source address that the server sees. */
  readonly #outgoing = new Set<{ readonly address: string; readonly target: string }>();
  #isClosed = false;

  /** The proxy measures delays on `clock`, and listens on `host`. */
  constructor(clock: Clock = memberClock, host = '127.0.0.1') {
    this.#host = host;
    this.#clock = clock;
  }

  /** Listens on `port`, by default a free one, and returns the URL that leads to `target`. */
  async forward(target: string, port = 0): Promise<string> {
    this.#checkOpen();
    const url = splitUrl(target);
    const isUnix = url.scheme.startsWith('unix');
    const address = isUnix ? { path: url.address } : { host: url.host, port: Number(url.port) };
    const options = { allowHalfOpen: true, noDelay: true };
    const server = createServer(options, (client) => {
      this.wasUsed = true;
      this.onConnection?.();
      if (this.#faults.hit(isCut).length > 0) client.destroy();
      else this.#join(client, connect({ ...address, ...options }), target);
    });
    this.#servers.push(server);
    await once(server.listen(port, this.#host).unref(), 'listening');
    // A failed accept affects one connection, which its client retries.
    server.on('error', () => undefined);
    // Keep the name "localhost" in the proxy's URL, so that a server certificate for it matches.
    const host = url.host === 'localhost' && this.#host === '127.0.0.1' ? url.host : this.#host;
    return `${url.secure ? 'https' : 'http'}://${host}:${(server.address() as AddressInfo).port}`;
  }

  /** Closes open connections, and new ones as they arrive. The fault's `hits` counts them. */
  cut(): Fault {
    this.#checkOpen();
    const fault = this.#faults.add({ kind: 'cut', delayMs: 0 });
    fault.hits += this.#connections.size;
    this.#disconnect();
    return fault;
  }

  /** Delays traffic by `duration` in each direction. The fault's `hits` counts delayed chunks. */
  delay(duration: string | number): Fault {
    this.#checkOpen();
    return this.#faults.add({ kind: 'delay', delayMs: delayOf(duration) });
  }

  /** Calls `onData` for each chunk of data, until the result is cleared. */
  observe(onData: () => void): Fault {
    return this.#faults.add({ kind: 'delay', delayMs: 0, onData });
  }

  /**
   * Holds back all data while connections stay open. The data is delivered when the fault is
   * cleared, as TCP would retransmit it. The fault's `hits` counts the chunks held back.
   */
  blackHole(): Fault {
    this.#checkOpen();
    return this.#faults.add({ kind: 'black hole', delayMs: 0 });
  }

  /**
   * Silently drops all traffic of the connections that are open now. New connections work. Clearing
   * the fault closes the silenced ones. The fault's `hits` counts the dropped chunks.
   */
  silenceConnections(): Fault {
    this.#checkOpen();
    const pipes = new Set([...this.#connections].flat());
    const fault = this.#faults.add({ kind: 'silence', delayMs: 0, pipes });
    for (const pipe of pipes) pipe.silence();
    fault.onClear(() => {
      for (const pipe of pipes) pipe.destroy();
    });
    return fault;
  }

  /**
   * Whether this proxy has a connection from the source `address` (`host:port`) to one of
   * `targets`. The target matters because connections to different servers can have the same local
   * port.
   */
  carries(address: string, targets: readonly string[]): boolean {
    for (const each of this.#outgoing) {
      if (each.address === address && targets.includes(each.target)) return true;
    }
    return false;
  }

  get hasFault(): boolean {
    return this.#faults.active.length > 0;
  }

  heal(): void {
    this.#faults.clear();
  }

  /** Closes the ports, so that new connections are refused. The open ones continue. */
  stopListening(): void {
    for (const server of this.#servers.splice(0)) server.close();
  }

  get hasConnections(): boolean {
    return this.#connections.size > 0;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#disconnect();
    this.heal();
    const servers = this.#servers.splice(0);
    await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new ValueError('this link is closed');
  }

  #join(client: Socket, server: Socket, target: string): void {
    const pipes = [
      new Pipe(client, server, this.#faults, this.#clock),
      new Pipe(server, client, this.#faults, this.#clock),
    ];
    this.#connections.add(pipes);
    server.once('connect', () => {
      const address = peerName({
        remoteAddress: server.localAddress,
        remotePort: server.localPort,
      });
      const outgoing = { address, target };
      this.#outgoing.add(outgoing);
      server.once('close', () => this.#outgoing.delete(outgoing));
    });
    for (const socket of [client, server]) {
      socket.unref().on('close', () => {
        if (!client.destroyed || !server.destroyed) return;
        for (const pipe of pipes) pipe.destroy();
        this.#connections.delete(pipes);
      });
    }
  }

  #flush(): void {
    for (const pipes of this.#connections) for (const pipe of pipes) pipe.flush();
  }

  #disconnect(): void {
    for (const pipes of this.#connections) for (const pipe of pipes) pipe.destroy();
    this.#connections.clear();
  }
}

type Packet = Buffer | 'end' | 'close';

/** One direction of a connection. The end of the stream is held and delayed like its data. */
class Pipe {
  readonly #from: Socket;
  readonly #to: Socket;
  readonly #faults: FaultSet<Rule>;
  readonly #clock: Clock;
  readonly #queue: { readonly packet: Packet; readonly sentMs: number }[] = [];
  #queuedBytes = 0;
  #isSilent = false;
  #stopTimer: Stop | null = null;

  constructor(from: Socket, to: Socket, faults: FaultSet<Rule>, clock: Clock) {
    this.#from = from;
    this.#to = to;
    this.#faults = faults;
    this.#clock = clock;
    from.on('data', (chunk: Buffer) => {
      const rules = faults.hit(({ pipes }) => pipes?.has(this) ?? !this.#isSilent);
      for (const { onData } of rules) onData?.();
      if (this.#isSilent) return;
      this.#queuedBytes += chunk.length;
      this.#send(chunk);
    });
    from.on('end', () => this.#send('end'));
    from.on('close', () => this.#send('close'));
    // Ignore the error: a 'close' event follows, which is forwarded to the other side.
    from.on('error', () => undefined);
    to.on('drain', () => this.flush());
  }

  /** Delivers everything that the current faults allow. */
  flush(): void {
    this.#stopTimer?.();
    this.#stopTimer = null;
    if (!this.#faults.has(isBlackHole)) this.#deliverDue();
    const isFull = this.#queuedBytes > QUEUED_BYTES_MAX || this.#queue.length > QUEUED_CHUNKS_MAX;
    if (isFull || this.#to.writableNeedDrain) this.#from.pause();
    else this.#from.resume();
  }

  silence(): void {
    this.#isSilent = true;
    this.#queue.length = 0;
    this.#queuedBytes = 0;
    this.flush();
  }

  destroy(): void {
    this.#stopTimer?.();
    this.#queue.length = 0;
    this.#from.destroy();
  }

  #send(packet: Packet): void {
    if (this.#isSilent) return;
    this.#queue.push({ packet, sentMs: this.#clock.monotonic() });
    this.flush();
  }

  #deliverDue(): void {
    const delayMs = this.#faults.active.reduce((sum, { rule }) => sum + rule.delayMs, 0);
    for (let next = this.#queue[0]; next !== undefined; next = this.#queue[0]) {
      const waitMs = next.sentMs + delayMs - this.#clock.monotonic();
      if (waitMs > 0) {
        this.#stopTimer = after(this.#clock, waitMs, () => this.flush());
        return;
      }
      this.#queue.shift();
      this.#deliver(next.packet);
    }
  }

  #deliver(packet: Packet): void {
    if (packet === 'end') this.#to.end();
    else if (packet === 'close') this.#to.destroySoon();
    else {
      this.#queuedBytes -= packet.length;
      if (this.#to.writable) this.#to.write(packet);
    }
  }
}
