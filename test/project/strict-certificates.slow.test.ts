// The certificates of the kit, the lab and the manual pass OpenSSL's strict verification, which
// Python turns on from 3.13. Needs bash and openssl.
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { writeCertificate } from '../../src/kit/embed/state/credentials.ts';
import { writeFiles } from '../../src/lab/config/files.ts';
import { blocksOf } from '../support/markdown.ts';
import { securityCertificates } from './page-commands.ts';

let cwd: string;
beforeEach(() => {
  cwd = mkdtempSync(join(tmpdir(), 'etcd-strict-'));
});
afterEach(() => rmSync(cwd, { recursive: true }));

function run(command: string, ...args: string[]): string {
  const options = { cwd, encoding: 'utf8', timeout: 25_000 } as const;
  const { status, stdout, stderr } = spawnSync(command, args, options);
  return status === 0 ? 'ok' : `${stdout}${stderr}`;
}

const verify = (ca: string, cert: string, purpose: string, ...flags: string[]): string =>
  run('openssl', 'verify', '-x509_strict', '-purpose', purpose, '-CAfile', ca, ...flags, cert);

function expectStrict(ca: string, certs: readonly string[]): void {
  expect(certs).not.toEqual([]);
  for (const cert of certs) {
    expect(verify(ca, cert, 'sslserver', '-verify_ip', '127.0.0.1'), cert).toBe('ok');
    expect(verify(ca, cert, 'sslclient'), cert).toBe('ok');
  }
}

/** The commands of each block of a page that creates a CA. */
function recipesOf(page: string): string[] {
  return blocksOf(readFileSync(join(import.meta.dirname, '../../docs', page), 'utf8'))
    .filter(({ kind, text }) => kind === 'sh' && text.includes('openssl req -x509'))
    .map(({ text }) => text.replace(/^etcdctl .*/gm, ''));
}

const leaves = (): string[] => readdirSync(cwd).filter((name) => /^(?!ca).*\.crt$/.test(name));

describe.runIf(process.platform === 'linux')('strict X.509 verification', () => {
  it('accepts the certificate that the test kit generates', () => {
    const { ca, files } = writeCertificate(cwd, 'etcd.example');
    writeFileSync(join(cwd, 'trusted'), ca);
    expectStrict('trusted', [files.certFile]);
    expect(verify('trusted', files.certFile, 'any', '-verify_hostname', 'etcd.example')).toBe('ok');
  });

  it('accepts the certificates that the Patroni lab generates', () => {
    const plan = { folder: cwd, nodes: 1, members: 2, isTls: true, firstPort: 12_300 };
    writeFiles({ ...plan, dcs: 'etcd3', binDir: '', password: '0' }, cwd);
    expectStrict('tls/ca.crt', ['tls/etcd1.crt', 'tls/etcd2.crt', 'tls/patroni.crt']);
    expect(statSync(join(cwd, 'tls/ca.key')).mode & 0o777).toBe(0o600);
  });

  it("accepts the manual's certificates, also after the rotation of their CA", () => {
    const recipes = [securityCertificates(), ...recipesOf('operating/security.md')];
    expect(recipes).toHaveLength(2);
    for (const recipe of recipes) {
      expect(run('bash', '-ec', recipe)).toBe('ok');
      expectStrict('ca.crt', leaves());
    }
  });

  it('accepts the certificates of test/patroni/ctl.sh', () => {
    const script = readFileSync(join(import.meta.dirname, '../patroni/ctl.sh'), 'utf8');
    const [recipe = ''] = /openssl req -x509.*?\bdone$/ms.exec(script) ?? [];
    expect(run('bash', '-ec', recipe)).toBe('ok');
    expectStrict('ca.crt', leaves());
  });

  it('rejects a CA without a key usage', () => {
    const recipe = securityCertificates();
    expect(run('bash', '-ec', recipe.replace(/-addext keyUsage=\S+/, ''))).toBe('ok');
    expect(verify('ca.crt', 'server.crt', 'sslserver')).toContain('key usage');
  });
});
