/**
 * Proxies in front of the ports at which members, or a lab's other programs, call each other. On
 * loopback all callers have the same address, so the proxy learns from a request's first bytes who
 * has sent it.
 */

import { once } from 'node:events';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { clearTimeout, setTimeout } from 'node:timers';
import { type Fault, FaultSet } from '../base/fault.ts';
import { Flow, type Shape } from './flow.ts';

const HEAD_BYTES_MAX = 4096;
/** Limit: held connections are dropped after this time, as in TCP, so that they do not pile up. */
const HELD_MS_MAX = 60_000;

/**
 * The bytes that start TLS to PostgreSQL: after an SSLRequest, or directly with ALPN. An encrypted
 * connection may be for replication, so it is treated as such.
 */
const POSTGRES_TLS = '\0\0\0\x08\x04\xd2\x16\x2f\x16';
const POSTGRES_ALPN = '\0\x0b\x0apostgresql';

interface Address {
  readonly host: string;
  readonly port: number;
}

/** The caller's name, if these first bytes of its connection, or its socket, show it. */
export type CallerOf = (head: string, accepted: Socket) => Name | Promise<Name>;

type Name = string | undefined;

/** Identifies a member by its advertised peer port, which each request with Raft messages names. */
export function memberCalling(
  nameAt: (peerPort: number) => string | undefined,
): (head: string) => string | undefined {
  return (head) => nameAt(Number(/^x-peerurls: \S+:(\d+)\r/im.exec(head)?.[1]));
}

interface Route {
  /** The node or member that opened the connection. Undefined until the proxy has identified it. */
  from: string | undefined;
  readonly to: string;
  isReplication: boolean;
  /**
   * How long a fault may block the connection before the proxy closes it. This emulates the
   * caller's TCP keepalive, which never times out here because the kernel answers its probes.
   */
  readonly silentMsMax?: number | undefined;
}

/**
 * A fault on connections. `isHeld` blocks both directions, while the delay and the rate apply only
 * to data from the server.
 */
export interface Rule extends Partial<Shape> {
  readonly matches: (route: Readonly<Route>) => boolean;
  readonly requestDelayMs?: number;
  /** Is called for each chunk of data that arrives on a matching connection. */
  readonly onHit?: () => void;
}

interface Connection extends Route {
  readonly requests: Flow;
  readonly responses: Flow;
  readonly client: Socket;
  readonly server: Socket;
  /**
   * The faults that were active when the connection opened. A connection that one of them blocked
   * from the start is closed, not resumed, when the block ends.
   */
  readonly initialRules: readonly Rule[];
  heldTimer: NodeJS.Timeout | null;
  /** Requests wait while the caller is looked up, because a fault may have to block them. */
  isLookingUp: boolean;
}

