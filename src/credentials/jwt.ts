/**
 * JWTs compatible with etcd's: the claims are username, revision and exp, and one signing method is
 * configured. Tokens are stateless. Any member with the key accepts one until it expires or the
 * auth revision changes.
 *
 * Verified tokens are cached, because checking a signature takes longer than a typical request.
 * Safety: the cache key is the whole token, and its `exp` and `nbf` are checked on every use.
 */

import {
  constants,
  createHmac,
  createPrivateKey,
  createPublicKey,
  sign as cryptoSign,
  verify as cryptoVerify,
  type KeyObject,
  type SignKeyObjectInput,
  timingSafeEqual,
  X509Certificate,
} from 'node:crypto';
import type { TokenInfo, TokenProvider } from '../auth/token-provider.ts';
import { Code, EtcdError, errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { readPem, whyUnread, writePem } from '../config/pem.ts';
import { goJson } from '../go-forms/json-text.ts';
import type { Log } from '../log/log.ts';

interface JwtTokensOptions {
  readonly key: SigningKey;
  readonly ttlMs: number;
  /** Returns the wall-clock time in milliseconds since the epoch. */
  readonly now: () => number;
  readonly log: Log;
}

type Claims = Readonly<Record<string, unknown>>;

/** A token is invalid. The message matches that of Go's JWT library. */
class TokenFault extends Error {
  override readonly name = 'TokenFault';
}

export class JwtTokens implements TokenProvider {
  readonly #options: JwtTokensOptions;
  readonly #header: string;
  /** The claims of tokens with a verified signature, oldest first. */
  readonly #verified = new Map<string, Claims>();

  constructor(options: JwtTokensOptions) {
    this.#options = options;
    this.#header = encode(JSON.stringify({ alg: options.key.method, typ: 'JWT' }));
  }

  prefix(): string {
    return '';
  }

  assign(user: string, authRevision: number): string {
    const { key, ttlMs, now } = this.#options;
    if (key.sign === null) throw errors.tokenVerifyOnly;
    const exp = Math.floor((now() + ttlMs) / 1000);
    const claims = { exp, revision: authRevision, username: user };
    const text = `${this.#header}.${encode(goJson(claims))}`;
    try {
      return `${text}.${Buffer.from(key.sign(text)).toString('base64url')}`;
    } catch (error) {
      if (error instanceof SigningKeyError) throw new EtcdError(Code.UNKNOWN, error.message);
      throw error;
    }
  }

  waitsFor(): number {
    return 0;
  }

  info(token: string): TokenInfo | null {
    const { log, now } = this.#options;
    let claims: Claims;
    try {
      claims = this.#verified.get(token) ?? this.#verify(token);
      checkTimes(claims, now() / 1000);
    } catch (error) {
      if (!(error instanceof TokenFault)) throw error;
      log.warn('failed to parse a JWT token', { error: error.message });
      return null;
    }
    const { username, revision } = claims;
    if (typeof username !== 'string') {
      log.warn('failed to obtain user claims from jwt token');
      return null;
    }
    if (typeof revision !== 'number') {
      log.warn('failed to obtain revision claims from jwt token');
      return null;
    }
    return { user: username, revision: revisionOf(revision) };
  }

  invalidateUsers(): void {}

  enable(): void {}

  disable(): void {}

  tick(): void {}

  /** Verifies the signature, then caches and returns the claims. Throws `TokenFault`. */
  #verify(token: string): Claims {
    const { key } = this.#options;
    const [header = '', claims = '', signature = '', ...more] = token.split('.', 4);
    if (token.split('.', 3).length < 3 || more.length > 0) {
      throw new TokenFault('token is malformed: token contains an invalid number of segments');
    }
    const { alg } = readObject('header', header, 'map[string]interface {}');
    const read = readObject('claim', claims, 'jwt.MapClaims');
    if (Object.values(read).some((value) => value === Infinity || value === -Infinity)) {
      const reason = 'json: cannot unmarshal number into Go value of type float64';
      throw new TokenFault(`token is malformed: could not JSON decode claim: ${reason}`);
    }
    if (typeof alg !== 'string') {
      throw new TokenFault('token is unverifiable: signing method (alg) is unspecified');
    }
    if (!isSigningMethod(alg)) {
      throw new TokenFault('token is unverifiable: signing method (alg) is unavailable');
    }
    const bytes = decode('signature', signature);
    if (alg !== key.method) {
      const reason = 'error while executing keyfunc: invalid signing method';
      throw new TokenFault(`token is unverifiable: ${reason}`);
    }
    const fault = key.verify(`${header}.${claims}`, bytes);
    if (fault !== null) throw new TokenFault(`token signature is invalid: ${fault}`);
    this.#cache(token, read);
    return read;
  }

  #cache(token: string, claims: Claims): void {
    if (this.#verified.size >= limits.jwtCacheEntriesMax) {
      for (const oldest of this.#verified.keys()) {
        this.#verified.delete(oldest);
        break;
      }
    }
    this.#verified.set(token, claims);
  }
}

