import { createPrivateKey } from 'node:crypto';
import { rmSync } from 'node:fs';
import { dirname } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { Authority, rsaKeys } from '../../../test/support/certificates.ts';
import { startEtcd } from '../../../test/support/kit.ts';
import { ClientError, connect } from '../../index.ts';
import type { TlsOptions } from '../runtime.ts';

const authority = new Authority();
const ca = authority.cert;
const { cert, key, certFile, keyFile } = authority.issue();
const files = { tls: true, certFile, keyFile };
const demanding = await startEtcd({
  ...files,
  trustedCaFile: authority.certFile,
  connectOptions: { tls: { cert, key } },
});
const lenient = await startEtcd(files);
afterAll(async () => {
  await Promise.all([demanding.close(), lenient.close()]);
  rmSync(dirname(authority.certFile), { recursive: true });
});

// A call that was retried until this timeout would fail its test.
const timeoutMs = 3_600_000;
const encrypted = (type: 'pkcs8' | 'sec1') =>
  createPrivateKey(key).export({ type, format: 'pem', cipher: 'aes-128-cbc', passphrase: 'word' });
const rsaKey = rsaKeys(2048).privateKey.export({ type: 'pkcs8', format: 'pem' });
const broken = (label: string) => `-----BEGIN ${label}-----\nAAAA\n-----END ${label}-----\n`;

const FATAL: [string, TlsOptions, string][] = [
  ['two paths', { cert: certFile, key: keyFile }, 'tls.cert holds no certificate in PEM: pass'],
  ['the path of a key', { cert, key: keyFile }, 'tls.key holds no private key in PEM: pass'],
  ['the path of a CA', { ca: authority.certFile }, 'tls.ca holds no certificate in PEM: pass'],
  ['an indented CA', { ca: authority.cert.replace(/^/gm, ' ') }, 'without indentation'],
  ['a key as CA', { ca: [key] }, 'tls.ca holds no certificate, but a PEM block of the type'],
  ['a number as CA', { ca: 1 as never }, 'tls.ca holds no certificate'],
  ['another key', { cert, key: authority.issue().key }, 'tls.key is not the private key'],
  ['an encrypted key', { cert, key: encrypted('pkcs8') }, 'tls.key is encrypted'],
  ['an encrypted SEC 1 key', { cert, key: encrypted('sec1') }, 'tls.key is encrypted'],
  ['swapped options', { cert: key, key: cert }, 'tls.cert and tls.key are swapped'],
  ['a certificate as key', { cert, key: cert }, 'tls.key holds no private key, but a PEM'],
  ['a damaged key', { cert, key: broken('PRIVATE KEY') }, 'tls.key cannot be used'],
  ['a damaged certificate', { cert: broken('CERTIFICATE'), key }, 'tls.cert cannot be used'],
];
const INCOMPLETE: typeof FATAL = [
  ['a key of another type', { cert, key: rsaKey }, 'tls.key is not the private key'],
  ['no key', { cert }, 'tls.cert is set without tls.key'],
  ['no certificate', { key }, 'tls.key is set without tls.cert'],
];

it.each([...FATAL, ...INCOMPLETE])(
  'a call fails with an error that explains the TLS mistake: %s',
  async (_, tls, text) => {
    await using client = connect(demanding.clientUrls, { tls: { ca, ...tls }, timeoutMs });
    const error = await client.put('a', 'b').catch((thrown) => thrown);
    expect(error).toBeInstanceOf(ClientError);
    expect(error).toMatchObject({ code: 'INVALID_ARGUMENT', isUnsent: true });
    expect(error.message).toContain(text);
    expect(error.message).not.toMatch(/quorum|BEGIN/);
  },
);

it('logins and watches report a swapped TLS cert and key, and the error needs no running server', async () => {
  const urls = [...lenient.clientUrls, 'unixs:///nonexistent/etcd:1'];
  const options = { tls: { ca, cert: key, key: cert }, timeoutMs, syncIntervalMs: 1 };
  await using client = connect(urls, options);
  await using user = connect(urls, { ...options, username: 'root' });
  await expect(client.get('a', { endpoint: urls[1] })).rejects.toThrow('swapped');
  await expect(user.get('a')).rejects.toThrow('swapped');
  await expect(client.watch('a').ready()).rejects.toThrow('swapped');
  await expect(client.mirror('a')).rejects.toThrow('swapped');
  await expect(client.lock('a')).rejects.toThrow('swapped');
});

it.each(INCOMPLETE)(
  'the client connects despite %s if the server needs no client cert',
  async (_, tls) => {
    await using client = connect(lenient.clientUrls, { tls: { ca, ...tls } });
    expect(await client.get('a')).toBeNull();
  },
);

it.each<[string, TlsOptions]>([
  ['an unused CA', { ca: 'path', rejectUnauthorized: false, cert, key }],
  ['one good CA', { ca: ['path', ca], cert, key }],
  ['one file for both', { ca, cert: key + cert, key: key + cert }],
  [
    'a key with its passphrase',
    { ca, cert, key: [{ pem: encrypted('pkcs8'), passphrase: 'word' }] },
  ],
])('the client connects with TLS options that contain %s', async (_, tls) => {
  await using client = connect(demanding.clientUrls, { tls });
  expect(await client.get('a')).toBeNull();
});

it('the client uses a plaintext endpoint even if the TLS cert and key are swapped', async () => {
  await using plain = await startEtcd();
  const urls = [...lenient.clientUrls, ...plain.clientUrls];
  await using client = connect(urls, { tls: { ca, cert: key, key: cert } });
  await client.put('a', 'b');
  expect(await plain.client.get('a')).toBe('b');
});