/** Its sockets do not keep the process alive. */
export class PeerProxy {
  readonly #rules = new FaultSet<Rule>(() => {
    for (const connection of this.#connections) this.#update(connection);
  });
  readonly #servers: Server[] = [];
  readonly #connections = new Set<Connection>();

  forward(to: string, port: number, target: number, callerOf: CallerOf): Promise<void> {
    return this.#listen({ host: '127.0.0.1', port }, (client) => {
      const server = connect({ host: '127.0.0.1', port: target, noDelay: true });
      this.#join({ from: undefined, to }, client, server, callerOf);
    });
  }

  /**
   * Listens on `at` for connections to the node or member `to`, and identifies each caller by its
   * IP address. `dial` maps that IP address to the caller's name and the address to forward to.
   */
  intercept(
    to: string,
    at: Address,
    dial: (
      address: string,
    ) => Address & Pick<Route, 'from' | 'silentMsMax'> & { readonly localAddress?: string },
  ): Promise<void> {
    return this.#listen(at, (client) => {
      if (client.remoteAddress === undefined) return void client.destroy();
      const { from, silentMsMax, ...target } = dial(client.remoteAddress);
      const server = connect({ ...target, noDelay: true });
      this.#join({ from, to, silentMsMax }, client, server, () => from);
    });
  }

  /** Connections from and to `name` stay open, but nothing arrives. */
  isolate(name: string): Fault {
    const matches: Rule['matches'] = ({ from, to }) => from !== to && [from, to].includes(name);
    return this.add({ matches, isHeld: true });
  }

  add(rule: Rule): Fault {
    return this.#rules.add(rule);
  }

  /** The route of the connection that `to` sees coming from `port`. */
  routeAt(to: string, port: number): Readonly<Route> | undefined {
    return [...this.#connections].find((one) => one.to === to && one.server.localPort === port);
  }

  /** Drops the WAL from `node` that a fault has held back, as if it had never been sent. */
  discardWalOf(node: string): void {
    for (const { to, isReplication, responses } of this.#connections) {
      if (to === node && isReplication) responses.discard();
    }
  }

  heal(): void {
    this.#rules.clear();
  }

  close(): void {
    for (const server of this.#servers.splice(0)) server.close();
    for (const connection of this.#connections) this.#destroy(connection);
  }

  async #listen({ host, port }: Address, accept: (client: Socket) => void): Promise<void> {
    const server = createServer({ noDelay: true }, accept);
    await once(server.listen(port, host).unref(), 'listening');
    // A failed accept affects one connection, which its client retries.
    this.#servers.push(server.on('error', () => undefined));
  }

  #join(route: Omit<Route, 'isReplication'>, client: Socket, server: Socket, callerOf: CallerOf) {
    let head = '';
    // Added before the `Flow`'s listener, so that the route is known before data is forwarded.
    client.on('data', (chunk: Buffer) => {
      // An HTTP connection may carry many requests that name no caller, before one that does.
      if (/^(GET|POST) /.test(chunk.toString('latin1', 0, 'POST '.length))) head = '';
      if (connection.isReplication || head.length >= HEAD_BYTES_MAX) return;
      head += chunk.toString('latin1', 0, HEAD_BYTES_MAX);
      if (connection.from === undefined && !connection.isLookingUp) {
        this.#identify(connection, callerOf(head, client));
      }
      connection.isReplication =
        head.includes('\0replication\0') ||
        head.includes(POSTGRES_TLS) ||
        head.includes(POSTGRES_ALPN);
      this.#update(connection);
    });
    const connection: Connection = {
      ...route,
      isReplication: false,
      client,
      server,
      heldTimer: null,
      isLookingUp: false,
      initialRules: this.#rules.active.map(({ rule }) => rule),
      requests: new Flow(client, server, () => this.#shapeOf(connection, true)),
      responses: new Flow(server, client, () => this.#shapeOf(connection, false)),
    };
    this.#connections.add(connection);
    for (const socket of [client, server]) {
      // Errors can be ignored, because 'close' follows each one and is handled.
      socket.on('error', () => undefined).on('close', () => this.#update(connection));
      socket.unref().on('data', () => {
        for (const { rule } of this.#rules.active) if (rule.matches(connection)) rule.onHit?.();
      });
    }
    this.#update(connection);
  }

  #identify(connection: Connection, caller: ReturnType<CallerOf>): void {
    connection.isLookingUp = typeof caller === 'object';
    if (typeof caller !== 'object') {
      connection.from = caller;
      return;
    }
    void caller.then((name) => {
      this.#identify(connection, name);
      this.#update(connection);
    });
  }

  #shapeOf(route: Connection, isRequest: boolean): Shape {
    let isHeld = route.isLookingUp;
    let delayMs = 0;
    let bytesPerSecond = Infinity;
    for (const { rule } of this.#rules.active) {
      if (!rule.matches(route)) continue;
      isHeld ||= rule.isHeld === true;
      delayMs += (isRequest ? rule.requestDelayMs : rule.delayMs) ?? 0;
      if (!isRequest) bytesPerSecond = Math.min(bytesPerSecond, rule.bytesPerSecond ?? Infinity);
    }
    return { isHeld, delayMs, bytesPerSecond };
  }

  #update(connection: Connection): void {
    const { client, server, initialRules, heldTimer, silentMsMax = HELD_MS_MAX } = connection;
    const isClosed = client.destroyed && server.destroyed;
    if (!isClosed && this.#shapeOf(connection, true).isHeld) {
      connection.heldTimer ??= setTimeout(() => this.#destroy(connection), silentMsMax).unref();
    } else if (isClosed || initialRules.some((rule) => rule.isHeld && rule.matches(connection))) {
      this.#destroy(connection);
    } else {
      clearTimeout(heldTimer ?? undefined);
      connection.heldTimer = null;
      connection.requests.flush();
      connection.responses.flush();
    }
  }

  #destroy(connection: Connection): void {
    clearTimeout(connection.heldTimer ?? undefined);
    connection.client.destroy();
    connection.server.destroy();
    connection.requests.discard();
    connection.responses.discard();
    this.#connections.delete(connection);
  }
}
