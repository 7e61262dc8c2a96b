/**
 * HTTP on the client port: access checks, routing, and the endpoints outside the gateway. The order
 * of checks and most messages follow etcd's access controller and Go's ServeMux.
 */

import { createServer, type IncomingMessage, type Server } from 'node:http';
import type { Duplex } from 'node:stream';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { must } from '../../base/assert.ts';
import type { Boundary } from '../../base/boundary.ts';
import { limits } from '../../base/limits.ts';
import { SERVER_VERSION } from '../../base/version.ts';
import type { PlainExchange } from '../../h2/plain-exchange.ts';
import type { Log } from '../../log/log.ts';
import { tokenOf } from '../calls/access.ts';
import { HttpConnections } from '../front/http-connection.ts';
import { connectionOf, type HttpSocket } from '../front/http-socket.ts';
import { userHeader } from './cert-auth.ts';
import type { Gateway } from './gateway.ts';
import type { Health } from './health.ts';
import { HttpCaller } from './http-caller.ts';
import {
  type Exchange,
  endResponse,
  type HttpClient,
  type HttpRequest,
  JSON_TYPE,
} from './http-exchange.ts';
import { requestPath } from './http-path.ts';
import { isPatroni, versionForPatroni } from './patroni.ts';
import { isPatroniCall, type Learner, serveOnLearner } from './patroni-on-learner.ts';
import { adaptExchange } from './plain-http2.ts';
import { allowedOrigin, type PageRules, pageRefusal } from './web-pages.ts';
import { WEB_UI_CALLS_ON_LEARNER, WEB_UI_OFF, WEB_UI_PATH, type WebUiFiles } from './web-ui.ts';
import { acceptWebSocket, isWebSocket, webSocketToken } from './websocket.ts';

/** Handles everything under `/v2/`. */
export interface V2Api {
  serve(exchange: Exchange): void | Promise<void>;
  /** Ends the long polls, so that they do not delay a shutdown. */
  close(): void;
}

export interface HttpDeps {
  readonly v2?: V2Api;
  /** The JSON gateway, or `null` with --enable-grpc-gateway=false. */
  readonly gateway: Gateway | null;
  /**
   * Whether the gateway matches etcd 3.7's exactly: it has neither `/v3alpha` nor the error fields
   * of older versions, and checks the certificate's common name on WebSocket upgrades too.
   */
  readonly isStrict?: boolean;
  readonly pageRules: PageRules;
  /** The replica, if it is to serve Patroni while it is a learner. */
  readonly learner?: Learner | null;
  readonly health: Health;
  /** The files of the web UI. Empty if it is disabled. */
  readonly page: WebUiFiles;
  readonly hostWhitelist: readonly string[];
  readonly isAuthEnabled: () => boolean;
  /** Returns '' until the cluster version is decided. */
  readonly clusterVersion: () => string;
  readonly renderMetrics: () => Promise<string>;
  readonly debugVars: () => string;
  readonly boundary: Boundary;
  readonly log: Pick<Log, 'warn'>;
}

/** The 'metrics' scope (--listen-metrics-urls) serves only /metrics and the health endpoints. */
type HttpScope = 'client' | 'metrics';

export function createHttp(deps: HttpDeps, scope: HttpScope): Server {
  const options = {
    keepAliveTimeout: 0,
    requestTimeout: 0,
    headersTimeout: limits.httpHeadersTimeoutMs,
    maxHeaderSize: limits.httpHeaderBytesMax,
    // Upgrade only to WebSocket. A request that offers h2c is served as ordinary HTTP/1.1.
    shouldUpgradeCallback: (request: IncomingMessage) =>
      scope === 'client' && webSocketPath(deps, request) !== null,
  };
  const connections = new HttpConnections();
  const server = createServer(options, (request, response) => {
    const client = connectionOf(request);
    const account = client.newAccount(request.url ?? '');
    const bare = { request, response, client, account, common: [] };
    connections.inTurn(request, response, () => {
      if (hasTwoHosts(request)) respondText(bare, 400, BAD_REQUEST, ['Connection', 'close']);
      else serveGuarded(deps, scope, bare);
    });
  });
  server.maxRequestsPerSocket = 0;
  server.timeout = 0;
  server.on('clientError', (error: NodeJS.ErrnoException, socket) => {
    connections.refuse(error, socket as HttpSocket);
  });
  if (scope === 'client') {
    server.on('upgrade', (request, socket, head) => {
      const open = (): void => {
        const path = must(webSocketPath(deps, request), 'only a WebSocket is upgraded');
        openWebSocket(deps, path, request, socket, head);
      };
      deps.boundary.call('http', open, () => socket.destroy());
    });
  }
  return server;
}

