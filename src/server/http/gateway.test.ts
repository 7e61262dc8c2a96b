import { request as httpRequest, type IncomingMessage, type Server } from 'node:http';
import { connect, type Socket } from 'node:net';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { newResponseMemory } from '../../../test/support/response-memory.ts';
import { quietBoundary, takeUnexpected } from '../../../test/support/unexpected.ts';
import { eventually } from '../../../test/support/until.ts';
import { errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { type ClusterId, keyFromText, type MemberId } from '../../base/types.ts';
import type { WatchRequest, WatchResponse } from '../../codec/gen/etcdserverpb.ts';
import { KV, Maintenance, Watch } from '../../codec/gen/methods.ts';
import { type Access, type Caller, LOCAL_CALLER } from '../calls/access.ts';
import { type Method, methodsOf, type Output, type Service } from '../calls/rpc.ts';
import { createRpcGate } from '../calls/rpc-gate.ts';
import { pacedBy } from '../front/http-socket.ts';
import { type Listener, listen, type OnConnection } from '../front/listener.ts';
import { createGateway, type Gateway } from './gateway.ts';
import { createHttp } from './http.ts';
import { pageRulesOf } from './web-pages.ts';

const responseMemory = newResponseMemory();

const REQUEST_BYTES_MAX = 1 << 20;
const HEADER = {
  clusterId: 1n as ClusterId,
  memberId: 18446744073709551615n as MemberId,
  revision: 7,
  raftTerm: 2,
};

const BUG = keyFromText('bug');
const LONG = keyFromText('long');
/** Pairs with nothing but a value, of two million bytes. */
const LONG_KVS = Array.from({ length: 5 }, (_, i) =>
  Buffer.concat([Buffer.from('2a80897a', 'hex'), Buffer.alloc(2_000_000, i)]),
);
const HANG = keyFromText('hang');

/** A watch stream as the service saw it. */
interface SeenStream {
  readonly caller: Caller;
  readonly requests: WatchRequest[];
  readonly output: Output<WatchResponse>;
  halfClosed: boolean;
  closed: number;
}

let server: Server;
let port: number;
let streams: SeenStream[];
let callers: Caller[];
let certificateUser = '';
let listener: Listener;
let leader: MemberId | null;
let gateway: Gateway;
let nowMs: number;
let counted: string[];
/** Called by the hanging method once it runs. */
let onHang: () => void;

const access = { admit: () => null } as unknown as Access;

const { Range, Put } = KV;
const { Snapshot } = Maintenance;

const kv: Service<{ Range: typeof Range; Put: typeof Put }, 'Range'> = {
  range({ key }, caller = LOCAL_CALLER) {
    callers.push(caller);
    if (key === '') throw errors.emptyKey;
    if (key === BUG) throw new TypeError('a bug');
    if (key === LONG) return { header: null, kvs: LONG_KVS, more: false, count: 5 };
    return { header: HEADER, kvs: [], more: false, count: key.length };
  },
  put: ({ key }, caller = LOCAL_CALLER) =>
    new Promise((resolve, reject) => {
      callers.push(caller);
      if (key === HANG) caller.onCancel(() => reject(errors.canceled));
      else if (key === BUG) reject(new TypeError('a bug'));
      else resolve({ header: HEADER, prevKv: null });
      onHang();
    }),
};

const watches: Service<typeof Watch> = {
  watch(caller, output) {
    const seen: SeenStream = { caller, requests: [], output, halfClosed: false, closed: 0 };
    streams.push(seen);
    return {
      message: (request) => seen.requests.push(request),
      halfClose: () => {
        seen.halfClosed = true;
      },
      close: () => {
        seen.closed++;
      },
    };
  },
};

const maintenance: Service<{ Snapshot: typeof Snapshot }> = {
  async snapshot(_request, _caller, output) {
    const empty = { header: null, blob: Buffer.from('ab'), version: '' };
    output.send({ ...empty, remainingBytes: 1 });
    output.send({ ...empty, remainingBytes: 0 });
  },
};

const methods: readonly Method[] = [
  ...methodsOf({ Range, Put }, kv, access),
  ...methodsOf(Watch, watches, access),
  ...methodsOf({ Snapshot }, maintenance, access),
];

let clusterVersion: string;
let isStrict: boolean;
let warnings: unknown[];

beforeEach(async () => {
  streams = [];
  callers = [];
  leader = HEADER.memberId;
  onHang = () => {};
  const gate = createRpcGate(
    {
      get lead() {
        return leader;
      },
      isLearner: false,
    },
    1000,
  );
  const boundary = quietBoundary();
  nowMs = 1000;
  counted = [];
  const note = (what: string) => (method: Method, value: unknown) =>
    void counted.push(`${method.name} ${what} ${String(value)}`);
  const observer = {
    started: note('started'),
    received: note('received'),
    sent: note('sent'),
    handled: note('handled'),
    answered() {},
    receiveFailed() {},
  };
  gateway = createGateway({
    methods,
    calls: { gate, observer, boundary, monotonic: () => nowMs },
    requestBytesMax: REQUEST_BYTES_MAX,
  });
  isStrict = false;
  clusterVersion = '3.7.0';
  warnings = [];
  server = createHttp(
    {
      gateway,
      get isStrict() {
        return isStrict;
      },
      page: new Map(),
      health: {
        health: async () => ({ ok: false, body: 'ill\n' }),
        has: (_type, name) => name === '',
        probe: async () => ({ ok: true, body: 'ok\n' }),
      },
      pageRules: pageRulesOf({ cors: ['http://known'] }),
      hostWhitelist: ['localhost', '127.0.0.1', '::1'],
      isAuthEnabled: () => true,
      clusterVersion: () => clusterVersion,
      renderMetrics: async () => 'm 1\n',
      debugVars: () => '{}',
      log: { warn: (_message, fields) => void warnings.push(fields) },
      boundary,
    },
    'client',
  );
  server.emit('listening');
  listener = await listen('http://127.0.0.1:0');
  const serve = pacedBy(server, responseMemory);
  const onHttp1: OnConnection = (socket, head) => serve(socket, head, certificateUser);
  listener.serve({ onHttp2: null, onHttp1 });
  port = Number(new URL(listener.url).port);
});

afterEach(async () => {
  server.close();
  await listener.close();
});

interface Answer {
  readonly status: number;
  readonly headers: IncomingMessage['headers'];
  readonly body: string;
}

function post(path: string, body: string, headers: Record<string, string> = {}): Promise<Answer> {
  return call('POST', path, body, headers);
}

function call(
  method: string,
  path: string,
  body = '',
  headers: Record<string, string> = {},
): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const sent = httpRequest({ port, method, path, headers, agent: false }, (incoming) => {
      let text = '';
      incoming.on('data', (chunk: Buffer) => {
        text += chunk.toString();
      });
      incoming.on('error', reject);
      incoming.on('end', () =>
        resolve({ status: incoming.statusCode ?? 0, headers: incoming.headers, body: text }),
      );
    });
    sent.on('error', reject);
    sent.end(body);
  });
}

