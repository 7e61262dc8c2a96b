/**
 * A well-behaved client that runs during the fuzzing. It sends a put and a get over gRPC and the
 * gateway each second, and ten requests a second that need only one event loop turn. Its latencies
 * exclude the time that the member waited for a CPU.
 */

import { Agent, request } from 'node:http';
import { type ClientHttp2Session, connect } from 'node:http2';
import { request as requestTls, Agent as TlsAgent } from 'node:https';
import { OWN_PREFIX } from './attack.ts';
import type { Member } from './member.ts';
import { grpcMessage } from './messages.ts';
import { type Door, pause } from './wire.ts';

const RESPONSE_MS_MAX = 20_000;
const OWN_DELAY_MS_MAX = 100;
const KEY = Buffer.from('probe');
const PUT = Buffer.concat([Buffer.from([0x0a, KEY.length]), KEY, Buffer.from([0x12, 1, 0x31])]);
const RANGE = Buffer.concat([Buffer.from([0x0a, KEY.length]), KEY]);

export interface ProbeFigures {
  probes: number;
  failures: number;
  slowest: Record<string, number>;
  /** Answers after which nothing is said, since the fuzzer itself was late. */
  discounted: number;
  texts: string[];
}

export class Probes {
  readonly figures: ProbeFigures = {
    probes: 0,
    failures: 0,
    slowest: {},
    discounted: 0,
    texts: [],
  };
  readonly #member: Member;
  readonly #door: Door;
  readonly #agent: Agent;
  /** Root's token, if authentication is enabled. */
  #token: string | null = null;
  #session: ClientHttp2Session | null = null;
  #isStopped = false;
  #running: Promise<unknown> = Promise.resolve();

  constructor(member: Member, isTls: boolean) {
    this.#member = member;
    this.#door = { port: member.clientPort, isTls };
    this.#agent = isTls
      ? new TlsAgent({ keepAlive: true, rejectUnauthorized: false })
      : new Agent({ keepAlive: true });
  }

