/** Routes requests for `/v2/` as etcd 3.4 does, and turns errors into v2 responses. */

import { posix } from 'node:path';
import { Code, EtcdError, errors } from '../../base/errors.ts';
import { hexId } from '../../base/types.ts';
import type { V2Api } from '../../server/http/http.ts';
import { type Exchange, JSON_TYPE, readBody } from '../../server/http/http-exchange.ts';
import { Accounts } from '../accounts.ts';
import { KeyError } from '../store/errors.ts';
import { AuthEndpoints } from './auth.ts';
import { type Call, HttpError, respond, respondJson, respondText, toJson } from './call.ts';
import type { Context } from './context.ts';
import { errorJson } from './key-json.ts';
import { Keys, tooLarge } from './keys.ts';
import { LongPolls } from './long-polls.ts';
import { serveMachines, serveMembers } from './members.ts';
import { serveLeaderStats, serveSelfStats } from './stats.ts';

/** The start of the path, the allowed methods, and the handler. */
type Route = readonly [RegExp, readonly string[], (call: Call) => void | Promise<void>];

const KEYS_ROUTE = /^\/v2\/keys(?=\/|$)/;
const NO_BODY = Buffer.alloc(0);

export function createV2Api(context: Context): V2Api {
  const polls = new LongPolls(context);
  const routes = routesOf(context, polls);
  const clusterId = hexId(context.replica.clusterId);
  return {
    close: () => polls.close(),
    async serve({ request, response, client, account, mayUseLearner, common: shared }) {
      const common = [...shared, 'X-Etcd-Cluster-Id', clusterId];
      const exchange = { request, response, client, account, common };
      const { method = '', url = '' } = request;
      const [rawPath = ''] = url.split('?', 1);
      const path = decodePath(rawPath);
      if (path === null)
        return respondText(exchange, 400, '400 Bad Request: the path is not percent-encoded UTF-8');
      // Safety: permissions are checked on the path, so it must not hold `..` after decoding.
      const clean = /\/[/.]/.test(path) ? posix.normalize(path) : path;
      if (clean !== path) {
        const location =
          encodeURI(clean).replace(/[?#]/g, encodeURIComponent) + url.slice(rawPath.length);
        return respond(exchange, 301, ['Location', location], '');
      }
      const route = routes.find(([prefix]) => prefix.test(path));
      if (route === undefined) return respondText(exchange, 404, '404 page not found');
      const [prefix, methods, handle] = route;
      if (!methods.includes(method)) {
        return respondText(exchange, 405, 'Method Not Allowed', ['Allow', methods.join(',')]);
      }
      try {
        const body =
          method === 'PUT' || method === 'POST' ? await bodyOf(context, exchange) : NO_BODY;
        const rest = path.replace(prefix, '');
        const query = url.slice(rawPath.length + 1);
        const isAbandoned = watchClient(context, exchange);
        await handle({
          request,
          response,
          client,
          account,
          mayUseLearner,
          common,
          method,
          rest,
          query,
          body,
          get cancelled() {
            return isAbandoned();
          },
        });
      } catch (error) {
        respondError(exchange, toV2Error(context, error, prefix === KEYS_ROUTE));
      }
    },
  };
}

/**
 * Returns a function that reports whether the client has given up. A client may half-close its
 * connection and still read the response, so a half-close counts only once the request is half an
 * election timeout old.
 */
function watchClient({ clock, config }: Context, { client, response }: Exchange): () => boolean {
  const patientUntilMs = clock.monotonic() + config.electionTimeout / 2;
  let isHalfClosed = false;
  client.whenHalfClosed(() => {
    isHalfClosed = true;
  });
  return () =>
    response.destroyed || client.destroyed || (isHalfClosed && clock.monotonic() > patientUntilMs);
}

export function routesOf(context: Context, polls: LongPolls): readonly Route[] {
  const { replication, passwords } = context;
  const accounts = new Accounts(replication, passwords);
  const keys = new Keys(context, accounts, polls);
  const auth = new AuthEndpoints(context, accounts);
  const editable = ['GET', 'PUT', 'DELETE'];
  const storeStats = (): object => ({ ...replication.store.stats, watchers: polls.count });
  const members = (call: Call): Promise<void> => serveMembers(context, accounts, call);
  return [
    [KEYS_ROUTE, ['HEAD', 'GET', 'PUT', 'POST', 'DELETE'], (call) => keys.serve(call)],
    [/^\/v2\/members(?=\/|$)/, ['GET', 'POST', 'DELETE', 'PUT'], members],
    [/^\/v2\/machines$/, ['GET', 'HEAD'], (call) => serveMachines(context, call)],
    [/^\/v2\/stats\/self$/, ['GET'], (call) => serveSelfStats(context, call)],
    [/^\/v2\/stats\/leader$/, ['GET'], (call) => serveLeaderStats(context, call)],
    [/^\/v2\/stats\/store$/, ['GET'], (call) => respondJson(call, 200, storeStats())],
    [/^\/v2\/auth\/enable$/, editable, (call) => auth.enable(call)],
    [/^\/v2\/auth\/users\/?$/, ['GET'], (call) => auth.list(call, 'users')],
    [/^\/v2\/auth\/roles\/?$/, ['GET'], (call) => auth.list(call, 'roles')],
    [/^\/v2\/auth\/users\//, editable, (call) => auth.user(call)],
    [/^\/v2\/auth\/roles\//, editable, (call) => auth.role(call)],
  ];
}

/**
 * Percent-decodes a path as UTF-8, or returns null if it is invalid. Some clients send unescaped
 * non-ASCII bytes, which Node delivers as latin1, so those are escaped first.
 */
function decodePath(raw: string): string | null {
  if (!/[%\x80-\xff]/.test(raw)) return raw;
  try {
    return decodeURIComponent(
      raw.replace(/[\x80-\xff]/g, (byte) => `%${byte.charCodeAt(0).toString(16)}`),
    );
  } catch {
    return null;
  }
}

function bodyOf({ config }: Context, { request }: Exchange): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    readBody(config.maxRequestBytes, request, (body) => {
      if (!(body instanceof EtcdError)) resolve(body);
      else reject(body === errors.overloaded ? body : tooLarge(config.maxRequestBytes));
    });
  });
}

function toV2Error({ boundary }: Context, error: unknown, isKeys: boolean): KeyError | HttpError {
  if (error instanceof HttpError) return error;
  if (error instanceof KeyError) return isKeys ? error : new HttpError(error.status, error.cause);
  // etcd: v2 reports a missing leader as a timeout.
  const { code, message } =
    error === errors.deadlineExceeded ? errors.timeout : boundary.toClientError('v2', error);
  if (isKeys) return new KeyError('raftInternal', message);
  const isInvalid = code === Code.INVALID_ARGUMENT || error === errors.passwordTooLong;
  return new HttpError(isInvalid ? 400 : 500, message);
}

function respondError(exchange: Exchange, error: KeyError | HttpError): void {
  const type = ['Content-Type', JSON_TYPE];
  if (exchange.response.headersSent) exchange.response.destroy();
  else if (error instanceof HttpError)
    respond(exchange, error.status, type, toJson({ message: error.message }));
  else
    respond(
      exchange,
      error.status,
      [...type, 'X-Etcd-Index', String(error.index)],
      errorJson(error),
    );
}