/** A raw connection that records everything it receives. */
class Raw {
  readonly socket: Socket;
  received = '';

  constructor(text: string) {
    this.socket = connect(port, '127.0.0.1');
    this.socket.on('data', (chunk) => {
      this.received += chunk.toString('latin1');
    });
    this.socket.write(text);
  }

  /** The decoded chunked body. Newer Node versions merge consecutive writes into one chunk. */
  get body(): string {
    let text = '';
    let rest = this.received.replace(/^.*?\r\n\r\n/s, '');
    for (;;) {
      const size = /^([0-9a-f]+)\r\n/.exec(rest);
      if (size === null) return text;
      const start = size[0].length;
      const end = start + Number.parseInt(size[1] ?? '', 16);
      text += rest.slice(start, end);
      rest = rest.slice(end + 2);
    }
  }

  async until(text: string): Promise<void> {
    await eventually(() => this.received.includes(text));
  }
}

function stream(at = 0): SeenStream {
  const seen = streams[at];
  if (seen === undefined) throw new Error(`no stream ${at}`);
  return seen;
}

const HEAD = 'Host: 127.0.0.1\r\n';
const CREATE = '{"create_request":{"key":"YQ=="}}';
const created = { created: true, canceled: false, compactRevision: 0, cancelReason: '' };
const line = (watchId: number): WatchResponse => {
  return { ...created, header: null, watchId, fragment: false, events: [] };
};

