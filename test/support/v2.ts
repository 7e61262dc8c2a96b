// A plain HTTP client for the v2 API. Unlike fetch, it sends paths exactly as they are given.
import { type Agent, type IncomingHttpHeaders, type IncomingMessage, request } from 'node:http';
import { text as readText } from 'node:stream/consumers';

export interface V2Options {
  /** A string is sent as a form, anything else as JSON. */
  readonly body?: string | object | undefined;
  /** `user:password`. */
  readonly auth?: string | undefined;
  /** Without one, each request has its own connection. */
  readonly agent?: Agent;
}

export interface V2Response {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly index: number;
  readonly text: string;
}

/** `line` is a method and a path below /v2. Resolves when the headers have arrived. */
export function openV2(
  endpoint: string,
  line: string,
  { body, auth, agent }: V2Options = {},
): Promise<IncomingMessage> {
  const [method, path] = line.split(' ');
  const isJson = typeof body === 'object';
  const headers = { 'Content-Type': `application/${isJson ? 'json' : 'x-www-form-urlencoded'}` };
  const url = endpoint.includes('://') ? endpoint : `http://${endpoint}`;
  return new Promise((resolve, reject) => {
    request(url, { method, path: `/v2${path}`, headers, auth, agent: agent ?? false }, resolve)
      .on('error', reject)
      .end(isJson ? JSON.stringify(body) : body);
  });
}

export async function readV2(response: IncomingMessage): Promise<V2Response> {
  const { statusCode: status = 0, headers } = response;
  return {
    status,
    headers,
    index: Number(headers['x-etcd-index']),
    text: await readText(response),
  };
}

export async function v2(endpoint: string, line: string, options?: V2Options): Promise<V2Response> {
  return readV2(await openV2(endpoint, line, options));
}
