import { X509Certificate } from 'node:crypto';
import { createSecureContext } from 'node:tls';
import { beforeEach, expect, it, vi } from 'vitest';
import { Authority, ecKeys, extension, pem, rsaKeys } from '../../test/support/certificates.ts';
import { SAVED_AS, UNREADABLE_PEM } from '../../test/support/saved-files.ts';
import { Material } from './material.ts';
import { NO_TLS, type TlsInfo } from './tls-info.ts';

const RSA_KEYS = rsaKeys(2048);

const ca = new Authority();
const good = ca.issue();
const log = { info: vi.fn(), warn: vi.fn() };

function load({ certFile, keyFile }: Pick<TlsInfo, 'certFile' | 'keyFile'>, trustedCaFile = '') {
  return () => new Material({ ...NO_TLS, certFile, keyFile, trustedCaFile }, 'server', log);
}

beforeEach(() => void log.warn.mockClear());

it('the error for a SHA-1 certificate signature names the file, the reason and the remedy', () => {
  const weak = ca.issue({ hash: 'sha1' });
  const reported: string[] = [];
  // Whether OpenSSL refuses to load it depends on its version.
  try {
    load(weak)();
    reported.push(...log.warn.mock.calls.map(([, it]) => `${it['cert-file']}: ${it.error}`));
  } catch (error) {
    reported.push(String(error));
  }
  expect(reported).toEqual([expect.stringContaining(`${weak.certFile}: `)]);
  expect(reported[0]).toMatch(/SHA-1.*; reissue (it )?with SHA-256$/);
});

it('loading TLS files warns of a certificate that OpenSSL loads and Go cannot parse', () => {
  load(good)();
  const odd = ca.issue({ isSerialNegative: true });
  load(odd)();
  expect(log.warn.mock.calls.map(([, fields]) => fields)).toEqual([
    { 'cert-file': odd.certFile, error: 'negative serial number' },
  ]);
});

/** The longest usual size that this Node rejects. */
function shortKeys() {
  const keys = rsaKeys(1024);
  try {
    createSecureContext({ cert: ca.issue({ keys }).cert });
    return rsaKeys(768);
  } catch {
    return keys;
  }
}

it('loading TLS files reports a key that is too short, including the key of a CA in the chain', () => {
  const remedy = 'is too short for OpenSSL; reissue it with P-256, or RSA of at least 2048 bits';
  const weak = ca.issue({ keys: shortKeys() });
  expect(load(weak)).toThrow(`${weak.certFile}: the certificate's key ${remedy}`);
  const weakCa = new Authority('weak', { issuer: ca, keys: shortKeys() });
  const { cert, keyFile } = weakCa.issue();
  const certFile = ca.file('chain', cert + weakCa.cert);
  expect(load({ certFile, keyFile })).toThrow(`${certFile}: the CA's key ${remedy}`);
});

it('loading encrypted, corrupt or swapped TLS files fails with an error that names the problem', () => {
  const encrypted = ecKeys().privateKey.export({
    ...{ type: 'pkcs8', format: 'pem' },
    ...{ cipher: 'aes-128-cbc', passphrase: 'secret' },
  } as const);
  expect(load({ ...good, keyFile: ca.file('encrypted', encrypted) })).toThrow(
    /key file .*encrypted: it is encrypted; decrypt it/,
  );
  expect(
    load({ ...good, keyFile: ca.file('damaged', pem('PRIVATE KEY', Buffer.alloc(9))) }),
  ).toThrow(/key file .*damaged: .*; it must be an RSA, ECDSA or Ed25519 private key/);
  expect(load({ certFile: good.keyFile, keyFile: good.certFile })).toThrow(
    /certificate file .*\.key: .*; it must be a PEM certificate chain/,
  );
});

it('loading TLS files skips a certificate, key and CA that are commented out, without a warning', () => {
  const old = ca.issue();
  const certFile = ca.file('renewed.crt', `#${old.cert}${good.cert}`);
  const keyFile = ca.file('renewed.key', `#${old.key}${good.key}`);
  load({ certFile, keyFile: good.keyFile }, ca.file('bundle', `#${old.cert}${ca.cert}`))();
  load({ certFile: good.certFile, keyFile })();
  expect(log.warn).not.toHaveBeenCalled();
  expect(load({ ...good, keyFile: ca.file('none.key', `#${good.key}`) })).toThrow(
    'tls: failed to find any PEM data in key input',
  );
});

