/**
 * Loopback proxies in front of the ports at which a lab's programs call each other. All callers
 * have the same address, so the proxy learns from a connection's first bytes who opened it.
 */

import { once } from 'node:events';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { type Fault, FaultSet } from '../base/fault.ts';

const HEAD_BYTES_MAX = 4096;
/** Limit: callers keep opening connections. TCP would also give up on them. */
const HELD_MS_MAX = 60_000;

/** The caller's name, if these first bytes of its connection show it. */
export type CallerOf = (head: string) => string | undefined;

interface Connection {
  readonly to: string;
  from: string | undefined;
  readonly client: Socket;
  readonly server: Socket;
  /** Opened during a fault. If that holds it, it would never have been established. */
  readonly isLate: boolean;
  heldTimer: NodeJS.Timeout | null;
}

export class PeerProxy {
  readonly #isolated = new FaultSet<string>(() => {
    for (const connection of this.#connections) this.#update(connection);
  });
  readonly #servers: Server[] = [];
  readonly #connections = new Set<Connection>();

  async forward(to: string, port: number, target: number, callerOf: CallerOf): Promise<void> {
    const server = createServer({ noDelay: true }, (client) => {
      const server = connect({ host: '127.0.0.1', port: target, noDelay: true });
      const isLate = this.#isolated.active.length > 0;
      this.#join({ to, from: undefined, client, server, isLate, heldTimer: null }, callerOf);
    });
    await once(server.listen(port, '127.0.0.1'), 'listening');
    // A failed accept affects one connection, which its client retries.
    this.#servers.push(server.on('error', () => undefined));
  }

  /** Connections from and to `name` stay open, but nothing arrives. */
  isolate(name: string): Fault {
    return this.#isolated.add(name);
  }

  /** Whether the connection that its server sees coming from `port` is held. */
  holds(port: number): boolean {
    return [...this.#connections].some((one) => one.server.localPort === port && this.#isHeld(one));
  }

  heal(): void {
    this.#isolated.clear();
  }

  close(): void {
    for (const server of this.#servers.splice(0)) server.close();
    for (const connection of this.#connections) this.#destroy(connection);
  }

  #join(connection: Connection, callerOf: CallerOf): void {
    const { client, server } = connection;
    this.#connections.add(connection);
    let head = '';
    client.on('data', (chunk: Buffer) => {
      if (connection.from !== undefined || head.length >= HEAD_BYTES_MAX) return;
      head += chunk.toString('latin1', 0, HEAD_BYTES_MAX);
      connection.from = callerOf(head);
      if (this.#isHeld(connection)) this.#update(connection);
    });
    for (const [from, to] of [
      [client, server],
      [server, client],
    ] as const) {
      from.on('data', (chunk: Buffer) => {
        if (this.#isHeld(connection)) from.pause().unshift(chunk);
        else if (to.writable && !to.write(chunk)) from.pause();
      });
      to.on('drain', () => from.resume());
      // 'close' follows.
      from.on('error', () => undefined);
      from.on('close', () => this.#update(connection));
    }
    this.#update(connection);
  }

  #isHeld({ from, to }: Connection): boolean {
    return from !== to && this.#isolated.has((name) => name === from || name === to);
  }

  #update(connection: Connection): void {
    const { client, server, isLate, heldTimer } = connection;
    const isClosed = client.destroyed && server.destroyed;
    if (!isClosed && this.#isHeld(connection)) {
      connection.heldTimer ??= setTimeout(() => this.#destroy(connection), HELD_MS_MAX);
    } else if (isClosed || (isLate && heldTimer !== null)) {
      this.#destroy(connection);
    } else {
      clearTimeout(heldTimer ?? undefined);
      connection.heldTimer = null;
      if (client.destroyed) server.destroySoon();
      if (server.destroyed) client.destroySoon();
      client.resume();
      server.resume();
    }
  }

  #destroy(connection: Connection): void {
    clearTimeout(connection.heldTimer ?? undefined);
    connection.client.destroy();
    connection.server.destroy();
    this.#connections.delete(connection);
  }
}
