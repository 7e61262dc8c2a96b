/**
 * Supports `--ext-gateway-cert-auth` for the web UI and for JSON clients. `web-pages.ts` keeps other
 * pages from using a browser's certificate.
 */

import { errors } from '../../base/errors.ts';
import { type Caller, tokenOf } from '../calls/access.ts';
import type { UnaryMethod } from '../calls/rpc.ts';
import type { RpcGate } from '../calls/rpc-gate.ts';
import type { HttpRequest } from './http-exchange.ts';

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
