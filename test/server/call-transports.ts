// Every way to call a method of the v3 API. The callers make no retries, and leave an endless
// stream after its first response.
import { once } from 'node:events';
import { Agent, request } from 'node:http';
import { createInterface } from 'node:readline';
import { WebSocket } from 'ws';
import { systemRuntime } from '../../src/client/system-runtime.ts';
import { wireFromJson } from '../../src/codec/json.ts';
import type { MethodSchema } from '../../src/codec/schema.ts';
import { startProxy } from '../support/proxies.ts';

/** `error` is empty after a success, and `text` has the keys and values of the responses. */
export interface Outcome {
  readonly error: string;
  readonly text: string;
}

/** An empty token is not sent. */
export type Send = (schema: MethodSchema, json: string, token: string) => Promise<Outcome>;
type Defer = (cleanup: () => unknown) => void;

export interface Transport {
  serves(schema: MethodSchema): boolean;
  open(memberUrl: string, defer: Defer): Promise<Send> | Send;
}

const isEndless = ({ name }: MethodSchema): boolean => name === 'Watch' || name === 'Observe';

async function openGrpc(url: string, defer: Defer): Promise<Send> {
  const channel = await systemRuntime.openChannel(url, {
    tls: undefined,
    keepAlive: { intervalMs: 60_000, timeoutMs: 60_000 },
    responseBytesMax: undefined,
  });
  defer(() => channel.close());
  await channel.connect();
  return (schema, json, token) =>
    new Promise((resolve) => {
      let text = '';
      const stream = channel.stream(schema.path.slice(1), token === '' ? {} : { token }, {
        message(bytes) {
          text += Buffer.from(bytes).toString('latin1');
          if (!isEndless(schema)) return;
          // A watch is refused in a response.
          resolve({ error: /rpc error.*/.exec(text)?.[0] ?? '', text });
          stream.cancel();
        },
        end: (error) => resolve({ error: error?.message ?? '', text }),
      });
      stream.send(wireFromJson(schema.request.type, Buffer.from(json)));
      if (schema.service !== 'etcdserverpb.Watch') stream.halfClose();
    });
}

function throughProxy(command: string): Transport['open'] {
  return async (url, defer) => {
    const proxy = await startProxy(command, `--endpoints=${url}`);
    defer(() => proxy[Symbol.asyncDispose]());
    return openGrpc(proxy.url, defer);
  };
}

function outcomeOfJson(json: string): Outcome {
  const error = /"(?:message|cancel_reason)":"([^"]*)"/.exec(json)?.[1] ?? '';
  const values = json.match(/"[\w+/=]+"(?!:)/g) ?? [];
  return {
    error,
    text: values.map((value) => Buffer.from(value, 'base64').toString('latin1')).join(),
  };
}

function openJson(url: string, defer: Defer): Send {
  const agent = new Agent({ keepAlive: true });
  defer(() => agent.destroy());
  return async (schema, json, token) => {
    const headers = token === '' ? {} : { authorization: token };
    const sent = request(url + schema.post[0], { method: 'POST', headers, agent }).end(json);
    const [response] = await once(sent, 'response');
    let lines = '';
    for await (const line of createInterface(response)) {
      lines += line;
      if (isEndless(schema)) break;
    }
    response.destroy();
    return outcomeOfJson(lines);
  };
}

function openWebSocket(url: string): Send {
  return async (schema, json, token) => {
    const socket = new WebSocket(url + schema.post[0], token === '' ? [] : ['Bearer', token]);
    await once(socket, 'open');
    socket.send(json);
    const [message] = await once(socket, 'message').finally(() => socket.terminate());
    return outcomeOfJson(String(message));
  };
}

export const TRANSPORTS = {
  gRPC: { serves: () => true, open: openGrpc },
  JSON: { serves: ({ post }) => post.length > 0, open: openJson },
  WebSocket: { serves: ({ kind }) => kind === 'bidi', open: openWebSocket },
  'grpc-proxy': {
    serves: ({ service }) => !/^(extpb|grpc)\./.test(service),
    open: throughProxy('grpc-proxy'),
  },
  // `etcd gateway` forwards bytes without reading them, so one method stands for all.
  gateway: { serves: ({ name }) => name === 'Range', open: throughProxy('gateway') },
} satisfies Record<string, Transport>;