/**
 * Converts the revision claim. In etcd, a negative or oversized value becomes a huge uint64, so
 * here it saturates at the largest safe integer.
 */
function revisionOf(claim: number): number {
  const whole = Math.trunc(claim);
  return whole < 0 ? Number.MAX_SAFE_INTEGER : Math.min(whole, Number.MAX_SAFE_INTEGER);
}

/** Throws `TokenFault` if the token has expired or is not valid yet. */
function checkTimes(claims: Claims, nowSeconds: number): void {
  const faults: string[] = [];
  const exp = timeOf(claims, 'exp', faults);
  if (exp !== null && nowSeconds >= exp) faults.push('token is expired');
  const nbf = timeOf(claims, 'nbf', faults);
  if (nbf !== null && nowSeconds < nbf) faults.push('token is not valid yet');
  if (faults.length > 0) throw new TokenFault(`token has invalid claims: ${faults.join(', ')}`);
}

/** Reads a time claim. As in etcd, a missing or zero claim is not enforced. */
function timeOf(claims: Claims, name: string, faults: string[]): number | null {
  if (!Object.hasOwn(claims, name) || claims[name] === 0) return null;
  const value = claims[name];
  if (typeof value === 'number') return value;
  faults.push(`invalid type for claim: ${name} is invalid`);
  return null;
}

function readObject(what: string, segment: string, goType: string): Claims {
  const text = decode(what, segment).toString();
  const malformed = `token is malformed: could not JSON decode ${what}: `;
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch {
    throw new TokenFault(`${malformed}invalid JSON`);
  }
  if (value === null) return {};
  if (typeof value === 'object' && !Array.isArray(value)) return value as Claims;
  const found = Array.isArray(value) ? 'array' : typeof value === 'boolean' ? 'bool' : typeof value;
  throw new TokenFault(
    `${malformed}json: cannot unmarshal ${found} into Go value of type ${goType}`,
  );
}

/** Decodes unpadded base64url. Unlike `Buffer.from`, it rejects invalid characters and lengths. */
function decode(what: string, segment: string): Buffer {
  const bad = segment.search(/[^A-Za-z0-9_-]/);
  const at = bad < 0 && segment.length % 4 === 1 ? segment.length - 1 : bad;
  if (at < 0) return Buffer.from(segment, 'base64url');
  const reason = `illegal base64 data at input byte ${at}`;
  throw new TokenFault(`token is malformed: could not base64 decode ${what}: ${reason}`);
}

function encode(text: string): string {
  return Buffer.from(text).toString('base64url');
}

// JWT signing keys for the RFC 7518 algorithms that etcd supports, using Node's crypto. As in Go,
// the first PEM block of a key file is used regardless of its label. It may hold PKCS #1, SEC 1,
// PKCS #8, a public key or a certificate.
//
// The code below only signs and verifies bytes. It throws `SigningKeyError` with Go's messages,
// except for the details of DER parse errors.

export class SigningKeyError extends Error {
  override readonly name = 'SigningKeyError';
}

/** Returns `null` for a valid signature, and otherwise Go's error message. */
type Verify = (text: string, signature: Uint8Array) => string | null;

export interface SigningKey {
  /** RFC 7518's name of the method, as in a token's header. */
  readonly method: string;
  /**
   * Signs `text`, or throws `SigningKeyError` if the key does not suit the method. This field is
   * `null` without a private key.
   */
  readonly sign: ((text: string) => Uint8Array) | null;
  readonly verify: Verify;
}

type Family = 'HMAC' | 'RSA' | 'RSA-PSS' | 'ECDSA' | 'Ed25519';

