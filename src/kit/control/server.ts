/** The control API: the test kit's operations as JSON over HTTP, for tests in any language. */

import { randomBytes, timingSafeEqual } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { errorMessage } from '../../base/errors.ts';
import { ValueError } from '../../base/value-error.ts';
import { after, systemClock } from '../../platform/clock.ts';
import type { ClusterOptions, EtcdCluster } from '../embed/cluster.ts';
import { ControlError, refusalOf } from './errors.ts';
import { type Response, responseOf } from './lane.ts';
import { Lanes, STORES_MAX } from './lanes.ts';
import { OPENAPI_PATH, openApi } from './openapi.ts';
import { PROCESS_ROUTES, ProcessState } from './process-routes.ts';
import { findRoute } from './routes.ts';
import type { StartThread } from './thread-lane.ts';
import { dropNulls, validate } from './validate.ts';

export interface ControlOptions {
  /** Default options for new stores and clusters. The API listens on their `host`. */
  readonly defaults?: ClusterOptions;
  readonly port?: number | undefined;
  /** The bearer token, in ASCII. Default: a random one. */
  readonly token?: string | undefined;
  readonly storesMax?: number | undefined;
  readonly faultsMax?: number;
  /** Starts a thread for further stores. Without it, they all run in this one. */
  readonly startThread?: StartThread;
}

interface Control extends AsyncDisposable {
  readonly url: string;
  readonly token: string;
  /** Registers a cluster that was started elsewhere, and returns its path. */
  adopt(cluster: EtcdCluster): string;
}

const LINKS_MAX = 100;
const FAULTS_MAX = 1000;
const CONNECTIONS_MAX = 1000;
const RESPONSE_SECONDS_MAX = 300;
/** Requests that start a store or cluster may be larger, because they can contain a seed. */
const BODY_BYTES_MAX = { start: 16 * 1024 * 1024, other: 16 * 1024 };

export async function startControl(options: ControlOptions = {}): Promise<Control> {
  const { defaults = {}, port = 0, storesMax = STORES_MAX, faultsMax = FAULTS_MAX } = options;
  const { host = '127.0.0.1' } = defaults;
  const token = options.token ?? randomBytes(24).toString('hex');
  const limits = { link: LINKS_MAX, fault: faultsMax };
  const lanes = new Lanes({ defaults, limits, storesMax, startThread: options.startThread });
  // Idle connections never time out, because a request that raced with the timeout would fail, and
  // could not safely be retried.
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    const late = new ControlError(504, `the operation still runs after ${RESPONSE_SECONDS_MAX} s`);
    const stop = after(systemClock, RESPONSE_SECONDS_MAX * 1000, () =>
      respond(response, refusalOf(late)),
    );
    response.once('close', stop);
    void handle(request, lanes, state, token)
      .catch(refusalOf)
      .then((result) => respond(response, result));
  });
  server.maxConnections = CONNECTIONS_MAX;
  await once(server.listen(port, host), 'listening');
  const state = new ProcessState();
  // A failed accept is ignored, because it affects only one connection.
  server.on('error', () => undefined);
  return {
    url: `http://${defaults.advertiseHost ?? host}:${(server.address() as AddressInfo).port}`,
    token,
    adopt: (cluster) => lanes.adopt(cluster),
    async [Symbol.asyncDispose]() {
      state[Symbol.dispose]();
      server.close().closeAllConnections();
      await lanes.close();
    },
  };
}

async function handle(
  request: IncomingMessage,
  lanes: Lanes,
  state: ProcessState,
  token: string,
): Promise<Response> {
  checkCaller(request, token);
  const { method = '', url = '' } = request;
  if (url.includes('?')) throw new ValueError(`${url} has a query: send fields as a JSON body`);
  if (method === 'GET' && url === OPENAPI_PATH) return responseOf(openApi());
  const own = PROCESS_ROUTES.find(({ name }) => url === `/${name}`);
  if (own?.method === method) return responseOf(state[own.name]());
  if (own !== undefined) throw new ControlError(405, `${url} takes ${own.method}, not ${method}`);
  const [route, id = ''] = findRoute(method, url);
  const body = await readJson(request, BODY_BYTES_MAX[route.resource === null ? 'start' : 'other']);
  dropNulls(route.request, body);
  validate(route.request, body);
  return lanes.call(route, id, { method, url, body: body as Record<string, unknown> });
}

/**
 * Checks the token, and refuses web pages. Browsers add one of the headers below to every request
 * that could carry the token or a body.
 */
function checkCaller({ headers }: IncomingMessage, token: string): void {
  const header = ['origin', 'referer', 'sec-fetch-site'].find((name) => name in headers);
  if (header !== undefined) {
    throw new ControlError(403, `requests from web pages are refused: remove the ${header} header`);
  }
  const given = Buffer.from(/^bearer +(.*)$/i.exec(headers.authorization ?? '')?.[1] ?? '');
  if (given.length === token.length && timingSafeEqual(given, Buffer.from(token))) return;
  throw new ControlError(401, 'send the header "Authorization: Bearer $ETCD_CONTROL_TOKEN"');
}

async function readJson(request: IncomingMessage, bytesMax: number): Promise<unknown> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  // An oversized body is still read and discarded, so that a client that has not finished sending
  // receives the 413 response.
  await new Promise((resolve, reject) => {
    request.once('end', resolve).once('error', reject);
    request.on('data', (chunk: Buffer) => {
      bytes += chunk.length;
      if (bytes <= bytesMax) chunks.push(chunk);
      else reject(new ControlError(413, `the body exceeds the limit of ${bytesMax} bytes`));
    });
  });
  if (bytes === 0) return {};
  try {
    return JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(Buffer.concat(chunks)));
  } catch (error) {
    throw new ValueError(`the body is not JSON: ${errorMessage(error)}`);
  }
}

function respond(response: ServerResponse, { status, json }: Response): void {
  if (response.headersSent) return;
  response.statusCode = status;
  if (status === 401) response.setHeader('WWW-Authenticate', 'Bearer');
  response.setHeader('Content-Type', 'application/json').end(`${json}\n`);
}
