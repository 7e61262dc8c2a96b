/**
 * Supports `--ext-gateway-cert-auth`, chiefly by keeping web pages from using a client certificate.
 * A browser presents its certificate for whichever page makes the request, and sends simple POSTs
 * and WebSocket upgrades without asking for CORS permission. So requests from pages other than the
 * member's own are refused.
 *
 * Safety: this covers every request over TLS, also with a token or with auth disabled, because the
 * certificate is what admits the connection. `--cors` makes no exception.
 */

import { isIP } from 'node:net';
import { Code, errors } from '../../base/errors.ts';
import type { Settings } from '../../config/flags.ts';
import { splitUrl } from '../../config/url.ts';
import type { GrpcCall } from '../../h2/grpc-call.ts';
import { type Caller, tokenOf } from '../calls/access.ts';
import type { UnaryMethod } from '../calls/rpc.ts';
import type { RpcGate } from '../calls/rpc-gate.ts';
import type { HttpRequest } from './http-exchange.ts';
import { WEB_UI_PATH } from './web-ui.ts';

export interface CertAuth {
  /** The DNS names, in lower case, under which a browser may reach this member. */
  readonly hostNames: ReadonlySet<string>;
}

type CertAuthSettings = Pick<
  Settings,
  'extGatewayCertAuth' | 'advertiseClientUrls' | 'hostWhitelist'
>;

/** Returns the host names that `--ext-gateway-cert-auth` allows, or `null` if the flag is off. */
export function certAuthOf(config: CertAuthSettings): CertAuth | null {
  if (!config.extGatewayCertAuth) return null;
  const advertised = config.advertiseClientUrls.map((url) => splitUrl(url).host);
  const listed = config.hostWhitelist.filter((name) => name !== '*');
  const names = ['localhost', ...advertised, ...listed];
  return { hostNames: new Set(names.map((name) => name.toLowerCase())) };
}

const ORIGIN_REFUSED =
  'with --ext-gateway-cert-auth, requests from web pages of other origins are refused';

const HOST_REFUSED =
  'with --ext-gateway-cert-auth, a browser must use an IP address, localhost, or a name in ' +
  '--advertise-client-urls or --host-whitelist, to protect against DNS rebinding';

/**
 * Returns the reason to refuse a request over TLS, or `null`. A page can neither set nor remove
 * `Origin` and `Sec-Fetch-Site`. Browsers send the first with every WebSocket upgrade and every
 * method but GET and HEAD, and the second with every request that is not an upgrade.
 */
export function pageRefusal(
  { hostNames }: CertAuth,
  request: Pick<HttpRequest, 'method' | 'url' | 'headers'>,
): string | null {
  const { origin, 'sec-fetch-site': site } = request.headers;
  if (origin === undefined && site === undefined) return null;
  const host = (request.headers.host ?? '').toLowerCase();
  if (origin !== undefined && withoutTlsPort(origin) !== withoutTlsPort(`https://${host}`)) {
    return ORIGIN_REFUSED;
  }
  // `none` means that the user typed the address or opened a bookmark.
  const isOwn = site === undefined || site === 'same-origin' || site === 'none';
  if (!isOwn && !followsLinkToUi(request)) return ORIGIN_REFUSED;
  // Check the host name too, because after DNS rebinding a foreign page counts as same-origin. TLS
  // does not stop that page if the member's certificate has a wildcard, or if the user dismisses
  // the browser's warning.
  const name = host.replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1');
  return isIP(name) !== 0 || hostNames.has(name) ? null : HOST_REFUSED;
}

function withoutTlsPort(origin: string): string {
  return origin.toLowerCase().replace(/:443$/, '');
}

/**
 * Whether the request is a browser's navigation to the web UI. Any site may link to the UI, because
 * loading it changes nothing, and its response headers isolate it from the page that opened it.
 */
function followsLinkToUi({ method, url, headers }: Parameters<typeof pageRefusal>[1]): boolean {
  const isUi = url === WEB_UI_PATH || `${url}/` === WEB_UI_PATH;
  return isUi && method === 'GET' && headers['sec-fetch-dest'] === 'document';
}

/**
 * Wraps `onCall` to refuse gRPC calls from web pages, which carry an `Origin` header. CORS normally
 * blocks such calls, but DNS rebinding bypasses it, and would let a page use the browser's client
 * certificate. The member's own web UI does not use gRPC.
 */
export function refusingPages(onCall: (call: GrpcCall) => void): (call: GrpcCall) => void {
  return (call) => {
    if (call.metadata.has('origin')) call.end(Code.PERMISSION_DENIED, ORIGIN_REFUSED);
    else onCall(call);
  };
}

/**
 * Returns the response header that gives the web UI the name of the certificate's user. A page
 * cannot read the client certificate itself.
 */
export function userHeader({ headers }: Pick<HttpRequest, 'headers'>, user: string): string[] {
  if (user === '' || headers.origin === undefined) return [];
  // The round trip through a Buffer replaces lone surrogates. A name in a certificate (an ASN.1
  // BMPString) may contain them, and `encodeURIComponent` would throw.
  return ['Etcd-Certificate-User', encodeURIComponent(Buffer.from(user).toString())];
}

/**
 * The maximum number of attempts at a call that keeps failing with `authOldRevision`. It is reached
 * only if users or roles change during every attempt.
 */
const ATTEMPTS_MAX = 32;

/**
 * Retries a certificate user's gateway call if it failed because users or roles changed while it
 * ran. gRPC leaves the retry to the client, but JSON clients react by logging in again, and Patroni
 * 4.1 without a password then fails until it is restarted.
 *
 * Safety: a call that fails with `authOldRevision` had no effect, and each attempt is authorized.
 */
export function outlastingAuthChanges(gate: RpcGate): RpcGate {
  const repeat = async (method: UnaryMethod, request: Uint8Array, caller: Caller) => {
    for (let attempt = 1; ; attempt++) {
      try {
        return await gate.unary(method, request, caller);
      } catch (error) {
        const isLast = attempt === ATTEMPTS_MAX || caller.cancelled;
        if (error !== errors.authOldRevision || isLast) throw error;
      }
    }
  };
  return {
    ...gate,
    unary: (method, request, caller) =>
      caller.overGateway && caller.commonName !== '' && tokenOf(caller) === null
        ? repeat(method, request, caller)
        : gate.unary(method, request, caller),
  };
}
