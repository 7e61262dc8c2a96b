// One client for each way to reach a member. All have the same operations, and run over a `Wire`
// on which a test can stall or end either direction.
import { request as httpRequest } from 'node:http';
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect as connectHttp2,
} from 'node:http2';
import { connect, type Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { connect as connectTls } from 'node:tls';
import { WebSocket } from 'ws';
import { KV, Watch } from '../../../src/codec/gen/methods.ts';
import { jsonFromWire, wireFromJson } from '../../../src/codec/json.ts';
import type { MethodSchema } from '../../../src/codec/schema.ts';
import { grpcFrame } from '../raw-http2.ts';

export interface Transport {
  readonly name: string;
  readonly api: 'gRPC' | 'gateway' | 'WebSocket' | 'v2' | 'plain';
  readonly isHttp2: boolean;
  readonly isSecure: boolean;
  /** With large HTTP/2 windows, unread responses back up in the socket instead of the stream. */
  readonly hasLargeWindows?: boolean;
}

export const TRANSPORTS: readonly Transport[] = [
  { name: 'gRPC', api: 'gRPC', isHttp2: true, isSecure: false },
  {
    name: 'gRPC, large windows',
    api: 'gRPC',
    isHttp2: true,
    isSecure: false,
    hasLargeWindows: true,
  },
  { name: 'gRPC, TLS', api: 'gRPC', isHttp2: true, isSecure: true, hasLargeWindows: true },
  ...(['gateway', 'WebSocket', 'v2', 'plain'] as const).flatMap((api) => [
    { name: api, api, isHttp2: false, isSecure: false },
    { name: `${api}, TLS`, api, isHttp2: false, isSecure: true },
    ...(api === 'WebSocket'
      ? []
      : [{ name: `${api}, HTTP/2`, api, isHttp2: true, isSecure: true }]),
  ]),
];

/** A port on loopback, or the path of a Unix socket. */
type Address = number | string;

const ignore = (): void => undefined;
const LARGE_WINDOW = 2 ** 30;

/** A TCP connection that can hold back what the client writes. */
export class Wire extends Duplex {
  readonly tcp: Socket;
  /** Whether the member has closed or reset the connection. A paused wire does not notice. */
  isClosed = false;
  #allowed = Number.POSITIVE_INFINITY;
  #held: Buffer[] = [];

  constructor(address: Address) {
    super();
    const to =
      typeof address === 'string' ? { path: address } : { port: address, host: '127.0.0.1' };
    this.tcp = connect({ ...to, allowHalfOpen: true, noDelay: true });
    const end = (): void => {
      this.isClosed = true;
      this.push(null);
    };
    this.tcp.on('data', (chunk) => this.isClosed || this.push(chunk));
    this.tcp.on('error', ignore).on('end', end).on('close', end);
  }

  get isHolding(): boolean {
    return this.#held.length > 0;
  }

  holdAfter(bytes: number): void {
    this.#allowed = bytes;
  }

  /** Stops reading once `bytes` have arrived in all. */
  pauseAfter(bytes: number): void {
    const pause = (): void => {
      if (this.tcp.bytesRead > bytes) this.tcp.off('data', pause).pause();
    };
    this.tcp.on('data', pause);
  }

  /** Sends up to `bytes` of what is held. */
  release(bytes = Number.POSITIVE_INFINITY): void {
    this.#allowed = bytes;
    for (const chunk of this.#held.splice(0)) this.#send(chunk);
  }

  #send(chunk: Buffer): void {
    const bytes = Math.min(chunk.length, this.#allowed);
    this.#allowed -= bytes;
    if (bytes > 0 && this.tcp.writable) this.tcp.write(chunk.subarray(0, bytes));
    if (bytes < chunk.length) this.#held.push(chunk.subarray(bytes));
  }

  override _read(): void {}

  override _write(chunk: Buffer, _: string, done: () => void): void {
    this.#send(chunk);
    done();
  }

  override _final(done: () => void): void {
    this.tcp.end();
    done();
  }
}

/** A request and what has arrived of its response. */
export class Call {
  /** The response so far. gRPC messages appear as the gateway's JSON. */
  text = '';
  /** '200' or another HTTP status, a gRPC error's message, or 'broken'. `null` while it is open. */
  outcome: string | null = null;
  hasBegun = false;
  /** Gets the text instead of `text`. */
  onText = (text: string): void => {
    this.text += text;
  };
  /** Resets an HTTP/2 stream. */
  cancel = ignore;
  /** The stream of a gRPC call. Pausing it closes its window, and leaves the connection's open. */
  stream: ClientHttp2Stream | null = null;

  end(outcome: string): void {
    this.outcome ??= outcome;
  }
}

export class Client {
  readonly wire: Wire;
  readonly transport: Transport;
  /** The wire, or the TLS socket on it. */
  socket: Duplex;
  #session: ClientHttp2Session | null = null;

  constructor(address: Address, transport: Transport) {
    this.wire = new Wire(address);
    this.socket = this.wire.on('error', ignore);
    this.transport = transport;
  }

  /** Performs the handshakes of TLS and HTTP/2. It stays pending if the member hangs up. */
  async connect(): Promise<this> {
    const { isSecure, isHttp2, hasLargeWindows } = this.transport;
    if (isSecure) {
      const ALPNProtocols = [isHttp2 ? 'h2' : 'http/1.1'];
      const socket = connectTls({ socket: this.wire, rejectUnauthorized: false, ALPNProtocols });
      this.socket = socket.on('error', ignore);
      await new Promise((resolve) => socket.once('secureConnect', resolve));
    }
    if (!isHttp2) return this;
    const settings = hasLargeWindows ? { initialWindowSize: LARGE_WINDOW } : {};
    const options = { createConnection: () => this.socket, settings, maxSessionMemory: 1000 };
    const session = connectHttp2('http://member', options).on('error', ignore);
    this.#session = session;
    await new Promise((resolve) => session.once('localSettings', resolve));
    if (hasLargeWindows) session.setLocalWindowSize(LARGE_WINDOW);
    return this;
  }

  /** Ends the client's direction, with TLS's `close_notify` unless the wire is stalled. */
  halfClose(): void {
    if (this.wire.isHolding) this.wire.tcp.end();
    else this.socket.end();
  }

  close(): void {
    this.wire.tcp.destroy();
  }

  /** A request with a body of about `bytes`. Its response is small. */
  write(bytes: number): Call {
    const value = 'v'.repeat(bytes);
    switch (this.transport.api) {
      case 'plain':
        return this.http('GET /health', value);
      case 'v2':
        return this.http('PUT /v2/keys/written', `value=${value}`);
      case 'WebSocket':
        return this.rpc(Watch.Watch, { create_request: { key: btoa(value) } });
      default:
        return this.rpc(KV.Put, { key: btoa('written'), value: btoa(value) });
    }
  }

  /** Reads everything under `large/`. The plain routes have only the metrics to offer. */
  read(): Call {
    const range = { key: btoa('large/'), range_end: btoa('large0') };
    switch (this.transport.api) {
      case 'plain':
        return this.http('GET /metrics');
      case 'v2':
        return this.http('GET /v2/keys/large?sorted=true');
      case 'WebSocket':
        return this.rpc(Watch.Watch, { create_request: { ...range, start_revision: 1 } });
      default:
        return this.rpc(KV.Range, range);
    }
  }

  /** Watches the key `watched`. Watches with different IDs cannot share their responses. */
  watch(id = 0): Call {
    if (this.transport.api === 'v2') return this.http('GET /v2/keys/watched?wait=true&stream=true');
    return this.rpc(Watch.Watch, { create_request: { key: btoa('watched'), watch_id: id } });
  }

  rpc(method: MethodSchema, ...requests: readonly object[]): Call {
    const texts = requests.map((request) => JSON.stringify(request));
    if (this.transport.api === 'gRPC') return this.#grpc(method, texts);
    if (this.transport.api === 'WebSocket') return this.#webSocket(`${method.post[0]}`, texts);
    return this.http(`POST ${method.post[0]}`, texts.join('\n'));
  }

  http(line: string, body = '', extra: Record<string, string> = {}): Call {
    const [method, path] = line.split(' ');
    const call = new Call();
    const headers = {
      'content-type': 'application/x-www-form-urlencoded',
      'content-length': `${body.length}`,
      ...extra,
    };
    if (this.#session !== null) {
      const head = { ':method': method, ':path': path, ':scheme': 'https', ...headers };
      const stream = this.#session.request(head, { endStream: false });
      let status = '';
      stream.on('response', (received) => {
        call.hasBegun = true;
        status = `${received[':status']}`;
      });
      stream.setEncoding('latin1').on('data', (text: string) => call.onText(text));
      stream.on('error', ignore).on('close', () => call.end(stream.rstCode ? 'broken' : status));
      call.cancel = () => stream.close(8);
      stream.end(body);
      return call;
    }
    const createConnection = () => this.socket as Socket;
    const options = { method, path, createConnection };
    const request = httpRequest({ ...options, headers: { ...headers, connection: 'keep-alive' } });
    request.on('response', (response) => {
      call.hasBegun = true;
      response.setEncoding('latin1').on('data', (text: string) => call.onText(text));
      response.on('end', () => call.end(`${response.statusCode}`));
      response.on('error', () => call.end('broken'));
    });
    request.on('error', () => call.end('broken')).end(body);
    return call;
  }

  #grpc(method: MethodSchema, requests: readonly string[]): Call {
    const call = this.openGrpc(method);
    const messages = requests.map((text) => wireFromJson(method.request.type, Buffer.from(text)));
    call.stream?.end(Buffer.concat(messages.map((message) => grpcFrame(Buffer.from(message)))));
    return call;
  }

  /** A gRPC call that has sent no request yet. */
  openGrpc(method: MethodSchema): Call {
    const call = new Call();
    const headers = { ':method': 'POST', ':path': method.path, 'content-type': 'application/grpc' };
    const stream = (this.#session as ClientHttp2Session).request(headers);
    call.stream = stream;
    const onStatus = (fields: Record<string, unknown>): void => {
      call.hasBegun = true;
      const { 'grpc-status': code, 'grpc-message': message } = fields;
      if (code === '0') status = '200';
      else if (code !== undefined) call.end(decodeURIComponent(`${message}`));
    };
    let [status, chunks, length] = ['broken', [] as Buffer[], 0];
    stream.on('data', (chunk: Buffer) => {
      chunks.push(chunk);
      length += chunk.length;
      while (length >= 5) {
        const end = 5 + Buffer.concat(chunks.slice(0, 5), 5).readUInt32BE(1);
        if (length < end) return;
        const all = Buffer.concat(chunks);
        [chunks, length] = [[all.subarray(end)], length - end];
        call.onText(`${jsonFromWire(method.response.type, all.subarray(5, end))}\n`);
      }
    });
    stream.on('response', onStatus).on('trailers', onStatus);
    stream.on('error', ignore).on('close', () => call.end(status));
    call.cancel = () => stream.close(8);
    return call;
  }

  #webSocket(path: string, requests: readonly string[]): Call {
    const call = new Call();
    const socket = new WebSocket(`ws://member${path}`, { createConnection: () => this.socket });
    socket.on('open', () => {
      // A write after `halfClose` would destroy the socket, at times before TLS has sent its end.
      if (this.socket.writableEnded) return;
      for (const request of requests) socket.send(request);
    });
    socket.on('message', (data) => {
      call.hasBegun = true;
      call.onText(`${data}\n`);
    });
    socket.on('error', ignore).on('close', (code) => call.end(`closed with ${code}`));
    return call;
  }
}
