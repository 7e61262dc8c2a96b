/** Stub members on loopback, each with only a peer transport and its listener. */

import type { Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Clock } from '../../src/base/ports.ts';
import type { ClusterId, MemberId } from '../../src/base/types.ts';
import type { LogFields } from '../../src/log/log.ts';
import type { PeerLog, PeerObserver } from '../../src/peer/context.ts';
import type { Dialer } from '../../src/peer/dialer.ts';
import type { PeerApi } from '../../src/peer/server.ts';
import { createPeerServer } from '../../src/peer/server.ts';
import { Transport } from '../../src/peer/transport.ts';
import { systemClock } from '../../src/platform/clock.ts';
import type { Message } from '../../src/raft/messages.ts';
import type { PeerEvents, SnapMessage } from '../../src/raft/peers.ts';
import type { HandClock } from './hand-clock.ts';
import { quietBoundary } from './unexpected.ts';
import { eventually } from './until.ts';

export const CLUSTER = 0xcafe_f00d_0123_4567n as ClusterId;

export const silentApi: PeerApi = {
  clusterId: CLUSTER,
  members: () => '[]\n',
  version: () => '{}',
  promote: () => Promise.reject(new Error('not asked for')),
  leaseKeepAlive: () => Promise.reject(new Error('not asked for')),
  leaseTimeToLive: () => Promise.reject(new Error('not asked for')),
  hashKv: () => Promise.reject(new Error('not asked for')),
  downgradeEnabled: () => Promise.resolve(false),
};

export interface NodeOptions {
  readonly id: bigint;
  readonly clusterId?: ClusterId;
  readonly clock?: Clock;
  readonly observer?: PeerObserver;
  readonly dialer?: Dialer;
  readonly api?: PeerApi;
  readonly port?: number;
  readonly snapshot?: PeerEvents['snapshot'];
}

export interface Line {
  readonly msg: string;
  readonly fields: LogFields;
}

export class TransportNode {
  readonly id: MemberId;
  readonly transport: Transport;
  readonly server: Server;
  readonly url: string;
  readonly received: Message[] = [];
  readonly unreachable: MemberId[] = [];
  readonly lines: readonly Line[];
  removed = 0;

  private constructor(
    options: NodeOptions,
    parts: {
      readonly server: Server;
      readonly transport: Transport;
      readonly lines: Line[];
    },
  ) {
    const { server, transport, lines } = parts;
    this.lines = lines;
    this.id = options.id as MemberId;
    this.server = server;
    this.transport = transport;
    this.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  }

  static async start(options: NodeOptions): Promise<TransportNode> {
    const peerUrls: string[] = [];
    const lines: Line[] = [];
    const write: PeerLog['info'] = (msg, fields = {}) => {
      lines.push({ msg, fields });
    };
    const transport = new Transport({
      holdsCommits: true,
      memberId: options.id as MemberId,
      clusterId: options.clusterId ?? CLUSTER,
      peerUrls,
      dialTimeoutMs: 2000,
      heartbeatMs: 100,
      clock: options.clock ?? systemClock,
      log: { debug: write, info: write, warn: write, error: write },
      ...(options.observer === undefined ? {} : { observer: options.observer }),
      ...(options.dialer === undefined ? {} : { dialer: options.dialer }),
      boundary: quietBoundary(),
    });
    const server = createPeerServer(transport, options.api ?? silentApi);
    await new Promise<void>((resolve) => {
      server.listen(options.port ?? 0, '127.0.0.1', resolve);
    });
    const node = new TransportNode(options, { server, transport, lines });
    peerUrls.push(node.url);
    transport.start({
      message: (message) => node.received.push(message),
      unreachable: (id) => node.unreachable.push(id),
      snapshot: options.snapshot ?? ((message, body) => node.#drain(message, body)),
      removed: () => node.removed++,
    });
    return node;
  }

  get port(): number {
    return Number(new URL(this.url).port);
  }

  knows(...others: readonly TransportNode[]): void {
    const members = [this, ...others].map(({ id, url }) => ({ id, peerUrls: [url] }));
    this.transport.setMembers(members, new Set());
  }

  /** How often `other` has dialled this one for messages, over both streams. */
  streamsTo(other: { readonly id: MemberId }): number {
    const id = other.id.toString(16);
    return this.lines.filter(
      ({ msg, fields }) => msg === 'set message encoder' && fields['to'] === id,
    ).length;
  }

  isActive(other: { readonly id: MemberId }): boolean {
    return this.transport.activeSinceMs(other.id) !== null;
  }

  async close(): Promise<void> {
    await this.transport.close();
    await new Promise<void>((resolve) => {
      this.server.close(() => resolve());
      this.server.closeAllConnections();
    });
  }

  async #drain(message: SnapMessage, body: AsyncIterable<Uint8Array>): Promise<void> {
    for await (const _ of body) {
      // Drain the body.
    }
    this.received.push(message);
  }
}

/** Cleanup functions, which `closeAll` runs. */
export const cleanups: (() => Promise<void>)[] = [];

/** Starts a node, which `closeAll` stops. */
export async function start(options: NodeOptions): Promise<TransportNode> {
  const node = await TransportNode.start(options);
  cleanups.push(async () => {
    await node.close();
  });
  return node;
}

export async function closeAll(): Promise<void> {
  for (const cleanup of cleanups.splice(0)) await cleanup();
}

/** Makes the nodes peers, and waits until each has opened both streams to every other. */
export async function meet(...nodes: readonly TransportNode[]): Promise<void> {
  for (const node of nodes) node.knows(...nodes.filter((other) => other !== node));
  await streams(...nodes);
}

/** Waits until each node has opened at least two streams to every other since it started. */
export async function streams(...nodes: readonly TransportNode[]): Promise<void> {
  await eventually(() =>
    nodes.every((node) => nodes.every((other) => node === other || node.streamsTo(other) >= 2)),
  );
}

/** Advances the clock until `holds` returns true, leaving real time for socket I/O. */
export async function pass(clock: HandClock, holds: () => boolean): Promise<void> {
  while (!holds()) {
    await clock.advance(50);
    for (let i = 0; i < 20; i++) await clock.settle();
  }
}

export async function two(
  options: Partial<NodeOptions> = {},
): Promise<[TransportNode, TransportNode]> {
  const nodes = [
    await start({ id: 0xa1n, ...options }),
    await start({ id: 0xb2n, ...options }),
  ] as const;
  await meet(...nodes);
  return [...nodes];
}

export function heartbeat(
  from: TransportNode,
  to: { readonly id: MemberId },
  commit: number,
): Message {
  const context = Buffer.from('ctx');
  return { type: 'heartbeat', from: from.id, to: to.id, term: 7, commit, context };
}

export function append(
  from: TransportNode,
  to: { readonly id: MemberId },
  index: number,
  bytes = 100,
): Message {
  const data = Buffer.alloc(bytes, index);
  const entries = [{ type: 'normal', term: 7, index: index + 1, data }] as const;
  const [term, logTerm] = [7, 7];
  return { type: 'app', from: from.id, to: to.id, term, index, logTerm, entries, commit: index };
}