function chunked(path: string): string {
  return `POST ${path} HTTP/1.1\r\n${HEAD}Transfer-Encoding: chunked\r\n\r\n`;
}

function chunk(text: string): string {
  return `${text.length.toString(16)}\r\n${text}\r\n`;
}

function plain(path: string, body: string): string {
  return `POST ${path} HTTP/1.1\r\n${HEAD}Content-Length: ${body.length}\r\n\r\n${body}`;
}

describe('gRPC metrics', () => {
  it('count every well-formed gateway call', async () => {
    await post('/v3/kv/range', '{"key":"YWI="}');
    const answer = counted.splice(0);
    expect(answer).toEqual([
      'Range started null',
      'Range received 4',
      expect.stringMatching(/^Range sent \d+$/),
      'Range handled 0',
    ]);
    await post('/v3/kv/range', '{"key":""}');
    expect(counted.splice(0)).toEqual([
      'Range started null',
      'Range received 0',
      'Range handled 3',
    ]);
    await post('/v3/kv/range', '{"key":');
    expect(counted).toEqual([]);
  });

  it('count a stream when it opens and when it ends', async () => {
    const raw = new Raw(`${chunked('/v3/watch')}${chunk(CREATE)}`);
    await eventually(() => streams[0]?.requests.length === 1);
    expect(counted).toEqual(['Watch started null', 'Watch received 5']);
    raw.socket.destroy();
    await eventually(() => counted.includes('Watch handled 1'));
  });
});

