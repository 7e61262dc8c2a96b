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

it("trusts the system's first bundle and its directories, and not Node's CAs", async () => {
  expect(await trusted('client')).toEqual([bundled.cert, listed.cert]);
});

it('lets SSL_CERT_FILE replace the bundle, and SSL_CERT_DIR the directories', async () => {
  vi.stubEnv('SSL_CERT_FILE', given.certFile);
  expect(await trusted('client')).toEqual([given.cert, listed.cert]);
  vi.stubEnv('SSL_CERT_DIR', `/nowhere:${dirname(bundled.certFile)}`);
  expect(await trusted('server')).toEqual([given.cert, bundled.cert]);
});

it('trusts no CA if the variables name none', async () => {
  vi.stubEnv('SSL_CERT_FILE', '/nowhere');
  vi.stubEnv('SSL_CERT_DIR', '/nowhere');
  expect(await trusted('client')).toEqual([]);
});

it("uses NODE_EXTRA_CA_CERTS, and Node's CAs if the system has none, only to dial", async () => {
  files = {};
  vi.stubEnv('NODE_EXTRA_CA_CERTS', given.certFile);
  expect(await trusted('client')).toEqual([
    ...rootCertificates.map((pem) => `${pem}\n`),
    given.cert,
  ]);
  expect(await trusted('server')).toEqual([]);
});
