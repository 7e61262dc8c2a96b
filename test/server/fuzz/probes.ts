/**
 * A well-behaved client that runs during the fuzzing. It sends a put and a get over gRPC and the
 * gateway each second, and ten requests a second that need only one event loop turn. Its latencies
 * exclude the time that the member waited for a CPU.
 */

import { Agent, request } from 'node:http';
import { request as requestTls, Agent as TlsAgent } from 'node:https';
import { keyOf } from '../../../src/client/kv/pairs.ts';
import { type Method, unaryMethods } from '../../../src/client/rpc.ts';
import { Connection } from '../../support/grpc.ts';
import { OWN_PREFIX } from './attack.ts';
import type { Member } from './member.ts';
import { type Door, pause } from './wire.ts';

const RESPONSE_MS_MAX = 20_000;
const OWN_DELAY_MS_MAX = 100;
const KEY = keyOf('probe');
const VALUE = Buffer.from('1');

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
  #connection: Connection | null = null;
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
        await this.#timed('grpc put', () =>
          this.#grpc(unaryMethods.put, { key: KEY, value: VALUE }),
        );
        await this.#timed('grpc get', () => this.#grpc(unaryMethods.range, { key: KEY }));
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
    this.#connection?.close();
    this.#agent.destroy();
  }

  /** Whether a put is answered; never rejects. */
  async works(): Promise<boolean> {
    try {
      await this.#json('/v3/kv/put', '{"key":"cA==","value":"MQ=="}');
      await this.#grpc(unaryMethods.range, { key: KEY });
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
    this.#connection?.close();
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

  #grpc<Req>(method: Method<Req, unknown>, message: NoInfer<Partial<Req>>): Promise<unknown> {
    if (this.#connection === null || this.#connection.isClosed) {
      const { port, isTls } = this.#door;
      const url = `${isTls ? 'https' : 'http'}://127.0.0.1:${port}`;
      this.#connection = new Connection(url, { rejectUnauthorized: false }, this.#token);
    }
    return this.#connection.call(method, message, RESPONSE_MS_MAX);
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