interface Method {
  readonly family: Family;
  readonly hash: string | null;
  /** For ECDSA: the size of each half (r, s) of a signature, and Node's name for the curve. */
  readonly halfBytes: number;
  readonly curve: string;
}

function method(family: Family, hash: string | null, halfBytes = 0, curve = ''): Method {
  return { family, hash, halfBytes, curve };
}

const METHODS: ReadonlyMap<string, Method> = new Map([
  ['HS256', method('HMAC', 'sha256')],
  ['HS384', method('HMAC', 'sha384')],
  ['HS512', method('HMAC', 'sha512')],
  ['RS256', method('RSA', 'sha256')],
  ['RS384', method('RSA', 'sha384')],
  ['RS512', method('RSA', 'sha512')],
  ['PS256', method('RSA-PSS', 'sha256')],
  ['PS384', method('RSA-PSS', 'sha384')],
  ['PS512', method('RSA-PSS', 'sha512')],
  ['ES256', method('ECDSA', 'sha256', 32, 'prime256v1')],
  ['ES384', method('ECDSA', 'sha384', 48, 'secp384r1')],
  ['ES512', method('ECDSA', 'sha512', 66, 'secp521r1')],
  ['EdDSA', method('Ed25519', null)],
]);

/**
 * The method of unsigned tokens. As in etcd, it passes as a known method name, and is rejected only
 * when the keys are loaded.
 */
const UNSIGNED = 'none';

export function isSigningMethod(name: string): boolean {
  return METHODS.has(name) || name === UNSIGNED;
}

/** Loads a signing method's keys, or throws `SigningKeyError`. An empty buffer means no key. */
export function openSigningKey(name: string, publicPem: Buffer, privatePem: Buffer): SigningKey {
  const found = METHODS.get(name);
  if (found === undefined) {
    throw new SigningKeyError('unsupported signing method: *jwt.signingMethodNone');
  }
  if (found.family === 'HMAC') return hmacKey(name, found, privatePem);
  const kind = KINDS[found.family];
  const privateKey = privatePem.length === 0 ? null : readPrivate(kind, privatePem);
  const publicKey = publicPem.length === 0 ? null : readPublic(kind, publicPem);
  const verifying = privateKey === null ? publicKey : createPublicKey(privateKey);
  if (verifying === null) throw new SigningKeyError('auth: missing key data');
  if (publicKey !== null && !publicKey.equals(verifying)) {
    throw new SigningKeyError("auth: public and private keys don't match");
  }
  return {
    method: name,
    sign: privateKey === null ? null : (text) => signWith(found, privateKey, text),
    verify: (text, signature) => verifyWith(found, kind, verifying, text, signature),
  };
}

function hmacKey(name: string, { hash }: Method, secret: Buffer): SigningKey {
  if (secret.length === 0) throw new SigningKeyError('auth: missing key data');
  const sign = (text: string): Buffer =>
    createHmac(hash ?? '', secret)
      .update(text)
      .digest();
  return {
    method: name,
    sign,
    verify: (text, signature) => {
      const expected = sign(text);
      const same = signature.length === expected.length && timingSafeEqual(signature, expected);
      return same ? null : 'signature is invalid';
    },
  };
}

function signWith(how: Method, key: KeyObject, text: string): Uint8Array {
  if (how.family === 'ECDSA' && key.asymmetricKeyDetails?.namedCurve !== how.curve) {
    throw new SigningKeyError('key is invalid');
  }
  const saltLength = constants.RSA_PSS_SALTLEN_DIGEST;
  try {
    return cryptoSign(how.hash, Buffer.from(text), keyInput(how, key, saltLength));
  } catch {
    // At this point, signing can fail only because an RSA key is too short for the hash.
    throw new SigningKeyError('crypto/rsa: message too long for RSA key size');
  }
}

function verifyWith(
  how: Method,
  { fault }: KeyKind,
  key: KeyObject,
  text: string,
  signature: Uint8Array,
): string | null {
  if (how.family === 'ECDSA' && signature.length !== 2 * how.halfBytes) return fault;
  const saltLength = constants.RSA_PSS_SALTLEN_AUTO;
  try {
    const input = keyInput(how, key, saltLength);
    return cryptoVerify(how.hash, Buffer.from(text), input, signature) ? null : fault;
  } catch {
    return fault;
  }
}

