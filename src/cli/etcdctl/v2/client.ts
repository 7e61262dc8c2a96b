/** HTTP requests of `ETCDCTL_API=2 etcdctl`: endpoints, TLS, credentials and timeouts. */

import { request as httpRequest, type IncomingMessage } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { text as readText } from 'node:stream/consumers';
import { errorMessage } from '../../../base/errors.ts';
import { timeoutSignal, timerMs } from '../../../platform/clock.ts';
import { routeTo } from '../../../platform/http-tunnel.ts';
import { verifyingAgent } from '../../../tls/dial.ts';
import { contextOf } from '../../commands/certificates.ts';
import { type Call, CommandError } from '../../commands/command.ts';
import { variableOf } from '../../commands/environment.ts';
import { logTo } from '../../commands/log.ts';
import { endpointsOfDomain } from '../../commands/srv.ts';
import { loginOf } from '../cluster.ts';
import { checkDefaultIsMeant } from '../default-endpoint.ts';

/** The v2 commands have their own exit codes. */
export const Exit = { ERROR: 1, BAD_CONNECTION: 2, SERVER_ERROR: 4, UNHEALTHY: 5 } as const;

interface Request {
  readonly method: string;
  readonly path: string;
  readonly body?: { readonly type: string; readonly text: string } | undefined;
  /** A long poll, to which --total-timeout does not apply. */
  readonly waits?: boolean;
}

export interface Response {
  readonly status: number;
  readonly index: number;
  readonly text: string;
}

/** A failure before the request was sent, so it is safe to retry on another endpoint. */
class NotSent extends Error {}

/** Prints the message verbatim on stderr and fails the command with `exitCode`. */
export function fail({ err }: Call, message: string, exitCode: number = Exit.ERROR): never {
  err(`${message}\n`);
  throw new CommandError(exitCode, '');
}

export class Client {
  readonly #call: Call;
  readonly #endpoints: readonly string[];
  readonly #options: object;

  private constructor(call: Call, endpoints: readonly string[], options: object) {
    this.#call = call;
    this.#endpoints = endpoints;
    this.#options = options;
  }

  static async open(call: Call): Promise<Client> {
    const cert = setting(call, 'cert-file');
    const key = setting(call, 'key-file');
    const cacert = setting(call, 'ca-file');
    const { username, password } = loginOf(setting(call, 'username'), '', 'Password: ', call);
    const endpoints = await endpointsOf(call);
    if (call.isSet('debug')) call.err(`Cluster-Endpoints: ${endpoints.join(', ')}\n`);
    const servername = allowsInsecure(call) ? '' : setting(call, 'discovery-srv');
    return new Client(call, endpoints, {
      ...(username === undefined ? {} : { auth: `${username}:${password}` }),
      ...(servername === '' ? {} : { servername }),
      ...(cert + key + cacert === ''
        ? {}
        : { secureContext: contextOf({ cert, key, cacert }, logTo(call.err)) }),
    });
  }