/** Returns the handler for non-gRPC requests over HTTP/2. */
export function plainHandler(deps: HttpDeps): (stream: PlainExchange) => void {
  return (stream) => adaptExchange(stream, (bare) => serveGuarded(deps, 'client', bare));
}

function serveGuarded(deps: HttpDeps, scope: HttpScope, bare: Exchange): void {
  const refuse = ({ message }: Error): void => respondText(bare, 500, `${message}\n`);
  deps.boundary.call('http', () => serve(deps, scope, bare), refuse);
}

function serve(deps: HttpDeps, scope: HttpScope, bare: Exchange): void | Promise<void> {
  const { request, client } = bare;
  if (scope === 'client' && !hostAllowed(deps.hostWhitelist, request, client))
    return respondText(bare, 421, HOST_REFUSED);
  const refusal = pageRefusal(deps.pageRules, request, client.isSecure);
  if (refusal !== null) return respondText(bare, 403, `${refusal}\n`);
  if (scope === 'metrics') return route(deps, scope, bare);
  if (hasCommonNameOnGateway(deps, bare)) {
    deps.log.warn('refused a gateway request because its certificate has a common name', {
      'common-name': client.commonName,
      advice: 'to make that name the user, start every member with --ext-gateway-cert-auth',
    });
    return respondText(bare, 400, COMMON_NAME_REFUSED);
  }
  const certificateUser = certificateUserOf(deps, client);
  const common =
    deps.pageRules.hasCertAuth && client.isSecure
      ? userHeader(request, certificateUser)
      : corsHeaders(allowedOrigin(deps.pageRules, request.headers.origin));
  const mayUseLearner = deps.page.size > 0 && WEB_UI_CALLS_ON_LEARNER.includes(request.url ?? '');
  const exchange = { ...bare, common, isStrict: deps.isStrict, certificateUser, mayUseLearner };
  if (request.method === 'OPTIONS') return respond(exchange, 200, [], '');
  if (deps.learner?.isLearner && isPatroniCall(request)) {
    return serveOnLearner(deps.learner, exchange, (admitted) => route(deps, scope, admitted));
  }
  return route(deps, scope, exchange);
}

const BAD_REQUEST = '400 Bad Request';

/** Like Go, we reject duplicate Host headers: a proxy may have checked the other one. */
function hasTwoHosts({ rawHeaders }: IncomingMessage): boolean {
  let hosts = 0;
  for (let i = 0; i < rawHeaders.length; i += 2) {
    const name = rawHeaders[i] ?? '';
    if (name.length === 4 && name.toLowerCase() === 'host') hosts++;
  }
  return hosts > 1;
}

/** Returns the gateway path of an acceptable WebSocket upgrade, or `null` for any other request. */
function webSocketPath(deps: HttpDeps, request: IncomingMessage): string | null {
  const { gateway } = deps;
  const found = requestPath(request.url ?? '/');
  if (gateway === null || found.kind !== 'path' || !gateway.canOpen(found.path)) return null;
  const client = connectionOf(request);
  if (deps.isStrict === true && hasCommonNameOnGateway(deps, { request, client })) return null;
  if (pageRefusal(deps.pageRules, request, client.isSecure) !== null) return null;
  const isAllowed = hostAllowed(deps.hostWhitelist, request, client);
  return isWebSocket(request) && isAllowed ? found.path : null;
}

function openWebSocket(
  deps: HttpDeps,
  path: string,
  request: IncomingMessage,
  socket: Duplex,
  head: Buffer,
): void {
  const gateway = must(deps.gateway, 'a path of the gateway');
  const client = connectionOf(request);
  const certificateUser = certificateUserOf(deps, client);
  const account = client.newAccount(path);
  // etcd ignores a token in the headers of a WebSocket upgrade. We read it if the client
  // certificate names a user, because the call would otherwise run as that user instead of the
  // token's.
  const headerToken = certificateUser
    ? tokenOf(new HttpCaller(request, { client, account }))
    : null;
  const token = webSocketToken(request) ?? headerToken;
  const headers = token === null ? {} : { authorization: token };
  const caller = new HttpCaller(
    { headers, headersDistinct: {} },
    { client, account, certificateUser },
  );
  const { boundary, isStrict = false } = deps;
  const options = { messageBytesMax: gateway.textBytesMax, boundary, isStrict, account };
  acceptWebSocket(request, socket, head, options, (sink) => {
    const requests = must(gateway.open(path, caller, sink), 'a stream that can be opened');
    return {
      push: (bytes) => requests.push(bytes),
      close() {
        requests.close();
        caller.cancel();
      },
    };
  });
}

const HOST_REFUSED =
  'invalid Host header: this request is refused to protect against DNS rebinding ' +
  '(CVE-2018-5702); see --host-whitelist\n';

const COMMON_NAME_REFUSED =
  'CommonName of client sending a request against gateway will be ignored and ' +
  'not used as expected\n';

