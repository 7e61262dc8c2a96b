/** A model of how Patroni 4.1 calls etcd: its timeouts, its changes of member and its logins. */

import type { ClientRequest } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import type { SecureContext } from 'node:tls';
import { ATTEMPT_MS, Client, CONNECT_MS, type Reply } from './client.ts';
import { PASSWORD } from './members.ts';

const LOGIN = 'auth/authenticate';

export interface SessionOptions {
  readonly context: SecureContext;
  /** The session tries the members in this order. */
  readonly ports: readonly [number, ...number[]];
  readonly user: string;
  /** Only the first member gets this token, since a simple token expires where it is not used. */
  readonly firstToken: string;
  readonly signal: AbortSignal;
}

export class Session {
  logins = 0;
  /** A watch is 'sent' until its member has confirmed it. */
  watchState: 'none' | 'sent' | 'created' = 'none';
  readonly #options: SessionOptions;
  readonly #client: Client;
  #port: number;
  #token: string | undefined;
  #mustLogIn = false;
  #watch: ClientRequest | undefined;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#client = new Client(options.context, CONNECT_MS);
    this.#port = options.ports[0];
    options.signal.addEventListener('abort', () => this.#client.close());
  }

  /** With a deadline, a call tries one member after the other. Without, it tries only one. */
  async call(path: string, body: object, deadlineMs?: number) {
    for (let isRepeated = false; ; isRepeated = true) {
      if (this.#mustLogIn) await this.#logIn(deadlineMs);
      const { status, text } = await this.#anyMember(path, body, deadlineMs);
      if (status === 200 && !text.startsWith('{"error"')) {
        return JSON.parse(text.replace(/\n.*/s, ''));
      }
      if (!text.includes('invalid auth token')) throw new Error(text);
      this.#mustLogIn = true;
      const givesUp = deadlineMs === undefined ? isRepeated : deadlineMs - performance.now() < 500;
      if (givesUp) throw new Error(text);
    }
  }

  /** Resolves when the watch has ended. */
  async watch(request: object): Promise<void> {
    this.#options.signal.throwIfAborted();
    const port = this.#port;
    const body = { create_request: request };
    const watch = this.#client.open({ port, path: 'watch', body, token: this.#tokenAt(port) });
    this.#watch = watch;
    this.watchState = 'sent';
    watch.once('response', (response) =>
      response.setEncoding('latin1').on('data', (text: string) => {
        if (/"canceled"|"error"/.test(text)) watch.destroy();
        else if (text.includes('"created"') && !watch.destroyed) this.watchState = 'created';
      }),
    );
    await new Promise((resolve) => watch.once('close', resolve));
    this.watchState = 'none';
  }

  async #logIn(deadlineMs: number | undefined): Promise<void> {
    const body = { name: this.#options.user, password: PASSWORD };
    const { status, text } = await this.#anyMember(LOGIN, body, deadlineMs);
    if (status !== 200) throw new Error(text);
    this.#token = JSON.parse(text).token;
    this.#mustLogIn = false;
    this.logins++;
  }

  async #anyMember(path: string, body: object, deadlineMs: number | undefined): Promise<Reply> {
    const { ports, signal } = this.#options;
    for (let msMax = ATTEMPT_MS; ;) {
      const first = this.#port;
      const others = ports.filter((port) => port !== first);
      for (const port of [first, ...others]) {
        const reply = await this.#attempt(port, path, body, msMax);
        if (reply !== null && port !== first) {
          this.#moveTo(port);
          await this.#attempt(port, 'cluster/member/list', {}, ATTEMPT_MS);
        }
        if (reply !== null) return reply;
        if (deadlineMs === undefined) break;
      }
      if (deadlineMs === undefined) {
        this.#moveTo(others[0] ?? first);
        throw new Error('the member did not respond');
      }
      await sleep(200 + Math.random() * 800, undefined, { signal });
      const leftMs = deadlineMs - performance.now();
      if (leftMs < 1000) {
        this.#watch?.destroy();
        throw new Error('no member responded');
      }
      msMax = Math.max(1000, leftMs / ports.length);
    }
  }

  async #attempt(port: number, path: string, body: object, msMax: number): Promise<Reply | null> {
    this.#options.signal.throwIfAborted();
    const token = path === LOGIN ? '' : this.#tokenAt(port);
    const reply = await this.#client.post({ port, path, body, token }, msMax);
    if (reply !== null && reply.status !== 503) return reply;
    this.#client.closeIdle();
    return null;
  }

  #moveTo(port: number): void {
    this.#port = port;
    this.#watch?.destroy();
  }

  #tokenAt(port: number): string {
    const { ports, firstToken } = this.#options;
    return this.#token ?? (port === ports[0] ? firstToken : 'expired.1');
  }
}
