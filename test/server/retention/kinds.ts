// The kinds of things that members keep, and how to make them keep one more.
import { once } from 'node:events';
import { Agent } from 'node:http';
import { connect as connectH2 } from 'node:http2';
import { connect, Socket } from 'node:net';
import { connect as connectTls, type SecureContext } from 'node:tls';
import { expect, onTestFinished, vi } from 'vitest';
import { WebSocket } from 'ws';
import { must } from '../../../src/base/assert.ts';
import {
  type ConnectOptions,
  connect as connectClient,
  type EtcdClient,
} from '../../../src/index.ts';
import { alpnProtocols } from '../../../src/tls/alpn.ts';
import { v2 } from '../../support/v2.ts';
import { grpcFrame } from '../raw-http2.ts';

export interface Target {
  readonly client: EtcdClient;
  readonly url: string;
  readonly connectOptions: ConnectOptions;
  /** It is set if the member requires TLS. */
  readonly secureContext: SecureContext | undefined;
}

/** Adds one thing. Returns how many copies of `value` the budgets of each member now count. */
type Step = (name: string, value: string) => Promise<number>;

/** Each member counts a write in its Raft log, and as a staged row or a recent event. */
const WRITE = 2;

const watchJson = (key: string) => JSON.stringify({ create_request: { key: btoa(key) } });

/** Opens a connection for which the client keeps no buffer. */
function dial({ url, secureContext }: Target, protocol = 'http/1.1'): Socket {
  const address = { host: '127.0.0.1', port: Number(new URL(url).port) };
  const socket = secureContext
    ? connectTls({ ...address, secureContext, ALPNProtocols: alpnProtocols([protocol]) })
    : connect(address);
  onTestFinished(() => void socket.destroy());
  return socket;
}

/** Sends a request on a connection of its own. */
function openPost(target: Target, path: string, body: string): Socket {
  const socket = dial(target);
  const head = `POST /v3/${path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}`;
  socket.write(`${head}\r\n\r\n${body}`);
  return socket;
}

/** Corks the member's end of the connection that `open` makes, as if the kernel took no more. */
async function stall(open: () => Promise<Socket>): Promise<void> {
  // Over TLS, the socket to which the member writes is not the one that it has accepted.
  const write = vi.spyOn(Socket.prototype, 'write');
  onTestFinished(() => write.mockRestore());
  const client = await open();
  const isOtherEnd = (socket: Socket) =>
    socket.remotePort === client.localPort && 'encrypted' in socket === 'encrypted' in client;
  const socket = must(
    (write.mock.contexts as Socket[]).find(isOtherEnd),
    'the member has responded',
  );
  write.mockRestore();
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
    openPost(target, path, JSON.stringify({ name: btoa(name) }));
    await queue.next();
    return 0;
  };
}

/** Watches a key on a connection of its own, whose window admits no response. */
async function openGrpcWatch(target: Target, key: string): Promise<void> {
  const session = connectH2(target.url, {
    createConnection: () => dial(target, 'h2'),
    settings: { initialWindowSize: 0 },
  });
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
  'v2 nodes': (target) => {
    const agent = new Agent({ keepAlive: true });
    agent.createConnection = () => dial(target);
    return async (name, value) => {
      // As in etcd, the first request line of a connection has at most 4 KiB.
      const body = `value=${value}`;
      const { status } = await v2(new URL(target.url).host, `PUT /keys/${name}`, { body, agent });
      expect(status).toBe(201);
      // The node and its event each have a row.
      return WRITE + 1;
    };
  },
  watchers: (target) => async (name) => {
    await once(openPost(target, 'watch', watchJson(name)), 'data');
    return 0;
  },
  'waiting locks': (target) => waiters(target, 'lock/lock'),
  'waiting campaigns': (target) => waiters(target, 'election/campaign'),
  'observers of elections': async (target) => {
    await putFlushed(target, 'office/leader');
    const body = JSON.stringify({ name: btoa('office') });
    return async () => {
      await once(openPost(target, 'election/observe', body), 'data');
      return 0;
    };
  },
  'gRPC connections': (target) => async (name) => {
    await openGrpcWatch(target, name);
    return 0;
  },
  "the client's connections":
    ({ url, connectOptions }) =>
    async (name) => {
      const client = connectClient(url, connectOptions);
      onTestFinished(() => client.close());
      await client.get(name);
      return 0;
    },
  'unread gRPC responses': async (target) => {
    await openGrpcWatch(target, 'grpc');
    return unreadPuts(target.client, 'grpc');
  },
  'unread JSON responses': async (target) => {
    await stall(async () => {
      const socket = openPost(target, 'watch', watchJson('json'));
      await once(socket, 'data');
      return socket;
    });
    return unreadPuts(target.client, 'json');
  },
  'unread WebSocket responses': async (target) => {
    await stall(async () => {
      const webSocket = new WebSocket(`${target.url}/v3/watch`, {
        createConnection: () => dial(target),
      });
      onTestFinished(() => webSocket.terminate());
      webSocket.once('open', () => webSocket.send(watchJson('ws')));
      const [{ socket }] = await once(webSocket, 'upgrade');
      await once(webSocket, 'message');
      return socket;
    });
    return unreadPuts(target.client, 'ws');
  },
};