/** As in etcd, the legacy /v3beta/ still works. Clients of etcd 3.2 and 3.3 use /v3alpha/. */
function gatewayPrefix({ isStrict }: HttpDeps): RegExp {
  return isStrict ? /^\/v3(beta)?\// : /^\/v3(alpha|beta)?\//;
}

/**
 * Whether a gateway request must be refused because its client certificate has a common name. As in
 * etcd, that applies while auth is enabled; --ext-gateway-cert-auth lifts the rule. etcd also
 * checks WebSocket upgrades, which we do only if `isStrict` is set.
 */
function hasCommonNameOnGateway(
  deps: HttpDeps,
  exchange: Pick<Exchange, 'request' | 'client'>,
): boolean {
  const { gateway, pageRules, isAuthEnabled } = deps;
  if (gateway === null || !gatewayPrefix(deps).test(exchange.request.url ?? '')) return false;
  return !pageRules.hasCertAuth && isAuthEnabled() && exchange.client.commonName !== '';
}

function certificateUserOf({ pageRules }: HttpDeps, client: HttpClient): string {
  return pageRules.hasCertAuth ? client.commonName : '';
}

/** As in etcd, TLS connections skip the whitelist, since the certificate identifies the host. */
function hostAllowed(
  whitelist: readonly string[],
  { headers }: Pick<HttpRequest, 'headers'>,
  client: HttpClient,
): boolean {
  if (whitelist.length === 0 || whitelist.includes('*') || client.isSecure) return true;
  const host = headers.host ?? '';
  const name = /^(\[[^\]]*\]|[^:]*)/.exec(host)?.[1] ?? '';
  return whitelist.includes(name) || whitelist.includes(name.replace(/^\[(.*)\]$/, '$1'));
}

function corsHeaders(origin: string | null): readonly string[] {
  if (origin === null) return [];
  return [
    'Access-Control-Allow-Headers',
    'accept, content-type, authorization',
    'Access-Control-Allow-Methods',
    'POST, GET, OPTIONS, PUT, DELETE',
    'Access-Control-Allow-Origin',
    origin,
  ];
}

function route(deps: HttpDeps, scope: HttpScope, exchange: Exchange): void | Promise<void> {
  const { request } = exchange;
  const target = request.url ?? '/';
  if (scope === 'client' && deps.v2 && target.startsWith('/v2/')) return deps.v2.serve(exchange);
  const found = requestPath(target);
  if (found.kind === 'malformed') return respondText(exchange, 400, BAD_REQUEST);
  if (found.kind === 'redirect') return redirect(exchange, found.location);
  let { path } = found;
  if (scope === 'client' && deps.gateway !== null) {
    path = path.replace(gatewayPrefix(deps), '/v3/');
    if (path.startsWith('/v3/')) return deps.gateway.serve(path, exchange);
    if (path === '/v3') return redirect(exchange, target.replace('/v3', '/v3/'));
  }
  if (scope === 'client' && deps.page.has(path === '/' ? WEB_UI_PATH : `${path}/`)) {
    // The location is relative, because a proxy may serve the member under a path of its own.
    return redirect(exchange, `.${WEB_UI_PATH}`);
  }
  if (scope === 'client' && deps.page.size === 0 && [path, `${path}/`].includes(WEB_UI_PATH)) {
    return respondText(exchange, 404, WEB_UI_OFF);
  }
  const endpoint = endpointOf(deps, scope, path);
  if (endpoint === null) return respondText(exchange, 404, '404 page not found\n');
  if (!endpoint.anyVerb && request.method !== 'GET') {
    return respondText(exchange, 405, 'Method Not Allowed\n', ['Allow', 'GET']);
  }
  const query = new URLSearchParams(/\?(.*)/.exec(target)?.[1] ?? '');
  return endpoint.respond(query, exchange);
}

interface Endpoint {
  readonly anyVerb: boolean;
  readonly respond: (query: URLSearchParams, exchange: Exchange) => Promise<void>;
}

function endpointOf(deps: HttpDeps, scope: HttpScope, path: string): Endpoint | null {
  switch (path) {
    case '/metrics':
      return metricsEndpoint(deps);
    case '/health':
      return healthEndpoint(deps);
    case '/version':
      return scope === 'metrics' ? null : versionEndpoint(deps);
    case '/debug/vars':
      return scope === 'metrics' ? null : variablesEndpoint(deps);
    default:
      return probeEndpoint(deps, path) ?? (scope === 'client' ? webUiEndpoint(deps, path) : null);
  }
}