  start(): void {
    const requests = async (): Promise<void> => {
      while (!this.#isStopped) {
        await this.#timed('grpc put', () => this.#grpc('/etcdserverpb.KV/Put', PUT));
        await this.#timed('grpc get', () => this.#grpc('/etcdserverpb.KV/Range', RANGE));
        await this.#timed('gateway put', () =>
          this.#json('/v3/kv/put', '{"key":"cA==","value":"MQ=="}'),
        );
        await this.#timed('gateway get', () => this.#json('/v3/kv/range', '{"key":"cA=="}'));
        await pause(1000);
      }
    };
    const turns = async (): Promise<void> => {
      while (!this.#isStopped) {
        await this.#timed('turn', () => this.#json('/version', null));
        await pause(100);
      }
    };
    this.#running = Promise.all([requests(), turns()]);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
    this.#session?.destroy();
    this.#agent.destroy();
  }

  /** Whether a put is answered; never rejects. */
  async works(): Promise<boolean> {
    try {
      await this.#json('/v3/kv/put', '{"key":"cA==","value":"MQ=="}');
      await this.#grpc('/etcdserverpb.KV/Range', RANGE);
      return true;
    } catch {
      return false;
    }
  }

  /** The revision now, and everything before it compacted. */
  async compact(): Promise<void> {
    try {
      const text = await this.#json('/v3/kv/range', '{"key":"cA=="}');
      const { header } = JSON.parse(text) as { header: { revision: string } };
      await this.#json('/v3/kv/compaction', JSON.stringify({ revision: header.revision }));
    } catch {
      // Another compaction was faster, or the member is under attack.
    }
  }

  /** Enables authentication and logs in as root. Returns the token of a restricted user. */
  async secure(): Promise<string> {
    const post = (path: string, request: object): Promise<string> =>
      this.#json(`/v3/auth/${path}`, JSON.stringify(request));
    const base64 = (key: string): string => Buffer.from(key).toString('base64');
    const range = { key: base64(OWN_PREFIX), range_end: base64(OWN_PREFIX.replace('/', '0')) };
    for (const name of ['root', 'few']) {
      await post('user/add', { name, password: name });
      await post('role/add', { name });
      await post('user/grant', { user: name, role: name });
    }
    await post('role/grant', { name: 'few', perm: { permType: 'READWRITE', ...range } });
    await post('enable', {});
    const login = async (name: string): Promise<string> => {
      const answer = await post('authenticate', { name, password: name });
      return (JSON.parse(answer) as { token: string }).token;
    };
    const few = await login('few');
    this.#token = await login('root');
    return few;
  }

  /** The unexpected exceptions that the member's metrics report. */
  async unexpected(): Promise<readonly string[]> {
    const text = await this.#json('/metrics', null).catch((error: Error) => {
      return `etcd_ext_unexpected_errors_total{} is not told: ${error.message}`;
    });
    return text.split('\n').filter((line) => line.startsWith('etcd_ext_unexpected_errors_total{'));
  }

  async #timed(name: string, ask: () => Promise<unknown>): Promise<void> {
    const waitedBefore = this.#member.usage()?.waitedMs ?? 0;
    const started = performance.now();
    const lag = ownLag();
    let error: string | null = null;
    try {
      await ask();
    } catch (cause) {
      error = cause instanceof Error ? cause.message : String(cause);
    }
    const took = performance.now() - started;
    const waited = (this.#member.usage()?.waitedMs ?? 0) - waitedBefore;
    const { figures } = this;
    if (this.#isStopped) return;
    figures.probes++;
    const own = lag();
    const net = Math.round(took - waited - own);
    if (own > OWN_DELAY_MS_MAX) figures.discounted++;
    else figures.slowest[name] = Math.max(figures.slowest[name] ?? 0, net);
    if (error === null) return;
    figures.failures++;
    if (figures.texts.length < 20) figures.texts.push(`${name}: ${error}`);
  }

  #grpc(path: string, message: Buffer): Promise<void> {
    return new Promise((resolve, reject) => {
      const session = this.#connected();
      const timer = setTimeout(() => fail(new Error('no answer')), RESPONSE_MS_MAX);
      const fail = (error: Error): void => {
        clearTimeout(timer);
        session.destroy();
        this.#session = null;
        reject(error);
      };
      const stream = session.request({
        ':method': 'POST',
        ':path': path,
        'content-type': 'application/grpc',
        te: 'trailers',
        ...(this.#token === null ? {} : { token: this.#token }),
      });
      let status = 'none';
      stream.on('response', (headers) => {
        const { 'grpc-status': code, 'grpc-message': text = '' } = headers;
        if (code !== undefined) status = `${String(code)} ${String(text)}`.trim();
      });
      stream.on('trailers', (trailers) => {
        status = `${trailers['grpc-status']} ${trailers['grpc-message'] ?? ''}`.trim();
      });
      stream.on('error', fail);
      stream.on('close', () => {
        clearTimeout(timer);
        if (status === '0') resolve();
        else reject(new Error(`status ${status}`));
      });
      stream.resume();
      stream.end(grpcMessage(message));
    });
  }

  #connected(): ClientHttp2Session {
    const known = this.#session;
    if (known !== null && !known.closed && !known.destroyed) return known;
    const { port, isTls } = this.#door;
    const scheme = isTls ? 'https' : 'http';
    const session = connect(`${scheme}://127.0.0.1:${port}`, { rejectUnauthorized: false });
    session.on('error', () => undefined);
    this.#session = session;
    return session;
  }

  /** A request of the gateway, or without a body any other. */
  #json(path: string, body: string | null): Promise<string> {
    const { port, isTls } = this.#door;
    return new Promise((resolve, reject) => {
      const options = {
        host: '127.0.0.1',
        port,
        path,
        method: body === null ? 'GET' : 'POST',
        agent: this.#agent,
        timeout: RESPONSE_MS_MAX,
        headers: this.#token === null ? {} : { authorization: this.#token },
      };
      const call = (isTls ? requestTls : request)(options, (response) => {
        let text = '';
        response.on('data', (chunk) => {
          text += chunk;
        });
        response.on('end', () => {
          if (response.statusCode === 200) resolve(text);
          else reject(new Error(`${response.statusCode} ${text.slice(0, 200)}`));
        });
        response.on('error', reject);
      });
      call.on('timeout', () => call.destroy(new Error('no answer')));
      call.on('error', reject);
      call.end(body ?? undefined);
    });
  }
}

/** How late the fuzzer's own event loop has been since, in milliseconds. */
function ownLag(): () => number {
  const every = 20;
  let last = performance.now();
  let worst = 0;
  const timer = setInterval(() => {
    const now = performance.now();
    worst = Math.max(worst, now - last - every);
    last = now;
  }, every);
  return () => {
    clearInterval(timer);
    return worst;
  };
}
