/** One v2 HTTP request, and the ways to respond to it. */

import type { Cancellable } from '../../base/ports.ts';
import { type Exchange, endResponse, JSON_TYPE } from '../../server/http/http-exchange.ts';
import { v2Limits } from '../limits.ts';

export const TEXT_TYPE = 'text/plain; charset=utf-8';

export interface Call extends Exchange, Cancellable {
  readonly method: string;
  /** The decoded path after the route's prefix. */
  readonly rest: string;
  readonly query: string;
  readonly body: Buffer;
}

/** An error of the members, stats and auth endpoints. */
export class HttpError extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** Serializes to JSON, and escapes the same characters as Go's encoder. */
export function toJson(value: unknown): string {
  let json = JSON.stringify(value);
  if (!/[<>&\u2028\u2029]/.test(json)) return json;
  // split and join are several times faster than a replace callback if there are many matches.
  for (const found of '<>&\u2028\u2029') {
    json = json.split(found).join(`\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`);
  }
  return json;
}

export function respond(
  exchange: Exchange,
  status: number,
  headers: readonly string[],
  body: string,
): void {
  const { response, common } = exchange;
  if (response.destroyed || response.headersSent) return;
  const length = status === 204 ? [] : ['Content-Length', String(Buffer.byteLength(body))];
  response.writeHead(status, [...common, ...headers, ...length]);
  endResponse(exchange, body);
}

export function respondJson(call: Exchange, status: number, value: unknown): void {
  respond(call, status, ['Content-Type', JSON_TYPE], `${toJson(value)}\n`);
}

/** Sends a plain text response, as Go's `http.Error` does. */
export function respondText(
  call: Exchange,
  status: number,
  text: string,
  headers: readonly string[] = [],
): void {
  respond(
    call,
    status,
    [...headers, 'Content-Type', TEXT_TYPE, 'X-Content-Type-Options', 'nosniff'],
    `${text}\n`,
  );
}

export function isRead({ method }: Call): boolean {
  return method === 'GET' || method === 'HEAD';
}

export function mediaType({ request }: Exchange): string {
  return (request.headers['content-type']?.split(';', 1)[0] ?? '').trim().toLowerCase();
}

export function basicCredentials({ request }: Exchange): { name: string; password: string } | null {
  const [, encoded = ''] = /^basic (.*)$/i.exec(request.headers.authorization ?? '') ?? [];
  const text = Buffer.from(encoded, 'base64').toString();
  const colon = text.indexOf(':');
  return colon < 0 ? null : { name: text.slice(0, colon), password: text.slice(colon + 1) };
}

const INVALID_JSON = 'Invalid JSON in request body.';

/**
 * Reads fields from a request's JSON object. As in Go, field names are case-insensitive, and `null`
 * counts as absent.
 */
export class JsonFields {
  readonly #fields: ReadonlyMap<string, unknown>;

  static parse(body: Buffer): JsonFields {
    if (body.length > v2Limits.jsonBytesMax) {
      throw new HttpError(413, `Request body is larger than ${v2Limits.jsonBytesMax} bytes.`);
    }
    try {
      return new JsonFields(JSON.parse(body.toString()));
    } catch {
      throw new HttpError(400, INVALID_JSON);
    }
  }

  private constructor(json: unknown) {
    if (typeof json !== 'object' || Array.isArray(json)) throw new HttpError(400, INVALID_JSON);
    this.#fields = new Map(
      Object.entries(json ?? {}).map(([name, value]) => [name.toLowerCase(), value]),
    );
  }

  object(name: string): JsonFields {
    return new JsonFields(this.#fields.get(name) ?? null);
  }

  string(name: string): string {
    const value = this.#fields.get(name) ?? '';
    if (typeof value !== 'string') throw new HttpError(400, INVALID_JSON);
    return value;
  }

  strings(name: string): readonly string[] | null {
    const value = this.#fields.get(name) ?? null;
    if (value === null || (Array.isArray(value) && value.every((one) => typeof one === 'string')))
      return value;
    throw new HttpError(400, INVALID_JSON);
  }
}