  /** Sends a members or auth API request. On an error, fails with the server's message. */
  async json<T>(method: string, path: string, value?: object): Promise<T> {
    const body = value && { type: 'application/json', text: JSON.stringify(value) };
    const response = await this.send({ method, path, body });
    if (response.status >= 300) fail(this.#call, errorText(response));
    return JSON.parse(response.text || 'null');
  }

  /** Tries the endpoints in order. A write that may have arrived is never sent again. */
  async send(request: Request, exitCode: number = Exit.BAD_CONNECTION): Promise<Response> {
    const signal = request.waits ? undefined : this.deadline();
    const problems: string[] = [];
    for (const endpoint of this.#endpoints) {
      try {
        return await this.sendTo(endpoint, request, signal);
      } catch (error) {
        if (signal?.aborted)
          fail(this.#call, 'Error:  context deadline exceeded', Exit.SERVER_ERROR);
        problems.push(`error #${problems.length}: ${endpoint}: ${errorMessage(error)}`);
        if (request.method !== 'GET' && !(error instanceof NotSent)) break;
      }
    }
    const summary = 'Error:  client: etcd cluster is unavailable or misconfigured';
    return fail(this.#call, [summary, ...problems].join('\n'), exitCode);
  }

  deadline(): AbortSignal | undefined {
    const ms = Math.ceil(Number(this.#call.flag('total-timeout')));
    return ms > 0 ? timeoutSignal(ms) : undefined;
  }

  async sendTo(
    endpoint: string,
    { method, path, body }: Request,
    signal?: AbortSignal,
  ): Promise<Response> {
    if (this.#call.isSet('debug')) this.#call.err(`${method} ${endpoint}${path}\n`);
    const [, unix, socketPath] = /^(unixs?):\/\/(.*)/.exec(endpoint) ?? [];
    const isSecure = unix === 'unixs' || endpoint.startsWith('https:');
    const base = unix === undefined ? endpoint : `http${isSecure ? 's' : ''}://localhost`;
    const headers = body === undefined ? {} : { 'Content-Type': body.type };
    const timeout = timerMs(Number(this.#call.flag('timeout')));
    const route = await routeTo(process.env, base + path, headers, { signal, timeout }).catch(
      (error: Error) => Promise.reject(new NotSent(error.message)),
    );
    const request = (isSecure ? httpsRequest : httpRequest)(base + path, {
      ...this.#options,
      method,
      socketPath,
      signal,
      agent: isSecure && verifyingAgent(),
      timeout,
      ...route,
    });
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      let isConnected = false;
      request.on('socket', (socket) => {
        socket.once(isSecure ? 'secureConnect' : 'connect', () => {
          isConnected = !socket.destroyed;
        });
      });
      request.on('timeout', () => {
        if (!isConnected || method === 'GET')
          request.destroy(new Error('no response within --timeout'));
      });
      request.on('error', (error) => reject(isConnected ? error : new NotSent(error.message)));
      request.on('response', resolve).end(body?.text);
    });
    request.removeAllListeners('timeout');
    // An HTTP proxy uses these statuses when it cannot reach the endpoint.
    if (route.hostname !== undefined && [502, 503, 504].includes(response.statusCode ?? 0)) {
      response.resume();
      throw new Error(`the HTTP proxy responded with status ${response.statusCode}`);
    }
    const index = Number(response.headers['x-etcd-index'] ?? 0);
    return { status: response.statusCode ?? 0, index, text: await readText(response) };
  }
}

/** Returns a response's error message. A server without the v2 API sends plain text, not JSON. */
export function errorText({ status, text }: Response): string {
  if (!text.startsWith('{')) return text.trim() || `unexpected status code ${status}`;
  const { errorCode, message, cause = '', index } = JSON.parse(text);
  return errorCode === undefined ? message : `${errorCode}: ${message} (${cause}) [${index}]`;
}

function setting(call: Call, name: string): string {
  return call.flag(name) || (process.env[variableOf('ETCDCTL', name)] ?? '');
}

function allowsInsecure(call: Call): boolean {
  return call.isSet('insecure-discovery') || Boolean(process.env['ETCDCTL_INSECURE_DISCOVERY']);
}

async function endpointsOf(call: Call): Promise<readonly string[]> {
  const domain = setting(call, 'discovery-srv');
  const discovered =
    domain === '' ? [] : await endpointsOfDomain(domain, setting(call, 'discovery-srv-name'));
  const usable = discovered.filter((endpoint) => {
    if (allowsInsecure(call) || !endpoint.startsWith('http://')) return true;
    call.err(`ignoring discovered insecure endpoint "${endpoint}"\n`);
    return false;
  });
  if (usable.length > 0) return usable;
  const given = setting(call, 'endpoints') || setting(call, 'endpoint') || setting(call, 'peers');
  if (given === '') checkDefaultIsMeant(process.env);
  return (given || 'http://127.0.0.1:2379,http://127.0.0.1:4001')
    .split(',')
    .map((endpoint) => endpoint.trim().replace(/\/$/, ''))
    .map((endpoint) => (endpoint.includes('://') ? endpoint : `http://${endpoint}`));
}
