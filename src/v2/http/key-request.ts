/** Parses the form of a `/v2/keys` request, with etcd's errors in etcd's order. */

import { unescape as percentDecode } from 'node:querystring';
import type { V2Request } from '../../codec/v2-request.ts';
import { v2Limits } from '../limits.ts';
import { KeyError, type KeyErrorKind } from '../store/errors.ts';
import { cleanPath, KEYS } from '../store/node.ts';
import { type Call, mediaType } from './call.ts';

export interface KeyRequest extends V2Request {
  readonly waitIndex: number;
  readonly sorted: boolean;
  readonly wait: boolean;
  readonly quorum: boolean;
  readonly stream: boolean;
  readonly noValueOnSuccess: boolean;
}

type Form = ReadonlyMap<string, string>;

const NS_PER_SECOND = 1_000_000_000n;

/** Parses a request or throws `KeyError`. `timestamp` returns the time from which a TTL counts. */
export function parseKeyRequest(call: Call, timestamp: () => bigint): KeyRequest {
  const { method } = call;
  const form = formOf(call);
  const prevIndex = unsigned(form, 'prevIndex', 'indexNaN');
  const waitIndex = Number(unsigned(form, 'waitIndex', 'indexNaN'));
  const recursive = flag(form, 'recursive');
  const sorted = flag(form, 'sorted');
  const wait = flag(form, 'wait');
  const dir = flag(form, 'dir');
  const quorum = flag(form, 'quorum');
  const stream = flag(form, 'stream');
  if (wait && method !== 'GET') {
    throw new KeyError('invalidField', '"wait" can only be used with GET requests');
  }
  if (form.get('prevValue') === '') {
    throw new KeyError('prevValueRequired', '"prevValue" cannot be empty');
  }
  const noValueOnSuccess = flag(form, 'noValueOnSuccess');
  const ttl = form.get('ttl') ? unsigned(form, 'ttl', 'ttlNaN') : null;
  const prevExist = form.has('prevExist') ? flag(form, 'prevExist', '') : null;
  const refresh = flag(form, 'refresh', '');
  const value = form.get('value') ?? '';
  if (refresh && value !== '')
    throw new KeyError('refreshValue', 'A value was provided on a refresh');
  if (refresh && ttl === null) throw new KeyError('refreshTtlRequired', 'No TTL value set');
  const expiration = ttl === null ? 0n : timestamp() + ttl * NS_PER_SECOND;
  if (expiration >= 2n ** 63n) throw new KeyError('ttlNaN', '"ttl" ends after the year 2262');
  if (method === 'PUT' || method === 'POST') checkKey(call.rest);
  return {
    id: 0n,
    method,
    path: cleanPath(KEYS + call.rest),
    value,
    dir,
    prevValue: form.get('prevValue') ?? '',
    prevIndex,
    prevExist,
    expiration,
    since: 0,
    recursive,
    time: 0n,
    refresh,
    waitIndex,
    sorted,
    wait,
    quorum,
    stream,
    noValueOnSuccess,
  };
}

/**
 * Throws if a key is too long or too deeply nested. Gets and deletes skip this check, because such
 * a key may have been written through Go's etcd, which does not have these limits.
 */
export function checkKey(key: string): void {
  const { keyBytesMax, keyDepthMax } = v2Limits;
  if (Buffer.byteLength(key) > keyBytesMax) {
    throw new KeyError('invalidField', `key is longer than ${keyBytesMax} bytes`);
  }
  if (key.split('/').length - 1 > keyDepthMax) {
    throw new KeyError('invalidField', `key is more than ${keyDepthMax} levels deep`);
  }
}

/** Returns the first value of each form field. The body takes precedence over the query string. */
function formOf(call: Call): Form {
  const form = new Map<string, string>();
  const hasForm =
    (call.method === 'PUT' || call.method === 'POST') &&
    mediaType(call) === 'application/x-www-form-urlencoded';
  for (const text of [hasForm ? call.body.toString() : '', call.query]) {
    if (text === '') continue;
    checkForm(text);
    for (const field of text.split('&')) {
      const [rawName = ''] = field.split('=', 1);
      const name = decodeField(rawName);
      if (!form.has(name)) form.set(name, decodeField(field.slice(rawName.length + 1)));
    }
  }
  return form;
}

function decodeField(text: string): string {
  return /[%+]/.test(text) ? percentDecode(text.split('+').join(' ')) : text;
}

/** Rejects too many fields, and the semicolons and bad escapes that Go rejects but Node accepts. */
function checkForm(text: string): void {
  const { formFieldsMax } = v2Limits;
  if (text.split('&', formFieldsMax + 1).length > formFieldsMax) {
    throw new KeyError('invalidForm', `form has more than ${formFieldsMax} fields`);
  }
  if (text.includes(';')) throw new KeyError('invalidForm', 'invalid semicolon separator in query');
  const invalid = /%(?![0-9a-f]{2})[^&]{0,2}/i.exec(text);
  if (invalid !== null) {
    throw new KeyError('invalidForm', `invalid URL escape ${JSON.stringify(invalid[0])}`);
  }
}

function unsigned(form: Form, name: string, error: KeyErrorKind): bigint {
  const text = form.get(name);
  if (text === undefined) return 0n;
  if (/^\d{1,64}$/.test(text) && BigInt(text) < 2n ** 64n) return BigInt(text);
  throw new KeyError(error, `invalid value for "${name}"`);
}

/** Parses a boolean field. etcd: the error message quotes the name of most fields, but not all. */
function flag(form: Form, name: string, quote = '"'): boolean {
  const text = form.get(name);
  if (text === undefined || /^(0|f|F|false|FALSE|False)$/.test(text)) return false;
  if (/^(1|t|T|true|TRUE|True)$/.test(text)) return true;
  throw new KeyError('invalidField', `invalid value for ${quote}${name}${quote}`);
}