describe('a unary call', () => {
  it('gets a JSON response with the gateway headers', async () => {
    const { status, headers, body } = await post('/v3/kv/range', '{"key":"YWI="}');
    expect(status).toBe(200);
    expect(headers['content-type']).toBe('application/json');
    expect(headers['grpc-metadata-content-type']).toBe('application/grpc');
    expect(headers['content-length']).toBe(String(body.length));
    expect(body).toBe(
      '{"header":{"cluster_id":"1","member_id":"18446744073709551615","revision":"7",' +
        '"raft_term":"2"},"count":"2"}',
    );
  });

  it('reports an error with the field names of all etcd versions', async () => {
    const { status, body } = await post('/v3/kv/range', '');
    expect(status).toBe(400);
    const text = 'etcdserver: key is not provided';
    expect(JSON.parse(body)).toEqual({ error: text, code: 3, message: text });
  });

  it('fails with an internal error on an unexpected exception or rejection', async () => {
    for (const path of ['/v3/kv/range', '/v3/kv/put']) {
      const { status, body } = await post(path, '{"key":"YnVn"}');
      expect(status).toBe(500);
      expect(JSON.parse(body)).toMatchObject({ message: 'etcdserver: internal error', code: 13 });
    }
    expect(takeUnexpected().map(String)).toEqual(['TypeError: a bug', 'TypeError: a bug']);
  });

  it('sends a large response in chunks, with backpressure', async () => {
    const open = new Raw(plain('/v3/kv/range', '{"key":"bG9uZw=="}'));
    await open.until('Transfer-Encoding: chunked');
    open.socket.pause();
    await eventually(() => responseMemory.bytes > 0);
    open.socket.resume();
    await open.until('"count":"5"}');
    await eventually(() => responseMemory.bytes === 0);
    open.socket.destroy();
    const { body } = await post('/v3/kv/range', '{"key":"bG9uZw=="}');
    const kvs = LONG_KVS.map((kv) => `{"value":"${kv.subarray(4).toString('base64')}"}`);
    expect(body === `{"kvs":[${kvs.join(',')}],"count":"5"}`).toBe(true);
  });

  it('accepts a chunked body and Expect: 100-continue', async () => {
    const open = new Raw(chunked('/v3/kv/range') + chunk('{"key":') + chunk('"YQ=="}') + chunk(''));
    await open.until('"count":"1"');
    const asking = new Raw(
      `POST /v3/kv/range HTTP/1.1\r\n${HEAD}Expect: 100-continue\r\nContent-Length: 14\r\n\r\n`,
    );
    await asking.until('100 Continue');
    asking.socket.write('{"key":"YWI="}');
    await asking.until('"count":"2"');
    for (const { socket } of [open, asking]) socket.destroy();
  });

  it('responds to pipelined requests in order', async () => {
    const requests = ['YQ==', 'YWI=', 'YWJj'].map((key) =>
      plain('/v3/kv/range', `{"key":"${key}"}`),
    );
    const open = new Raw(requests.join(''));
    await open.until('"count":"3"');
    const counts = [...open.received.matchAll(/"count":"(\d)"/g)].map((match) => match[1]);
    expect(counts).toEqual(['1', '2', '3']);
    open.socket.destroy();
  });

  it('is rejected beyond the gRPC message size, and its body is discarded', async () => {
    const bytes = REQUEST_BYTES_MAX + 600 * 1024;
    const value = Buffer.alloc(bytes).toString('base64');
    const answer = await post('/v3/kv/put', `{"key":"YQ==","value":"${value}"}`);
    expect(answer.status).toBe(429);
    expect(answer.body).toContain(
      `grpc: received message larger than max (${bytes + 7} vs. ${REQUEST_BYTES_MAX + 524288})`,
    );
    const huge = await post('/v3/kv/put', ' '.repeat(4 * REQUEST_BYTES_MAX));
    expect(huge.status).toBe(429);
    expect(callers).toHaveLength(0);
  });

  it('is cancelled when the client disconnects', async () => {
    const open = new Raw(plain('/v3/kv/put', '{"key":"aGFuZw=="}'));
    await eventually(() => callers.length === 1);
    expect(callers[0]?.cancelled).toBe(false);
    open.socket.destroy();
    await eventually(() => callers[0]?.cancelled === true);
  });

  it('fails at its deadline', async () => {
    const answered = post('/v3/kv/put', '{"key":"aGFuZw=="}', { 'grpc-timeout': '20m' });
    await eventually(() => callers.length === 1);
    gateway.tick(nowMs + 19);
    expect(callers[0]?.cancelled).toBe(false);
    gateway.tick(nowMs + 20);
    const answer = await answered;
    expect(answer.status).toBe(504);
    expect(JSON.parse(answer.body)).toMatchObject({
      code: 4,
      message: 'context deadline exceeded',
    });
    expect(callers[0]?.cancelled).toBe(true);
    for (const timeout of ['1n', '-5S']) {
      const late = await post('/v3/kv/range', '{"key":"YQ=="}', { 'grpc-timeout': timeout });
      expect(late.status).toBe(504);
    }
    for (const timeout of ['0m', '5S', '9999999H']) {
      const early = await post('/v3/kv/range', '{"key":"YQ=="}', { 'grpc-timeout': timeout });
      expect(early.status).toBe(200);
    }
    const bad = await post('/v3/kv/range', '{"key":"YQ=="}', { 'grpc-timeout': '5' });
    expect(JSON.parse(bad.body)).toMatchObject({ code: 3, message: 'invalid grpc-timeout: 5' });
  });

  it('passes its HTTP headers to the handler as gRPC metadata', async () => {
    await post('/v3/kv/range', '{"key":"YQ=="}', {
      authorization: 'Bearer t',
      'Grpc-Metadata-Token': 'u',
      accept: 'text/html',
    });
    const [caller] = callers;
    expect(caller?.metadata('authorization')).toBe('Bearer t');
    expect(caller?.metadata('token')).toBe('u');
    expect(caller?.metadata('grpcgateway-accept')).toBe('text/html');
    expect(caller?.metadata('accept')).toBe(null);
    leader = null;
    const answer = await post('/v3/kv/range', '{"key":"YQ=="}', {
      'grpc-metadata-hasleader': 'true',
    });
    expect(answer.status).toBe(503);
  });
});

