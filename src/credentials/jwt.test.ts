import { constants, createHmac, generateKeyPairSync, type KeyObject, verify } from 'node:crypto';
import { describe, expect, it, vi } from 'vitest';
import { Code, EtcdError, errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { silentLog } from '../log/log.ts';
import { JwtTokens, openSigningKey, type SigningKey } from './jwt.ts';

const NONE = Buffer.alloc(0);
const NOW_MS = 1_800_000_000_500;

const rsa = generateKeyPairSync('rsa', { modulusLength: 2048 });
const ed = generateKeyPairSync('ed25519');
const curve = (namedCurve: string) => generateKeyPairSync('ec', { namedCurve });
const [p256, p384, p521] = [curve('P-256'), curve('P-384'), curve('P-521')];

interface Pair {
  readonly publicKey: KeyObject;
  readonly privateKey: KeyObject;
}

function publicPem({ publicKey }: Pair): Buffer {
  return Buffer.from(publicKey.export({ format: 'pem', type: 'spki' }));
}

function privatePem({ privateKey }: Pair): Buffer {
  return Buffer.from(privateKey.export({ format: 'pem', type: 'pkcs8' }));
}

const secret = openSigningKey('HS256', NONE, Buffer.from('secret'));

function tokens(key: SigningKey): { signed: JwtTokens; warned: string[]; setNow: SetNow } {
  const warned: string[] = [];
  let nowMs = NOW_MS;
  const log = {
    ...silentLog(),
    warn: (msg: string, fields: { error?: unknown } = {}) => {
      warned.push(fields.error === undefined ? msg : String(fields.error));
    },
  };
  const signed = new JwtTokens({ key, ttlMs: 300_000, now: () => nowMs, log });
  return { signed, warned, setNow: (ms) => (nowMs = ms) };
}
type SetNow = (ms: number) => void;

/** A correctly signed token with arbitrary header and claims. */
function forge(header: unknown, claims: unknown): string {
  const part = (value: unknown): string =>
    Buffer.from(typeof value === 'string' ? value : JSON.stringify(value)).toString('base64url');
  const text = `${part(header)}.${part(claims)}`;
  return `${text}.${createHmac('sha256', 'secret').update(text).digest('base64url')}`;
}

const HEADER = { alg: 'HS256', typ: 'JWT' };
const CLAIMS = { username: 'u', revision: 7, exp: NOW_MS / 1000 + 10 };

/** Returns the warning logged for a rejected token. */
function faultOf(token: string): string {
  const { signed, warned } = tokens(secret);
  expect(signed.info(token)).toBeNull();
  return warned.join('; ');
}

it('a JWT signing key in a UTF-16 file is refused with the cure', () => {
  const saved = Buffer.from(`\ufeff${privatePem(ed)}`, 'utf16le');
  expect(() => openSigningKey('EdDSA', publicPem(ed), saved)).toThrow('save it as UTF-8');
});

it('a JWT is rejected if the key that signed it is commented out in the PEM file', () => {
  const old = generateKeyPairSync('ed25519');
  const file = Buffer.from(`#${publicPem(old)}${publicPem(ed)}`);
  const { signed } = tokens(openSigningKey('EdDSA', file, NONE));
  const tokenOf = (pair: Pair) =>
    tokens(openSigningKey('EdDSA', NONE, privatePem(pair))).signed.assign('u', 7);
  expect(signed.info(tokenOf(old))).toBeNull();
  expect(signed.info(tokenOf(ed))).toEqual({ user: 'u', revision: 7 });
});

describe('a JWT', () => {
  const methods: readonly (readonly [string, Pair])[] = [
    ...['RS256', 'RS384', 'RS512', 'PS256', 'PS384', 'PS512'].map((name) => [name, rsa] as const),
    ['ES256', p256],
    ['ES384', p384],
    ['ES512', p521],
    ['EdDSA', ed],
  ];
  it.each(methods)('is signed and verified with %s', (name, pair) => {
    const { signed } = tokens(openSigningKey(name, publicPem(pair), privatePem(pair)));
    const token = signed.assign('u', 7);
    expect(signed.info(token)).toEqual({ user: 'u', revision: 7 });
    const reader = tokens(openSigningKey(name, publicPem(pair), NONE)).signed;
    expect(reader.info(token)).toEqual({ user: 'u', revision: 7 });
    expect(() => reader.assign('u', 7)).toThrow(errors.tokenVerifyOnly);
    const changed = token.replace(/\.[^.]*\./, `.${forge(HEADER, CLAIMS).split('.')[1]}.`);
    expect(reader.info(changed)).toBeNull();
  });

  it.each(['HS256', 'HS384', 'HS512'])('is signed and verified with %s', (name) => {
    const [key, other] = ['secret', 'other'].map((text) =>
      openSigningKey(name, NONE, Buffer.from(text)),
    ) as [SigningKey, SigningKey];
    const token = tokens(key).signed.assign('u', 7);
    expect(tokens(key).signed.info(token)).toEqual({ user: 'u', revision: 7 });
    expect(tokens(other).signed.info(token)).toBeNull();
  });

  it('is written byte for byte as Go writes it', () => {
    const token = tokens(secret).signed.assign('<a&b>\u2028', 7);
    const [header = '', claims = ''] = token.split('.');
    expect(atob(header)).toBe('{"alg":"HS256","typ":"JWT"}');
    const name = '\\u003ca\\u0026b\\u003e\\u2028';
    expect(atob(claims)).toBe(`{"exp":1800000300,"revision":7,"username":"${name}"}`);
  });

  it('cannot be signed with a key that does not suit the method', () => {
    const failing = (name: string, pair: Pair): unknown => {
      try {
        return tokens(openSigningKey(name, NONE, privatePem(pair))).signed.assign('u', 1);
      } catch (error) {
        return error instanceof EtcdError ? [error.code, error.message] : error;
      }
    };
    expect(failing('ES256', p384)).toEqual([Code.UNKNOWN, 'key is invalid']);
    const short = generateKeyPairSync('rsa', { modulusLength: 1024 });
    expect(failing('PS512', short)).toEqual([
      Code.UNKNOWN,
      'crypto/rsa: message too long for RSA key size',
    ]);
  });
});

it.each([
  [7.9, 7],
  [1e30, Number.MAX_SAFE_INTEGER],
  [-1, Number.MAX_SAFE_INTEGER],
])("a JWT's revision claim of %d is read as auth revision %d", (revision, expected) => {
  const { signed } = tokens(secret);
  const info = signed.info(forge(HEADER, { ...CLAIMS, revision }));
  expect(info).toEqual({ user: 'u', revision: expected });
});

describe('the validity period of a JWT', () => {
  it('ends exactly at the exp claim, even if the token is cached', () => {
    const { signed, warned, setNow } = tokens(secret);
    const token = signed.assign('u', 7);
    setNow(NOW_MS - 500 + 299_999);
    expect(signed.info(token)).not.toBeNull();
    setNow(NOW_MS - 500 + 300_000);
    expect(signed.info(token)).toBeNull();
    expect(warned).toEqual(['token has invalid claims: token is expired']);
    setNow(NOW_MS);
    expect(signed.info(token)).not.toBeNull();
  });

  it('is checked from exp and nbf as in Go', () => {
    const said = (times: object): string => faultOf(forge(HEADER, { ...CLAIMS, ...times }));
    expect(said({ exp: 1 })).toBe('token has invalid claims: token is expired');
    expect(said({ nbf: 2e9 })).toBe('token has invalid claims: token is not valid yet');
    expect(said({ exp: 'soon' })).toBe(
      'token has invalid claims: invalid type for claim: exp is invalid',
    );
    expect(said({ exp: 1, nbf: null })).toBe(
      'token has invalid claims: token is expired, invalid type for claim: nbf is invalid',
    );
    for (const claims of [
      { ...CLAIMS, exp: 0 },
      { username: 'u', revision: 7 },
    ]) {
      expect(tokens(secret).signed.info(forge(HEADER, claims))).not.toBeNull();
    }
  });
});

it('JWT verification rejects invalid claims, algorithms and encodings with the messages of Go', () => {
  const good = forge(HEADER, CLAIMS);
  const [header = '', claims = '', signature = ''] = good.split('.');
  const malformed = 'token is malformed: ';
  const cases: readonly (readonly [string, string])[] = [
    ['', `${malformed}token contains an invalid number of segments`],
    ['a.b', `${malformed}token contains an invalid number of segments`],
    [`${good}.x`, `${malformed}token contains an invalid number of segments`],
    ['a+b.c.d', `${malformed}could not base64 decode header: illegal base64 data at input byte 1`],
    [
      'abcde.c.d',
      `${malformed}could not base64 decode header: illegal base64 data at input byte 4`,
    ],
    ['..', `${malformed}could not JSON decode header: invalid JSON`],
    [
      forge('[]', CLAIMS),
      `${malformed}could not JSON decode header: ` +
        'json: cannot unmarshal array into Go value of type map[string]interface {}',
    ],
    [forge('nope', CLAIMS), `${malformed}could not JSON decode header: invalid JSON`],
    [
      forge(HEADER, '3'),
      `${malformed}could not JSON decode claim: ` +
        'json: cannot unmarshal number into Go value of type jwt.MapClaims',
    ],
    [forge({}, CLAIMS), 'token is unverifiable: signing method (alg) is unspecified'],
    [forge({ alg: 'HS1' }, CLAIMS), 'token is unverifiable: signing method (alg) is unavailable'],
    [
      `${header}.${claims}.${signature}=`,
      `${malformed}could not base64 decode signature: illegal base64 data at input byte 43`,
    ],
    ...['none', 'HS512', 'RS256'].map(
      (alg) =>
        [
          forge({ alg }, CLAIMS),
          'token is unverifiable: error while executing keyfunc: invalid signing method',
        ] as const,
    ),
    [`${header}.${claims}.`, 'token signature is invalid: signature is invalid'],
    [forge(HEADER, 'null'), 'failed to obtain user claims from jwt token'],
    [
      forge(HEADER, '{"exp":1e999}'),
      'token is malformed: could not JSON decode claim: ' +
        'json: cannot unmarshal number into Go value of type float64',
    ],
    [forge(HEADER, { revision: 7 }), 'failed to obtain user claims from jwt token'],
    [forge(HEADER, { ...CLAIMS, username: 3 }), 'failed to obtain user claims from jwt token'],
    [
      forge(HEADER, { ...CLAIMS, revision: '7' }),
      'failed to obtain revision claims from jwt token',
    ],
  ];
  for (const [token, text] of cases) expect(faultOf(token)).toBe(text);
});

describe('a signing key', () => {
  it.each([256, 384, 512])(
    'uses the hash and padding that RFC 7518 gives RSA methods of %i bits',
    (bits) => {
      for (const [name, padding] of [
        ['RS', constants.RSA_PKCS1_PADDING],
        ['PS', constants.RSA_PKCS1_PSS_PADDING],
      ] as const) {
        const signature = openSigningKey(name + bits, NONE, privatePem(rsa)).sign?.('text') ?? NONE;
        const key = { key: rsa.publicKey, padding, saltLength: bits / 8 };
        expect(verify(`sha${bits}`, Buffer.from('text'), key, signature)).toBe(true);
      }
    },
  );

  it.each([
    ['RS256', 'RSA', rsa, ed, 'crypto/rsa'],
    ['ES256', 'ECDSA', p256, curve('secp256k1'), 'crypto/ecdsa'],
    ['EdDSA', 'Ed25519', ed, p256, 'ed25519'],
  ])('for %s must be an %s key that Go accepts', (method, name, good, bad, module) => {
    expect(() => openSigningKey(method, publicPem(bad), NONE)).toThrow(
      `key is not a valid ${name} public key`,
    );
    expect(() => openSigningKey(method, NONE, privatePem(bad))).toThrow(
      `key is not a valid ${name} private key`,
    );
    expect(openSigningKey(method, publicPem(good), NONE).verify('text', NONE)).toBe(
      `${module}: verification error`,
    );
  });

  it.each([
    ['RS256', rsa, 'pkcs1', 'pkcs1'],
    ['ES256', p256, 'spki', 'sec1'],
  ] as const)(
    'for %s is accepted in the legacy PEM format (PKCS #1 or SEC 1)',
    (method, pair, publicType, privateType) => {
      const publicKey = Buffer.from(pair.publicKey.export({ format: 'pem', type: publicType }));
      const privateKey = Buffer.from(pair.privateKey.export({ format: 'pem', type: privateType }));
      const { signed } = tokens(openSigningKey(method, publicKey, privateKey));
      expect(signed.info(signed.assign('u', 0))).toEqual({ user: 'u', revision: 0 });
    },
  );

  it.each(['public', 'private'])('is refused if its %s part is damaged', (part) => {
    const damaged = Buffer.from('-----BEGIN KEY-----\nAAAA\n-----END KEY-----\n');
    const open = () => openSigningKey('RS256', damaged, part === 'private' ? damaged : NONE);
    expect(open).toThrow(new RegExp(`^x509: failed to parse ${part} key$`));
  });
});

it("a JWT's signature is verified again only after the token is evicted from the cache", () => {
  const verifySignature = vi.fn(() => null);
  const { signed } = tokens({ ...secret, verify: verifySignature });
  const unsigned = forge(HEADER, CLAIMS).replace(/[^.]*$/, '');
  const check = (i: number) => signed.info(unsigned + String(i).padStart(8, '0'));
  for (let i = 0; i <= limits.jwtCacheEntriesMax; i++) check(i);
  verifySignature.mockClear();
  check(1);
  expect(verifySignature).not.toHaveBeenCalled();
  check(0);
  expect(verifySignature).toHaveBeenCalledOnce();
});