/** Accepts any HTTP method, like the Prometheus handler that etcd uses. */
function metricsEndpoint(deps: HttpDeps): Endpoint {
  return {
    anyVerb: true,
    async respond(_query, exchange) {
      const type = 'text/plain; version=0.0.4; charset=utf-8; escaping=underscores';
      const text = await deps.renderMetrics();
      if (!prefersGzip(exchange.request.headers['accept-encoding'])) {
        return respond(exchange, 200, ['Content-Type', type], text);
      }
      const headers = ['Content-Encoding', 'gzip', 'Content-Type', type];
      // Compress in the thread pool. The text is about 180 kB and shrinks to a tenth.
      respond(exchange, 200, headers, await promisify(gzip)(text));
    },
  };
}

/** As in etcd, gzip is used only if its quality value is strictly higher than identity's. */
function prefersGzip(acceptEncoding = ''): boolean {
  const weights = { gzip: 0, plain: 0 };
  for (const offer of acceptEncoding.split(',')) {
    const [name, weight = 'q=1'] = offer.split(';').map((part) => part.trim());
    const [, quality = '0'] = /^q=([01](?:\.\d*)?)$/.exec(weight) ?? [];
    const way = name === 'gzip' ? 'gzip' : name === 'identity' || name === '*' ? 'plain' : null;
    if (way !== null) weights[way] = Math.max(weights[way], Number(quality));
  }
  return weights.gzip > weights.plain;
}

function healthEndpoint(deps: HttpDeps): Endpoint {
  return {
    anyVerb: false,
    async respond(query, exchange) {
      const { ok, body } = await deps.health.health(query);
      if (ok) respond(exchange, 200, ['Content-Type', TEXT_TYPE], body);
      else respondText(exchange, 503, body);
    },
  };
}

function versionEndpoint(deps: HttpDeps): Endpoint {
  return {
    anyVerb: false,
    async respond(_query, exchange) {
      const version = deps.clusterVersion();
      const isRaised = !deps.isStrict && isPatroni(exchange.request);
      const text = versionText(isRaised ? versionForPatroni(version) : version);
      respond(exchange, 200, ['Content-Type', JSON_TYPE], text);
    },
  };
}

function variablesEndpoint(deps: HttpDeps): Endpoint {
  return {
    anyVerb: false,
    async respond(_query, exchange) {
      const type = 'application/json; charset=utf-8';
      respond(exchange, 200, ['Content-Type', type], deps.debugVars());
    },
  };
}

function webUiEndpoint({ page }: HttpDeps, path: string): Endpoint | null {
  const file = page.get(path);
  if (file === undefined) return null;
  return {
    anyVerb: false,
    async respond(_query, exchange) {
      // Omit the CORS headers: other origins may call the gateway, but do not need the UI's files.
      respond({ ...exchange, common: [] }, 200, file.headers, file.body);
    },
  };
}

export function versionText(clusterVersion: string): string {
  return JSON.stringify({
    etcdserver: SERVER_VERSION,
    etcdcluster: clusterVersion === '' ? 'not_decided' : clusterVersion,
    storage: clusterVersion === '' ? 'unknown' : clusterVersion,
  });
}

function probeEndpoint(deps: HttpDeps, path: string): Endpoint | null {
  const match = /^\/(livez|readyz)(?:\/([^/]+))?$/.exec(path);
  if (match === null) return null;
  const type = match[1] === 'livez' ? 'livez' : 'readyz';
  const name = match[2] ?? '';
  if (!deps.health.has(type, name)) return null;
  return {
    anyVerb: false,
    async respond(query, exchange) {
      const { ok, body } = await deps.health.probe(type, name, query);
      respondText(exchange, ok ? 200 : 503, body);
    },
  };
}

const TEXT_TYPE = 'text/plain; charset=utf-8';

/** Writes a plain text response with the headers of Go's http.Error. */
function respondText(
  exchange: Exchange,
  status: number,
  text: string,
  headers: readonly string[] = [],
): void {
  const type = ['Content-Type', TEXT_TYPE, 'X-Content-Type-Options', 'nosniff'];
  respond(exchange, status, [...headers, ...type], text);
}

/** Writes a 307 response like Go's http.Redirect. */
function redirect(exchange: Exchange, location: string): void {
  const { method } = exchange.request;
  if (method !== 'GET' && method !== 'HEAD') {
    return respond(exchange, 307, ['Location', location], '');
  }
  const escaped = location.replace(/[&"<>']/g, (found) => `&#${found.charCodeAt(0)};`);
  const body = `<a href="${escaped}">Temporary Redirect</a>.\n\n`;
  respond(exchange, 307, ['Content-Type', 'text/html; charset=utf-8', 'Location', location], body);
}

function respond(
  exchange: Exchange,
  status: number,
  headers: readonly string[],
  body: string | Uint8Array,
): void {
  const { response, common } = exchange;
  if (response.destroyed || response.headersSent) return;
  const length = ['Content-Length', String(Buffer.byteLength(body))];
  response.writeHead(status, [...common, ...headers, ...length]);
  endResponse(exchange, body);
}
