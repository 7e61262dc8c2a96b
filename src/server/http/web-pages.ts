/**
 * Keeps web pages from using a member through the browser that shows them. A browser sends simple
 * POSTs and WebSocket upgrades for any page without asking for CORS permission, and presents its
 * client certificate. After DNS rebinding, a foreign page even counts as the member's own.
 *
 * Safety: with `--ext-gateway-cert-auth`, no other page may send a request over TLS, also with a
 * token or with auth disabled, because the certificate is what admits the connection. `--cors` then
 * makes no exception.
 */

import type { IncomingHttpHeaders, RequestListener, Server } from 'node:http';
import { isIP } from 'node:net';
import { Code } from '../../base/errors.ts';
import type { Settings } from '../../config/flags.ts';
import { splitUrl } from '../../config/url.ts';
import type { GrpcCall } from '../../h2/grpc-call.ts';
import type { HttpRequest } from './http-exchange.ts';
import { WEB_UI_PATH } from './web-ui.ts';

export interface PageRules {
  /** The origins in `--cors`, as browsers write them, or `*`. If empty, loopback is allowed. */
  readonly origins: ReadonlySet<string>;
  /** The DNS names, in lower case, that the operator has given to this member. */
  readonly hostNames: ReadonlySet<string>;
  /** Whether the gateway takes its user from a client certificate. */
  readonly hasCertAuth: boolean;
}

type PageSettings = Pick<
  Settings,
  'cors' | 'hostWhitelist' | 'advertiseClientUrls' | 'extGatewayCertAuth'
>;
export type PageRequest = Pick<HttpRequest, 'method' | 'url' | 'headers'> & {
  readonly rawHeaders?: readonly string[];
};

export function pageRulesOf(config: Partial<PageSettings>): PageRules {
  const { cors = [], hostWhitelist = [], advertiseClientUrls = [] } = config;
  const advertised = advertiseClientUrls.map((url) => splitUrl(url).host);
  const names = ['localhost', ...advertised, ...hostWhitelist.filter((name) => name !== '*')];
  return {
    origins: new Set(cors.map(withoutDefaultPort)),
    hostNames: new Set(names.map((name) => name.toLowerCase())),
    hasCertAuth: config.extGatewayCertAuth === true,
  };
}

/** Returns the reason to refuse a request, or `null`. */
export function pageRefusal(
  rules: PageRules,
  request: PageRequest,
  isSecure: boolean,
): string | null {
  const { origin, 'sec-fetch-site': site } = request.headers;
  if (origin === undefined && site === undefined && !isReadByBrowser(request)) return null;
  return rules.hasCertAuth && isSecure
    ? certAuthRefusal(rules, request)
    : ordinaryRefusal(rules, request, isSecure);
}

/** The value of `Access-Control-Allow-Origin` for a request that is not refused, or `null`. */
export function allowedOrigin({ origins }: PageRules, origin: string | undefined): string | null {
  if (origins.has('*')) return '*';
  if (origin === undefined) return null;
  return (origins.size === 0 ? isLoopback(origin) : origins.has(origin)) ? origin : null;
}

/** What probes and scrapers read. It has no keys, so a rebound page may read it too. */
const MONITORING = /^\/((proxy\/)?(health|metrics)|version|(livez|readyz)(\/\w+)?)(\?|$)/;

/**
 * Whether a request without `Origin` and `Sec-Fetch-Site` may be a rebound page's attempt to read.
 * Browsers omit the first only from GET and HEAD, and send the second only over TLS or to loopback.
 */
function isReadByBrowser(request: PageRequest): boolean {
  const { method, url = '' } = request;
  return (method === 'GET' || method === 'HEAD') && isBrowser(request) && !MONITORING.test(url);
}

/** Some browsers let a page replace `User-Agent` and `Accept-Language`, but not remove them. */
function isBrowser({ headers, rawHeaders = [] }: PageRequest): boolean {
  if (headers['sec-fetch-site'] !== undefined) return true;
  if (/^Mozilla\/(?!.*(PowerShell|compatible))/.test(headers['user-agent'] ?? '')) return true;
  const language = headers['accept-language'];
  if (language !== '*') return language !== undefined;
  // The `fetch` of Node and Deno sends `*`, and differs from a browser in what no page can set.
  const isNode = rawHeaders[0] === 'host' && rawHeaders[2] === 'connection';
  const isDeno = headers['accept-encoding']?.includes('br') === true;
  return !isNode && !isDeno && headers['sec-fetch-mode'] === undefined;
}

