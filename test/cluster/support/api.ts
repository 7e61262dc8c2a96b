// A test client for one member's gRPC API, with plain message objects and a timeout on every call.

import { Metadata } from '@grpc/grpc-js';
import { type BidiStream, GrpcClient } from '../../compat/client.ts';
import { decode, type Message, method } from '../../compat/proto.ts';

const CALL_MS_MAX = 5_000;

export type Reply =
  | { readonly ok: true; readonly message: Message }
  | { readonly ok: false; readonly code: number; readonly text: string };

export class Api {
  readonly #client: GrpcClient;
  readonly #metadata = new Metadata();

  constructor(endpoint: string, callMsMax = CALL_MS_MAX) {
    this.#client = new GrpcClient(endpoint, callMsMax);
  }

  async call(name: string, request: Message): Promise<Reply> {
    const { code, text, messages } = await this.#client.unary(name, request, this.#metadata);
    if (code !== 0) return { ok: false, code, text };
    const bytes = messages[0] ?? Buffer.alloc(0);
    return { ok: true, message: decode(method(name).response, bytes) };
  }

  /** Returns the response, or throws if the call fails. */
  async must(name: string, request: Message): Promise<Message> {
    const reply = await this.call(name, request);
    if (reply.ok) return reply.message;
    throw new Error(`${name} ${JSON.stringify(request)}: ${reply.code} ${reply.text}`);
  }

  /** Makes the later calls as this user. */
  async login(name: string, password: string): Promise<void> {
    this.#metadata.remove('token');
    const { token } = await this.must('Auth/Authenticate', { name, password });
    this.#metadata.set('token', String(token));
  }

  watch(): BidiStream {
    return this.#client.bidi('Watch/Watch', this.#metadata);
  }

  close(): void {
    this.#client.close();
  }
}

export interface Header {
  readonly memberId: string;
  readonly revision: number;
  readonly raftTerm: number;
}

export function headerOf(message: Message): Header {
  const header = (message['header'] ?? {}) as Message;
  return {
    memberId: String(header['member_id'] ?? ''),
    revision: Number(header['revision'] ?? 0),
    raftTerm: Number(header['raft_term'] ?? 0),
  };
}
