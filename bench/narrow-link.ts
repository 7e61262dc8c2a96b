/** Relays at the peer URLs that count the bytes sent to one member, and limit their rate. */

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';

/** The link makes up for this much idle time, so that late timers do not lower its rate. */
const BURST_MS = 5;

export class NarrowLink {
  /** The bytes that have crossed the link since `narrowTo`. */
  bytes = 0;
  readonly #servers: Server[] = [];
  readonly #bytesPerMs: number;
  #member: { readonly peerUrl: string; readonly advertisedUrl: string } | undefined;
  #freeAtMs = 0;

  constructor(bitsPerSecond: number) {
    this.#bytesPerMs = bitsPerSecond / 8000;
  }

  /** Affects the connections that are opened from now on. */
  narrowTo(peerUrl: string, advertisedUrl: string): void {
    this.#member = { peerUrl, advertisedUrl };
  }

  /** Returns the URL of a new relay to `peerUrl`. */
  async forward(peerUrl: string): Promise<string> {
    const { hostname: host, port } = new URL(peerUrl);
    const server = createServer({ noDelay: true }, (caller) => {
      const callee = connect({ host, port: Number(port), noDelay: true });
      const member = this.#member;
      // A member receives most Raft messages on streams that it opens, whose requests name its URL.
      let isMembersStream = false;
      caller.once('data', (head: Buffer) => {
        isMembersStream = member !== undefined && head.includes(member.advertisedUrl);
      });
      this.#carry(caller, callee, () => peerUrl === member?.peerUrl);
      this.#carry(callee, caller, () => isMembersStream);
    });
    this.#servers.push(server);
    await once(server.listen(0, host).unref(), 'listening');
    return `http://${host}:${(server.address() as AddressInfo).port}`;
  }

  close(): void {
    for (const server of this.#servers) server.close();
  }

  #carry(from: Socket, to: Socket, isNarrow: () => boolean): void {
    const cross = (chunk: Buffer): Promise<void> => this.#cross(chunk);
    async function* paced(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
      for await (const chunk of chunks) {
        if (isNarrow()) await cross(chunk);
        yield chunk;
      }
    }
    // A member that stops resets its connections.
    pipeline(from, paced, to).catch(() => undefined);
  }

  async #cross({ length }: Buffer): Promise<void> {
    const nowMs = performance.now();
    this.#freeAtMs = Math.max(this.#freeAtMs, nowMs - BURST_MS) + length / this.#bytesPerMs;
    if (this.#freeAtMs > nowMs) await sleep(this.#freeAtMs - nowMs);
    this.bytes += length;
  }
}
