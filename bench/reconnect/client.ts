/** A client of the JSON gateway over TLS. It keeps its connections alive, and resumes no session. */

import type { ClientRequest } from 'node:http';
import { Agent, request } from 'node:https';
import type { SecureContext } from 'node:tls';

/** Patroni's default. It gives each of three members a third of it, and half of that to connect. */
export const RETRY_TIMEOUT_MS = 10_000;
export const ATTEMPT_MS = RETRY_TIMEOUT_MS / 3;
export const CONNECT_MS = ATTEMPT_MS / 2;

export interface Call {
  readonly port: number;
  /** The path follows `/v3/`. */
  readonly path: string;
  readonly body: object;
  readonly token?: string;
}

export interface Reply {
  readonly status: number;
  readonly text: string;
}

export class Client {
  readonly #agent: Agent;
  readonly #connectMsMax: number;

  constructor(secureContext: SecureContext, connectMsMax: number) {
    this.#agent = new Agent({ secureContext, keepAlive: true, maxCachedSessions: 0 });
    this.#connectMsMax = connectMsMax;
  }

  /** Sends a request. It emits `close` when it has ended or failed. */
  open({ port, path, body, token }: Call): ClientRequest {
    const sent = request({
      host: '127.0.0.1',
      port,
      method: 'POST',
      path: `/v3/${path}`,
      headers: token ? { authorization: token } : {},
      agent: this.#agent,
    });
    sent.on('error', () => undefined);
    sent.once('socket', (socket) => {
      if (sent.reusedSocket) return;
      const timer = setTimeout(() => sent.destroy(), this.#connectMsMax);
      for (const event of ['secureConnect', 'close']) socket.once(event, () => clearTimeout(timer));
    });
    return sent.end(JSON.stringify(body));
  }

  /** Resolves with null if no whole response arrives in time. */
  post(call: Call, msMax: number): Promise<Reply | null> {
    const sent = this.open(call);
    const timer = setTimeout(() => sent.destroy(), msMax);
    return new Promise<Reply | null>((resolve) => {
      sent.once('error', () => resolve(null));
      sent.once('response', (response) => {
        let text = '';
        response.on('data', (chunk) => {
          text += chunk;
        });
        response.once('end', () => resolve({ status: response.statusCode ?? 0, text }));
        response.once('close', () => resolve(null));
      });
    }).finally(() => clearTimeout(timer));
  }

  closeIdle(): void {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }

  close(): void {
    this.#agent.destroy();
  }
}
