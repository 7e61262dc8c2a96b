import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { dirname } from 'node:path';
import { rootCertificates } from 'node:tls';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Authority } from '../../test/support/certificates.ts';

const [bundled, listed, given] = [new Authority(), new Authority(), new Authority()];
let files: Record<string, string>;

beforeEach(() => {
  files = {
    '/etc/pki/tls/certs/ca-bundle.crt': bundled.certFile,
    '/etc/ssl/cert.pem': given.certFile,
    '/etc/ssl/certs': dirname(listed.certFile),
    '/etc/ssl/certs/ca.crt': listed.certFile,
  };
  for (const name of ['SSL_CERT_FILE', 'SSL_CERT_DIR', 'NODE_EXTRA_CA_CERTS']) vi.stubEnv(name, '');
});

afterEach(() => vi.unstubAllEnvs());

/** The CAs of a system whose /etc has only `files`. */
async function trusted(role: 'server' | 'client'): Promise<readonly string[]> {
  vi.resetModules();
  const { systemTrust } = await import('./trust.ts');
  const spies = (['readFileSync', 'readdirSync', 'statSync'] as const).map((name) => {
    const real = fs[name] as (path: string, options: unknown) => never;
    const moved = (path: string, options: unknown) =>
      real(path.startsWith('/etc/') ? (files[path] ?? '/nowhere') : path, options);
    return vi.spyOn(fs, name).mockImplementation(moved as never);
  });
  syncBuiltinESMExports();
  try {
    return systemTrust(role).pems.map((pem) => `${pem}\n`);
  } finally {
    for (const spy of spies) spy.mockRestore();
    syncBuiltinESMExports();
  }
}

it("the default trust store has the system's first CA bundle and CA directories, and not Node's own CAs", async () => {
  expect(await trusted('client')).toEqual([bundled.cert, listed.cert]);
});

it("SSL_CERT_FILE replaces the system's CA bundle, and SSL_CERT_DIR replaces its CA directories", async () => {
  vi.stubEnv('SSL_CERT_FILE', given.certFile);
  expect(await trusted('client')).toEqual([given.cert, listed.cert]);
  vi.stubEnv('SSL_CERT_DIR', `/nowhere:${dirname(bundled.certFile)}`);
  expect(await trusted('server')).toEqual([given.cert, bundled.cert]);
});

it('no CA is trusted if SSL_CERT_FILE and SSL_CERT_DIR point to no certificates', async () => {
  vi.stubEnv('SSL_CERT_FILE', '/nowhere');
  vi.stubEnv('SSL_CERT_DIR', '/nowhere');
  expect(await trusted('client')).toEqual([]);
});

it("without system CAs, Node's CAs and NODE_EXTRA_CA_CERTS are trusted only for outgoing connections", async () => {
  files = {};
  vi.stubEnv('NODE_EXTRA_CA_CERTS', given.certFile);
  expect(await trusted('client')).toEqual([
    ...rootCertificates.map((pem) => `${pem}\n`),
    given.cert,
  ]);
  expect(await trusted('server')).toEqual([]);
});