describe('a streaming call', () => {
  it('sends each response as a line', async () => {
    const open = new Raw(chunked('/v3/watch') + chunk(CREATE));
    await eventually(() => streams[0]?.requests.length === 1);
    expect(open.received).toBe('');
    stream().output.send(line(1));
    stream().output.send(line(2));
    const text = (id: number): string => `{"result":{"watch_id":"${id}","created":true}}\n`;
    await eventually(() => open.body === text(1) + text(2));
    expect(open.received).toMatch(/^HTTP\/1.1 200 OK\r\n/);
    open.socket.destroy();
  });

  it('parses requests across chunk boundaries, and responds after the body ends', async () => {
    const open = new Raw(chunked('/v3/watch'));
    const body = `${CREATE}\n {}{"cancel_request":{"watch_id":"3"}}`;
    for (const character of body) open.socket.write(chunk(character));
    await eventually(() => streams[0]?.requests.length === 3);
    expect(stream().requests.map(({ requestUnion }) => requestUnion?.case)).toEqual([
      'createRequest',
      undefined,
      'cancelRequest',
    ]);
    open.socket.write(chunk(''));
    await eventually(() => stream().halfClosed);
    stream().output.send(line(5));
    await open.until('"watch_id":"5"');
    expect(stream().closed).toBe(0);
    open.socket.destroy();
    await eventually(() => stream().closed === 1);
  });

  it('ignores input after a malformed request', async () => {
    const open = new Raw(chunked('/v3/watch') + chunk(`${CREATE}{"create_request":5}${CREATE}`));
    await eventually(() => streams[0]?.halfClosed === true);
    open.socket.write(chunk(CREATE));
    stream().output.send(line(6));
    await open.until('"watch_id":"6"');
    expect(stream().requests).toHaveLength(1);
    open.socket.destroy();
  });

  it('closes its input once when the client disconnects', async () => {
    const open = new Raw(chunked('/v3/watch') + chunk(CREATE));
    await eventually(() => streams[0]?.requests.length === 1);
    open.socket.destroy();
    await eventually(() => stream().closed === 1);
    stream().output.send(line(1));
    stream().output.end(null);
    expect(stream().closed).toBe(1);
  });

  it('reports an error in its last line, and in the HTTP status if nothing was sent', async () => {
    const open = new Raw(chunked('/v3/watch'));
    await eventually(() => streams.length === 1);
    stream().output.send(line(1));
    stream().output.end(errors.noLeader);
    const error =
      '{"error":{"code":14,"message":"etcdserver: no leader","grpc_code":14,"http_code":503}}\n';
    await open.until('\r\n0\r\n\r\n');
    expect(open.body.endsWith(`\n${error}`)).toBe(true);
    expect(stream().closed).toBe(1);
    leader = null;
    const refused = await post('/v3/watch', CREATE, { 'grpc-metadata-hasleader': 'true' });
    expect(refused.status).toBe(503);
    expect(refused.body).toBe(error);
    open.socket.destroy();
  });

  it('fails at its deadline', async () => {
    const answered = post('/v3/watch', CREATE, { 'grpc-timeout': '20m' });
    await eventually(() => streams[0]?.halfClosed === true);
    gateway.tick(nowMs + 20);
    const answer = await answered;
    expect(answer.status).toBe(504);
    expect(answer.body).toContain('context deadline exceeded');
    expect(stream().closed).toBe(1);
  });

  it('sends all responses of a server stream', async () => {
    const answer = await post('/v3/maintenance/snapshot', '');
    expect(answer.status).toBe(200);
    expect(answer.body).toBe(
      '{"result":{"remaining_bytes":"1","blob":"YWI="}}\n{"result":{"blob":"YWI="}}\n',
    );
    const bad = await post('/v3/maintenance/snapshot', '{x');
    expect(JSON.parse(bad.body)).toMatchObject({
      message: 'proto: syntax error (line 1:2): unexpected token x',
    });
  });
});