function ordinaryRefusal(rules: PageRules, request: PageRequest, isSecure: boolean): string | null {
  const { headers } = request;
  const { origin, host = '' } = headers;
  if (allowedOrigin(rules, origin) !== null) return null;
  // The web UI's script and style are public, and must load in order to show a refusal.
  if (/^\/ui\/[\w-]+\.(js|css)$/.test(request.url ?? '')) return null;
  const isUpgrade = headers['sec-websocket-key'] !== undefined;
  if (origin !== undefined) {
    // Some WebSocket libraries send an origin. A page cannot change the headers of its WebSocket.
    if (isUpgrade && !isBrowser(request)) return null;
    // The scheme is not compared, because a reverse proxy may end TLS.
    const isOwn = withoutScheme(origin) === withoutScheme(host);
    if (!isOwn) return `requests from web pages of other sites are refused; ${cureFor(origin)}`;
  } else if (isFromOtherSite(headers) && !followsLink(request)) {
    return 'requests from web pages of other sites are refused; see --cors';
  }
  // If the browser used TLS, the name matched a certificate and was not rebound. Behind a proxy,
  // `Sec-Fetch-Site` shows that, and so does a WebSocket of an https page.
  const mayUseTls = isSecure || isUpgrade || headers['sec-fetch-site'] !== undefined;
  if (mayUseTls && !origin?.startsWith('http:')) return null;
  if (isOwnName(rules, nameOf(host))) return null;
  return `this host name is refused to protect against DNS rebinding; ${cureFor(`http://${host}`)}`;
}

/** Whether the name is beyond a stranger's DNS, or the operator has named it. */
function isOwnName({ hostNames, origins }: PageRules, name: string): boolean {
  if (isIP(name) !== 0 || !name.includes('.') || name.endsWith('.localhost')) return true;
  return hostNames.has(name) || [...origins].some((one) => nameOf(withoutScheme(one)) === name);
}

/** As in etcd, an origin in `--cors` needs a port. */
function cureFor(origin: string): string {
  const [, scheme] = /^(https?):\/\//.exec(origin) ?? [];
  if (scheme === undefined) return 'see --cors';
  const port = /:\d+$/.test(origin) ? '' : scheme === 'https' ? ':443' : ':80';
  return `to allow it, add ${origin}${port} to --cors`;
}

const CERT_ORIGIN_REFUSED =
  'with --ext-gateway-cert-auth, requests from web pages of other origins are refused';

const CERT_HOST_REFUSED =
  'with --ext-gateway-cert-auth, a browser must use an IP address, localhost, or a name in ' +
  '--advertise-client-urls or --host-whitelist, to protect against DNS rebinding';

function certAuthRefusal({ hostNames }: PageRules, request: PageRequest): string | null {
  const { url, headers } = request;
  const { origin, host = '' } = headers;
  if (origin === undefined && headers['sec-fetch-site'] === undefined) return null;
  if (
    origin !== undefined &&
    withoutDefaultPort(origin) !== withoutDefaultPort(`https://${host}`)
  ) {
    return CERT_ORIGIN_REFUSED;
  }
  // Loading the web UI changes nothing, and its headers isolate it from the page that opened it.
  const opensUi = followsLink(request) && (url === WEB_UI_PATH || `${url}/` === WEB_UI_PATH);
  if (isFromOtherSite(headers) && !opensUi) return CERT_ORIGIN_REFUSED;
  // TLS does not stop a rebound page if the member's certificate has a wildcard, or if the user
  // dismisses the browser's warning.
  const name = nameOf(host);
  return isIP(name) !== 0 || hostNames.has(name) ? null : CERT_HOST_REFUSED;
}

/** `none` means that the user typed the address or opened a bookmark. */
function isFromOtherSite({ 'sec-fetch-site': site }: IncomingHttpHeaders): boolean {
  return site !== undefined && site !== 'same-origin' && site !== 'none';
}

/** Whether the browser leaves the page for the response, which that page then cannot read. */
function followsLink({ method, headers }: PageRequest): boolean {
  return method === 'GET' && headers['sec-fetch-dest'] === 'document';
}

function isLoopback(origin: string): boolean {
  return /^\w+:\/\/(([\w.-]+\.)?localhost|127(\.\d+){3}|\[::1\])(:\d+)?\/?$/.test(origin);
}

function withoutDefaultPort(origin: string): string {
  return origin.toLowerCase().replace(/^(http:.*):80$|^(https:.*):443$/, '$1$2');
}

function withoutScheme(origin: string): string {
  return origin.toLowerCase().replace(/^\w+:\/\/|:(80|443)$/g, '');
}

function nameOf(host: string): string {
  return host.toLowerCase().replace(/^\[|\]?:\d+$|\]$/g, '');
}

/** Puts the rules in front of a server that has one request listener and no upgrades. */
export function guardedFromPages(rules: PageRules, server: Server): Server {
  const [serve] = server.listeners('request') as RequestListener[];
  return server.removeAllListeners('request').on('request', (request, response) => {
    const refusal = pageRefusal(rules, request, 'encrypted' in request.socket);
    if (refusal === null) return serve?.(request, response);
    const type = { 'Content-Type': 'text/plain', 'X-Content-Type-Options': 'nosniff' };
    response.writeHead(403, { Connection: 'close', ...type }).end(`${refusal}\n`);
  });
}

/**
 * Wraps `onCall` to refuse gRPC calls from web pages, which carry an `Origin` header. CORS normally
 * blocks such calls, but DNS rebinding bypasses it, and would let a page use the browser's client
 * certificate. The member's own web UI does not use gRPC.
 */
export function refusingPages(onCall: (call: GrpcCall) => void): (call: GrpcCall) => void {
  return (call) => {
    if (call.metadata.has('origin')) call.end(Code.PERMISSION_DENIED, CERT_ORIGIN_REFUSED);
    else onCall(call);
  };
}
