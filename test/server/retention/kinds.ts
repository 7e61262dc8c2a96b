// The kinds of things that members keep, and how to make them keep one more.
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { connect as connectH2 } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { expect, onTestFinished } from 'vitest';
import { WebSocket } from 'ws';
import { must } from '../../../src/base/assert.ts';
import type { EtcdClient } from '../../../src/index.ts';
import { grpcFrame } from '../raw-http2.ts';

export interface Target {
  readonly client: EtcdClient;
  readonly url: string;
}

/** Adds one thing. Returns how many copies of `value` the budgets of each member now count. */
type Step = (name: string, value: string) => Promise<number>;

/** Each member counts a write in its Raft log, and as a staged row or a recent event. */
const WRITE = 2;

const watchJson = (key: string) => JSON.stringify({ create_request: { key: btoa(key) } });

/** A request on a connection of its own, for which the client keeps no buffer. */
function openPost(url: string, path: string, body: string): Socket {
  const { hostname, port } = new URL(url);
  const socket = connect(Number(port), hostname);
  onTestFinished(() => void socket.destroy());
  const head = `POST /v3/${path} HTTP/1.1\r\nHost: ${hostname}\r\nContent-Length: ${body.length}`;
  socket.write(`${head}\r\n\r\n${body}`);
  return socket;
}

/** Corks the member's end of the connection that `open` makes, as if the kernel took no more. */
async function stall(open: () => Promise<Socket>): Promise<void> {
  const accepted: Socket[] = [];
  const note = (message: unknown) => accepted.push((message as { socket: Socket }).socket);
  subscribe('net.server.socket', note);
  const { localPort } = await open().finally(() => unsubscribe('net.server.socket', note));
  const socket = must(
    accepted.find(({ remotePort }) => remotePort === localPort),
    'it was accepted',
  );
  socket.cork();
  onTestFinished(() => void socket.destroy());
}

function unreadPuts(client: EtcdClient, key: string): Step {
  return async (_, value) => {
    await client.put(key, value);
    return WRITE + 1;
  };
}

/** Puts a key and flushes it, so that each read from a disk makes a copy in Node's pool. */
async function putFlushed({ client, url }: Target, key: string): Promise<void> {
  await client.put(key, '');
  await client.maintenance.defragment(url);
}

/** Each step adds a call to a queue whose holder never leaves. */
async function waiters(target: Target, path: string): Promise<Step> {
  const name = `${target.url}/${path}`;
  await putFlushed(target, `${name}/holder`);
  const queue = target.client.watch({ prefix: `${name}/` });
  await queue.ready();
  return async () => {
    openPost(target.url, path, JSON.stringify({ name: btoa(name) }));
    await queue.next();
    return 0;
  };
}

/** Watches a key on a connection of its own, whose window admits no response. */
async function openGrpcWatch(url: string, key: string): Promise<void> {
  const session = connectH2(url, { settings: { initialWindowSize: 0 } });
  onTestFinished(() => session.destroy());
  const stream = session.request({
    ':method': 'POST',
    ':path': '/etcdserverpb.Watch/Watch',
    'content-type': 'application/grpc',
  });
  // The key is field 1 of `create_request`, which is field 1 of the message.
  stream.write(grpcFrame(Buffer.of(0x0a, key.length + 2, 0x0a, key.length, ...Buffer.from(key))));
  await once(stream, 'response');
}

export const KINDS: Record<string, (target: Target) => Promise<Step> | Step> = {
  'entries and recent events': async ({ client }) => {
    await client.watch('idle').ready();
    return async (name, value) => {
      await client.put(name, value);
      await client.delete(name);
      return WRITE;
    };
  },
  leases:
    ({ client }) =>
    async () => {
      await client.rpc.leaseGrant({ ttl: 600 });
      return 0;
    },
  roles:
    ({ client }) =>
    async (name) => {
      await client.auth.addRole(name);
      return 0;
    },
  'v2 nodes':
    ({ url }) =>
    async (name, value) => {
      // As in etcd, the first request line of a connection has at most 4 KiB.
      const body = new URLSearchParams({ value });
      const response = await fetch(`${url}/v2/keys/${name}`, { method: 'PUT', body });
      expect(await response.json()).toMatchObject({ action: 'set' });
      // The node and its event each have a row.
      return WRITE + 1;
    },
  watchers:
    ({ url }) =>
    async (name) => {
      await once(openPost(url, 'watch', watchJson(name)), 'data');
      return 0;
    },
  'waiting locks': (target) => waiters(target, 'lock/lock'),
  'waiting campaigns': (target) => waiters(target, 'election/campaign'),
  'observers of elections': async (target) => {
    await putFlushed(target, 'office/leader');
    const body = JSON.stringify({ name: btoa('office') });
    return async () => {
      await once(openPost(target.url, 'election/observe', body), 'data');
      return 0;
    };
  },
  'gRPC connections':
    ({ url }) =>
    async (name) => {
      await openGrpcWatch(url, name);
      return 0;
    },
  'unread gRPC responses': async ({ client, url }) => {
    await openGrpcWatch(url, 'grpc');
    return unreadPuts(client, 'grpc');
  },
  'unread JSON responses': async ({ client, url }) => {
    await stall(async () => {
      const socket = openPost(url, 'watch', watchJson('json'));
      await once(socket, 'data');
      return socket;
    });
    return unreadPuts(client, 'json');
  },
  'unread WebSocket responses': async ({ client, url }) => {
    await stall(async () => {
      const webSocket = new WebSocket(`${url}/v3/watch`);
      onTestFinished(() => webSocket.terminate());
      webSocket.once('open', () => webSocket.send(watchJson('ws')));
      const [{ socket }] = await once(webSocket, 'upgrade');
      await once(webSocket, 'message');
      return socket;
    });
    return unreadPuts(client, 'ws');
  },
};