describe('an HTTP upgrade', () => {
  const upgrade = (method: string, path: string, to: string, more: string): string =>
    `${method} ${path} HTTP/1.1\r\n${HEAD}Connection: Upgrade, HTTP2-Settings\r\n` +
    `Upgrade: ${to}\r\n${more}`;
  const KEY = 'Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n';

  it('that is declined is served as an ordinary request', async () => {
    const body = 'Content-Length: 14\r\nHTTP2-Settings: AAMA\r\n\r\n{"key":"YWI="}';
    const open = new Raw(upgrade('POST', '/v3/kv/range', 'h2c', body));
    await open.until('"count":"2"');
    open.socket.write(plain('/v3/kv/range', '{"key":"YWJj"}'));
    await open.until('"count":"3"');
    const unary = new Raw(upgrade('GET', '/v3/kv/range', 'websocket', `${KEY}\r\n`));
    await unary.until('Method Not Allowed');
    for (const { socket } of [open, unary]) socket.destroy();
  });

  it('to WebSocket opens a stream, which ends with the connection', async () => {
    const open = new Raw(
      upgrade('GET', '/v3/watch', 'websocket', `${KEY}Sec-WebSocket-Protocol: Bearer, t\r\n\r\n`),
    );
    await eventually(() => streams.length === 1);
    open.socket.write(Buffer.from([0x81, 0x83, 0, 0, 0, 0, 0x7b, 0x7d, 0x20]));
    await eventually(() => stream().requests.length === 1);
    stream().output.send(line(4));
    await open.until('{"result":{"watch_id":"4","created":true}}');
    open.socket.destroy();
    await eventually(() => stream().closed === 1);
  });

  it("to WebSocket ignores the common name in the client's certificate", async () => {
    certificateUser = 'alice';
    const open = new Raw(upgrade('GET', '/v3/watch', 'websocket', `${KEY}\r\n`));
    try {
      await open.until('101 Switching Protocols');
      expect(stream().caller.commonName).toBe('');
    } finally {
      certificateUser = '';
      open.socket.destroy();
    }
  });

  it('to WebSocket gets 400 in strict etcd mode if the client certificate has a common name', async () => {
    [certificateUser, isStrict] = ['alice', true];
    const open = new Raw(upgrade('GET', '/v3/watch', 'websocket', `${KEY}\r\n`));
    try {
      await open.until('not used as expected');
      expect(open.received).toContain('400 Bad Request');
    } finally {
      certificateUser = '';
      open.socket.destroy();
    }
  });
});