function keyInput({ family }: Method, key: KeyObject, saltLength: number): SignKeyObjectInput {
  if (family === 'ECDSA') return { key, dsaEncoding: 'ieee-p1363' };
  if (family === 'RSA') return { key, padding: constants.RSA_PKCS1_PADDING };
  if (family === 'RSA-PSS') return { key, padding: constants.RSA_PKCS1_PSS_PADDING, saltLength };
  return { key };
}

interface KeyKind {
  readonly type: string;
  readonly name: string;
  /** The form of private keys that Go tries before PKCS #8. */
  readonly ownForm: 'pkcs1' | 'sec1' | null;
  readonly certificates: boolean;
  /** Go's error message for an invalid signature. */
  readonly fault: string;
}

const RSA_KIND: KeyKind = {
  type: 'rsa',
  name: 'RSA',
  ownForm: 'pkcs1',
  certificates: true,
  fault: 'crypto/rsa: verification error',
};
const KINDS: Readonly<Record<Exclude<Family, 'HMAC'>, KeyKind>> = {
  RSA: RSA_KIND,
  'RSA-PSS': RSA_KIND,
  ECDSA: {
    type: 'ec',
    name: 'ECDSA',
    ownForm: 'sec1',
    certificates: true,
    fault: 'crypto/ecdsa: verification error',
  },
  Ed25519: {
    type: 'ed25519',
    name: 'Ed25519',
    ownForm: null,
    certificates: false,
    fault: 'ed25519: verification error',
  },
};
/** The elliptic curves that Go supports. */
const CURVES: readonly string[] = ['secp224r1', 'prime256v1', 'secp384r1', 'secp521r1'];

function readPrivate(kind: KeyKind, pem: Buffer): KeyObject {
  const der = firstBlock(pem);
  const { ownForm, type } = kind;
  const own = ownForm === null ? null : parsed(der, ownForm);
  // Check the key type: newer Node versions accept PKCS #1 and SEC 1 interchangeably.
  const key = own?.asymmetricKeyType === type ? own : parsed(der, 'pkcs8');
  if (key === null) throw new SigningKeyError(privateKeyErrorText(der));
  if (!isOf(kind, key)) throw new SigningKeyError(`key is not a valid ${kind.name} private key`);
  return key;
}

/** Returns Go's parse error, which has a hint if the key is in another algorithm's format. */
function privateKeyErrorText(der: Buffer): string {
  for (const [form, type, reader] of [
    ['sec1', 'ec', 'ParseECPrivateKey'],
    ['pkcs1', 'rsa', 'ParsePKCS1PrivateKey'],
  ] as const) {
    if (parsed(der, form)?.asymmetricKeyType === type) {
      return `x509: failed to parse private key (use ${reader} instead for this key format)`;
    }
  }
  return 'x509: failed to parse private key';
}

function parsed(key: Buffer, type: 'pkcs1' | 'pkcs8' | 'sec1'): KeyObject | null {
  return attempt(() => createPrivateKey({ key, format: 'der', type }));
}

function readPublic(kind: KeyKind, pem: Buffer): KeyObject {
  const der = firstBlock(pem);
  const certificate = writePem({ label: 'CERTIFICATE', bytes: der });
  const key =
    attempt(() => createPublicKey({ key: der, format: 'der', type: 'spki' })) ??
    attempt(() => (kind.certificates ? new X509Certificate(certificate).publicKey : null)) ??
    attempt(() =>
      kind === RSA_KIND ? createPublicKey({ key: der, format: 'der', type: 'pkcs1' }) : null,
    );
  if (key === null) throw new SigningKeyError('x509: failed to parse public key');
  if (!isOf(kind, key)) throw new SigningKeyError(`key is not a valid ${kind.name} public key`);
  return key;
}

function isOf(kind: KeyKind, key: KeyObject): boolean {
  if (key.asymmetricKeyType !== kind.type) return false;
  return kind.type !== 'ec' || CURVES.includes(key.asymmetricKeyDetails?.namedCurve ?? '');
}

function attempt(read: () => KeyObject | null): KeyObject | null {
  try {
    return read();
  } catch {
    return null;
  }
}

function firstBlock(pem: Buffer): Buffer {
  const [block] = readPem(pem).blocks;
  if (block === undefined) {
    const problem = 'invalid key: Key must be a PEM encoded PKCS1 or PKCS8 key';
    throw new SigningKeyError(`${problem}: ${whyUnread(pem)}`);
  }
  return block.bytes;
}
