/**
 * Creates the token provider that `--auth-token` selects: simple, JWT or none. Invalid options fail
 * startup with etcd's log lines, before any data is written.
 */

import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { SimpleTokens } from '../auth/simple-tokens.ts';
import type { TokenProvider } from '../auth/token-provider.ts';
import { errors } from '../base/errors.ts';
import type { Clock, Random } from '../base/ports.ts';
import { ValueError } from '../base/value-error.ts';
import { durationErrorText } from '../config/go-text.ts';
import { parseDuration } from '../go-forms/duration.ts';
import { readFileError } from '../go-forms/errno.ts';
import type { Log } from '../log/log.ts';
import { isSigningMethod, JwtTokens, openSigningKey, SigningKeyError } from './jwt.ts';

interface AuthTokenOptions {
  readonly authToken: string;
  /** The TTL of a simple token in seconds. */
  readonly authTokenTtl: number;
  readonly random: Random;
  readonly clock: Pick<Clock, 'now' | 'monotonic'>;
  readonly log: Log;
}

const JWT_OPTIONS: readonly string[] = ['sign-method', 'pub-key', 'priv-key', 'ttl'];
const DEFAULT_TTL_MS = 300_000;
const INVALID_OPTIONS = 'auth: invalid auth options';

/**
 * Creates the provider that `--auth-token` selects. For invalid options, it logs etcd's warnings
 * and throws `ValueError` with etcd's message.
 */
export function openTokenProvider(options: AuthTokenOptions): TokenProvider {
  try {
    return open(options);
  } catch (error) {
    if (!(error instanceof ValueError || error instanceof SigningKeyError)) throw error;
    options.log.warn('failed to create token provider', { error: error.message });
    throw new ValueError(error.message, { cause: error });
  }
}

function open(options: AuthTokenOptions): TokenProvider {
  const { authToken, authTokenTtl, random, clock, log } = options;
  const [type = '', ...pairs] = authToken.split(',');
  const given = readPairs(pairs, authToken, log);
  if (type === 'simple') {
    log.warn('simple token is not cryptographically signed');
    return new SimpleTokens({ random, ttlSeconds: authTokenTtl, nowMs: clock.monotonic() });
  }
  if (type === 'jwt') return openJwt(given, options);
  if (type === '') return NO_TOKENS;
  log.warn('unknown token type', { type, error: INVALID_OPTIONS });
  throw new ValueError(INVALID_OPTIONS);
}

function readPairs(
  pairs: readonly string[],
  option: string,
  log: Log,
): ReadonlyMap<string, string> {
  const given = new Map<string, string>();
  for (const pair of pairs) {
    const [name = '', value, ...more] = pair.split('=');
    if (value === undefined || more.length > 0) {
      log.error('invalid token option', { option });
      throw new ValueError(INVALID_OPTIONS);
    }
    if (given.has(name)) {
      log.error('invalid token option', { option, 'duplicate-parameter': name });
      throw new ValueError(INVALID_OPTIONS);
    }
    given.set(name, value);
  }
  return given;
}

function openJwt(given: ReadonlyMap<string, string>, { clock, log }: AuthTokenOptions): JwtTokens {
  const method = given.get('sign-method') ?? '';
  let ttlMs: number;
  let publicPem: Buffer;
  let privatePem: Buffer;
  try {
    ttlMs = readTtl(given.get('ttl') ?? '');
    publicPem = readKeyFile(given.get('pub-key') ?? '');
    privatePem = readKeyFile(given.get('priv-key') ?? '');
    if (!isSigningMethod(method)) throw new ValueError('auth: invalid auth signature method');
  } catch (error) {
    if (!(error instanceof ValueError)) throw error;
    log.error('problem loading JWT options', { error: error.message });
    throw new ValueError(INVALID_OPTIONS, { cause: error });
  }
  const keys = [...given.keys()].filter((name) => !JWT_OPTIONS.includes(name));
  if (keys.length > 0) log.warn('unknown JWT options', { keys });
  const key = openSigningKey(method, publicPem, privatePem);
  return new JwtTokens({ key, ttlMs, now: () => clock.now(), log });
}

function readTtl(text: string): number {
  if (text === '') return DEFAULT_TTL_MS;
  const ttlMs = parseDuration(text);
  if (ttlMs === null) throw new ValueError(durationErrorText(text));
  return ttlMs;
}

function readKeyFile(path: string): Buffer {
  if (path === '') return Buffer.alloc(0);
  try {
    return readFileSync(path);
  } catch (error) {
    throw new ValueError(readFileError(path, error), { cause: error });
  }
}

/** The provider for `--auth-token ''`. Only client certificates can authenticate. */
const NO_TOKENS: TokenProvider = {
  prefix: () => '',
  assign: () => {
    throw errors.authFailed;
  },
  waitsFor: () => 0,
  info: () => null,
  invalidateUsers: () => {},
  enable: () => {},
  disable: () => {},
  tick: () => {},
};

/** A short hash that identifies a token in the log without revealing it. */
export function tokenFingerprint(token: string): string {
  return createHash('sha256').update(token).digest('hex').slice(0, 12);
}