it.each<readonly [string, ((text: string) => Buffer | string) | undefined]>([
  ...UNREADABLE_PEM.map((form) => [form, SAVED_AS[form]] as const),
  ['no line breaks', (text: string) => text.replaceAll('\n', ' ')],
  ['no-break spaces', (text: string) => text.replaceAll(' ', '\u00a0')],
])('a certificate or key saved with %s is refused with its name and the cure', (form, save) => {
  const cure = form.startsWith('UTF') ? 'save it as UTF-8 without a BOM' : 'lines of their own';
  const certFile = ca.file('saved.crt', save?.(good.cert) ?? '');
  expect(load({ ...good, certFile })).toThrow(new RegExp(`input: .*saved.crt: .*${cure}`));
  const keyFile = ca.file('saved.key', save?.(good.key) ?? '');
  expect(load({ ...good, keyFile })).toThrow(new RegExp(`input: .*saved.key: .*${cure}`));
});

it('a BOM that hides the first certificate of a chain is named as the cause', () => {
  const certFile = ca.file('chain.crt', `\ufeff${good.cert}${ca.cert}`);
  expect(load({ ...good, certFile })).toThrow(/chain.crt: it has a BOM/);
});

it('loading TLS files refuses a TRUSTED CERTIFICATE block or data after the DER, as etcd does', () => {
  const expectRefusal = (files: Parameters<typeof load>[0], error: string): void =>
    expect(load(files)).toThrow(error);
  const certFile = ca.file('trusted', good.cert.replaceAll(' CERT', ' TRUSTED CERT'));
  expectRefusal({ ...good, certFile }, 'but one of the type TRUSTED CERTIFICATE');
  const padded = (label: string, der: Buffer): string =>
    ca.file('padded', pem(label, Buffer.concat([der, Buffer.from([0x30, 0])])));
  const { raw } = new X509Certificate(good.cert);
  expectRefusal({ ...good, certFile: padded('CERTIFICATE', raw) }, 'followed by other data');
  const keys = RSA_KEYS;
  const rsa = ca.issue({ keys });
  const keyFileOf = (type: 'pkcs1' | 'pkcs8'): string =>
    padded('RSA PRIVATE KEY', keys.privateKey.export({ type, format: 'der' }));
  expectRefusal({ ...rsa, keyFile: keyFileOf('pkcs1') }, 'followed by other data');
  expect(load({ ...rsa, keyFile: keyFileOf('pkcs8') })).not.toThrow();
});

it("loading TLS files refuses a private key whose type differs from the certificate's", () => {
  const { keyFile } = ca.issue({ keys: RSA_KEYS });
  expect(load({ ...good, keyFile })).toThrow('tls: private key does not match public key');
});

it('loading TLS files warns of each trusted CA that cannot be used', () => {
  const cas = [
    new Authority('short', { keys: rsaKeys(768) }),
    new Authority('critical', { unknownCritical: true }),
    new Authority('garbled', { extensions: () => [extension('2.5.29.19', Buffer.from('CA'))] }),
    new Authority('negative', { isSerialNegative: true }),
    new Authority('SHA-1 root, whose signature does not count', { hash: 'sha1' }),
    ca,
  ];
  const file = ca.file('bundle', cas.map(({ cert }) => cert).join(''));
  load(good, file)();
  const warning = (name: string, error: RegExp) => [
    'unusable CA in trusted CA file',
    { 'ca-file': file, subject: `CN=${name}`, error: expect.stringMatching(error) },
  ];
  expect(log.warn.mock.calls).toEqual([
    warning('short', /short/),
    warning('critical', /unhandled critical extension/),
    warning('garbled', /invalid basic constraints/),
    warning('negative', /negative serial number/),
  ]);
});

it.each([
  ['is cut off', ca.cert + good.cert.slice(0, 200)],
  ["is in OpenSSL's own form", ca.cert + good.cert.replaceAll(' CERT', ' TRUSTED CERT')],
  ['is not PEM', Buffer.from(ca.cert.replace(/-.*-/g, ''), 'base64')],
])('loading TLS files warns of a CA that %s', (_, content) => {
  load(good, ca.file('bundle', content))();
  expect(log.warn.mock.calls).toMatchObject([
    ['unusable CA in trusted CA file', { error: expect.stringMatching(/BEGIN|type CERTIFICATE/) }],
  ]);
});