describe('a malformed HTTP request', () => {
  const get = (path: string): string => `GET ${path} HTTP/1.1\r\n${HEAD}`;
  const refusal = (status: string): string =>
    `HTTP/1.1 ${status}\r\nContent-Type: text/plain; charset=utf-8\r\n` +
    `Connection: close\r\n\r\n${status}`;

  it.each([
    ['no method', 'nonsense\r\n\r\n'],
    ['a length that is no number', `${get('/livez')}Content-Length: x\r\n\r\n`],
    ['two lengths', `${get('/livez')}Content-Length: 1\r\nContent-Length: 2\r\n\r\n`],
    [
      'a length beside chunks',
      `${get('/livez')}Content-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n`,
    ],
    ['chunks within something else', `${get('/livez')}Transfer-Encoding: chunked, x\r\n\r\n`],
    ['a name with a space', `${get('/livez')}Content-Length : 3\r\n\r\nabc`],
    ['a line that goes on', `${get('/livez')}X: a\r\n b\r\n\r\n`],
    ['a chunk that is longer than it says', `${chunked('/v3/kv/range')}1\r\n{}\r\n0\r\n\r\n`],
  ])('gets the error response of Go: %s', async (_name, text) => {
    const open = new Raw(text);
    const ends = new Promise((resolve) => open.socket.once('close', resolve));
    await ends;
    expect(open.received).toBe(refusal('400 Bad Request'));
  });

  it('gets no response while an earlier request is pending', async () => {
    const open = new Raw(`${plain('/v3/watch', CREATE)}nonsense\r\n\r\n`);
    await new Promise((resolve) => open.socket.once('close', resolve));
    expect(open.received).toBe('');
  });

  it('with duplicate Host headers gets 400', async () => {
    const open = new Raw(`${get('/livez')}Host: other\r\n\r\n`);
    await open.until('400 Bad Request');
    open.socket.destroy();
  });

  it('with oversized headers gets 431 while the client is still writing', async () => {
    const open = new Raw(`${get('/livez')}X: ${'x'.repeat(300_000)}`);
    for (let i = 0; i < 100; i++) open.socket.write('x'.repeat(100_000));
    await open.until(refusal('431 Request Header Fields Too Large'));
    open.socket.destroy();
  });
});

describe('pipelined requests', () => {
  it('are served one at a time', async () => {
    const open = new Raw(plain('/v3/watch', CREATE) + plain('/v3/kv/range', '{"key":"YWI="}'));
    await eventually(() => streams[0]?.requests.length === 1);
    stream().output.send(line(1));
    await open.until('"watch_id":"1"');
    const other = await post('/v3/kv/range', '{"key":"YWI="}');
    expect(other.status).toBe(200);
    expect(open.received).not.toContain('"count"');
    stream().output.end(null);
    await open.until('"count":"2"');
    open.socket.write(plain('/v3/kv/range', '{"key":"YWJj"}'));
    await open.until('"count":"3"');
    open.socket.destroy();
  });

  it('close the connection if there are too many of them', async () => {
    const more = plain('/v3/kv/range', '{}').repeat(limits.httpPipelinedMax + 1);
    const open = new Raw(plain('/v3/watch', CREATE) + more);
    await new Promise((resolve) => open.socket.once('close', resolve));
    expect(open.received).toBe('');
  });
});

describe('HTTP routing', () => {
  it('rejects unknown paths and wrong methods', async () => {
    const unknown = await post('/v3/nosuch', '{}');
    expect([unknown.status, JSON.parse(unknown.body).message]).toEqual([404, 'Not Found']);
    const verb = await call('GET', '/v3/kv/range');
    expect([verb.status, JSON.parse(verb.body).message]).toEqual([501, 'Method Not Allowed']);
    const head = await call('HEAD', '/v3/kv/range');
    expect([head.status, head.body]).toEqual([501, '']);
    const wrong = await post('/version', '');
    expect([wrong.status, wrong.body, wrong.headers['allow']]).toEqual([
      405,
      'Method Not Allowed\n',
      'GET',
    ]);
    const nothing = await call('GET', '/nosuch');
    expect([nothing.status, nothing.body]).toEqual([404, '404 page not found\n']);
    const moved = await call('GET', '/v3?a=b');
    expect([moved.status, moved.headers['location']]).toEqual([307, '/v3/?a=b']);
    const ill = await call('GET', '/health');
    expect([ill.status, ill.headers['x-content-type-options']]).toEqual([503, 'nosniff']);
  });

  it('handles OPTIONS and sets CORS headers for allowed origins', async () => {
    const known = await call('OPTIONS', '/anything', '', { origin: 'http://known' });
    expect(known.status).toBe(200);
    expect(known.headers['content-length']).toBe('0');
    expect(known.headers['access-control-allow-origin']).toBe('http://known');
    const other = await call('GET', '/version', '', { origin: 'http://other' });
    expect(other.headers['access-control-allow-origin']).toBe(undefined);
    const refused = await call('GET', '/version', '', { host: 'evil:1' });
    expect(refused.status).toBe(421);
    expect((await call('GET', '/version', '', { host: '[::1]:1' })).status).toBe(200);
  });

  // The expected encodings are those of etcd 3.7.1.
  it.each([
    ['gzip', 'gzip'],
    ['zstd, gzip', 'gzip'],
    ['deflate , gzip ; q=1', 'gzip'],
    ['identity;q=0.5, gzip', 'gzip'],
    ['gzip, gzip;q=0', 'gzip'],
    ['', undefined],
    ['identity, gzip', undefined],
    ['gzip;q=0.1,identity;q=0.2', undefined],
    ['gzip;q=0.000', undefined],
    ['gzip;q=2', undefined],
    ['*', undefined],
    ['GZIP', undefined],
  ])(
    'responds to /metrics with Accept-Encoding "%s" using Content-Encoding %s',
    async (accepted, encoding) => {
      const headers = { 'accept-encoding': accepted };
      const answer = await fetch(`http://127.0.0.1:${port}/metrics`, { headers });
      expect(answer.headers.get('content-encoding') ?? undefined).toBe(encoding);
      expect(await answer.text()).toBe('m 1\n');
    },
  );

  it('keeps idle connections open and accepts large headers', async () => {
    expect([server.keepAliveTimeout, server.requestTimeout, server.timeout]).toEqual([0, 0, 0]);
    const answer = await call('GET', '/livez', '', { authorization: 'x'.repeat(200_000) });
    expect(answer.body).toBe('ok\n');
    const endless = await call('GET', '/livez', '', { authorization: 'x'.repeat(300_000) });
    expect(endless.status).toBe(431);
  });
});

it('the gateway serves the prefix /v3alpha, except in strict etcd mode', async () => {
  const range = (prefix: string) => post(`/${prefix}/kv/range`, '{"key":"YQ=="}');
  expect(await range('v3alpha')).toMatchObject({ status: 200, body: (await range('v3')).body });
  isStrict = true;
  expect((await range('v3alpha')).status).toBe(404);
  expect((await range('v3beta')).status).toBe(200);
});

it('only Patroni is told 3.4.0 while the cluster version is 3.0.0, except in strict etcd mode', async () => {
  const toldTo = async (agent: string) =>
    JSON.parse((await call('GET', '/version', '', { 'user-agent': agent })).body).etcdcluster;
  expect(await toldTo('Patroni/3.0.2')).toBe('3.7.0');
  clusterVersion = '3.0.0';
  expect([await toldTo('Patroni/3.0.2'), await toldTo('curl')]).toEqual(['3.4.0', '3.0.0']);
  isStrict = true;
  expect(await toldTo('Patroni/3.0.2')).toBe('3.0.0');
});

it('the gateway rejects calls whose client certificate has a common name', async () => {
  certificateUser = 'alice';
  try {
    for (const path of ['/v3/kv/range', '/v3beta/kv/range', '/v3alpha/kv/range']) {
      const { status, body } = await post(path, '{}');
      expect(status).toBe(400);
      expect(body).toBe(
        'CommonName of client sending a request against gateway will be ignored and ' +
          'not used as expected\n',
      );
      const advice = expect.stringContaining('--ext-gateway-cert-auth');
      expect(warnings.splice(0)).toEqual([{ 'common-name': 'alice', advice }]);
    }
    expect((await call('GET', '/version')).status).toBe(200);
  } finally {
    certificateUser = '';
  }
});
