// Whom the TLS server admits. `server-tls.medium.test.ts` has the handshake's errors and limits.

import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { connect as connectTls } from 'node:tls';
import { describe, expect, it } from 'vitest';
import {
  Authority,
  type Certificate,
  extension,
  pem,
  Usage,
} from '../../test/support/certificates.ts';
import {
  accepted,
  answer,
  authority,
  heard,
  port,
  rejection,
  serve,
  server,
} from '../../test/support/tls-server.ts';
import { sourceProblem } from './certificate.ts';
import { der, Tag } from './der.ts';

it('a client needs a current certificate for clients from a trusted CA', async () => {
  await serve({ info: { clientCertAuth: true } });
  const team = new Authority('team', { issuer: authority });
  const ask = (leaf: Certificate) => answer({ ...leaf, cert: leaf.cert + team.cert });
  await ask(team.issue({ commonName: 'alice', usages: [Usage.client] }));
  await ask(team.issue({ usages: [Usage.server] }));
  await ask(team.issue({ validDays: [-3, -1] }));
  await ask(new Authority('other'));
  expect(accepted).toEqual(['alice']);
});

describe("a client certificate's common name", () => {
  it('identifies a user only with --client-cert-auth', async () => {
    const cert = authority.issue({ commonName: 'alice' });
    await serve({ info: { clientCertAuth: true } });
    expect(await answer(cert)).toBe('hello alice');
    await new Promise((resolve) => server.close(resolve));
    await serve();
    expect(await answer(cert)).toBe('hello ');
  });

  it('must be in the list of allowed common names', async () => {
    await serve({ info: { allowedCns: ['alice', 'bob'] } });
    expect(await answer(authority.issue({ commonName: 'bob' }))).toBe('hello ');
    for (const commonName of ['eve', 'bobby', 'bo', 'Bob', '']) {
      expect(await answer(authority.issue({ commonName })), commonName).not.toContain('hello');
    }
    expect(await rejection()).toMatchObject({ error: 'client certificate authentication failed' });
  });
});

it('the TLS server accepts a client certificate that has an allowed host name', async () => {
  await serve({ info: { allowedHostnames: ['a.example', '10.0.0.1'] } });
  expect(await answer(authority.issue({ names: ['*.example'] }))).toBe('hello ');
  expect(await answer(authority.issue({ names: ['10.0.0.1'] }))).toBe('hello ');
  expect(await answer(authority.issue({ names: ['b.a.example'] }))).not.toContain('hello');
});

it('a client certificate for the name "*" does not match an allowed host name', async () => {
  await serve({ info: { allowedHostnames: ['localhost'] } });
  expect(await answer(authority.issue({ names: ['LOCALHOST'] }))).toBe('hello ');
  expect(await answer(authority.issue({ names: ['*'] }))).not.toContain('hello');
});

describe('a revocation list (CRL)', () => {
  const serial = Buffer.from('00f1e2', 'hex');

  it.each(['DER', 'PEM'])(
    'in %s format rejects revoked certificates, and is reloaded when it changes',
    async (form) => {
      const cert = authority.issue({ serial });
      const encode = (list: Buffer): string | Buffer =>
        form === 'DER' ? list : pem('X509 CRL', list);
      const crlFile = authority.file('crl', encode(authority.revoke([Buffer.from([7])])));
      await serve({ info: { crlFile } });
      expect(await answer(cert)).toBe('hello ');
      writeFileSync(crlFile, encode(authority.revoke([Buffer.from([7]), serial])));
      expect(await answer(cert)).not.toContain('hello');
      expect(await rejection()).toMatchObject({
        error: 'transport: certificate serial f1e2 revoked',
      });
    },
  );

  it('rejects a client whose intermediate CA is revoked', async () => {
    await serve({ info: { crlFile: authority.file('crl', authority.revoke([serial])) } });
    const ask = (team: Authority): Promise<string> => {
      const cert = team.issue();
      return answer({ ...cert, cert: cert.cert + team.cert });
    };
    expect(await ask(new Authority('team', { issuer: authority }))).toBe('hello ');
    expect(await ask(new Authority('team', { issuer: authority, serial }))).not.toContain('hello');
  });

  it('applies to a peer that has an allowed name and the right address, whichever list of the file revokes it', async () => {
    const lists = [[], [serial]].map((serials) => pem('X509 CRL', authority.revoke(serials)));
    const crlFile = authority.file('crl', lists.join(''));
    await serve({ checksSource: true, info: { crlFile, allowedCns: ['m1'] } });
    expect(await answer(authority.issue({ commonName: 'm1' }))).toBe('hello ');
    const revoked = authority.issue({ commonName: 'm1', serial });
    expect(await answer(revoked)).not.toContain('hello');
    writeFileSync(crlFile, lists.join('').slice(0, -40));
    expect(await answer(revoked)).not.toContain('hello');
  });

  it.each([
    ['is empty', '', /^x509: malformed crl$/],
    ['is gone', null, /^open .*: no such file or directory$/],
    ['is garbage', 'garbage', /^x509: malformed crl$/],
    ['ends early', Buffer.from('3082010a300d', 'hex'), /^x509: malformed crl$/],
  ])('that %s rejects all clients', async (_what, content, error) => {
    const crlFile = content === null ? '/nowhere/crl' : authority.file('crl', content);
    await serve({ info: { crlFile } });
    expect(await answer(authority.issue())).not.toContain('hello');
    expect((await rejection())['error']).toMatch(error);
  });
});

describe("a connecting peer's IP address", () => {
  const resolver = {
    names: async () => ['known.example.'],
    addresses: async (name: string) => {
      if (name === 'here.example') return ['127.0.0.1'];
      if (name === 'example') return ['127.0.0.10'];
      throw new Error(`lookup ${name}: no such host`);
    },
  };

  it.each([
    [['127.0.0.1'], null],
    [[], null],
    [['10.0.0.1', '10.0.0.2'], 'x509: certificate is valid for 10.0.0.1, 10.0.0.2, not 127.0.0.1'],
    [['10.0.0.1', 'known.example'], null],
    [['*.example'], null],
    [['here.example'], null],
    [['10.0.0.1', 'example'], 'tls: "127.0.0.1" does not match any of DNSNames ["example"]'],
    [['*.own.example'], 'tls: "127.0.0.1" does not match any of DNSNames ["*.own.example"]'],
    [
      ['there.example'],
      'tls: "127.0.0.1" does not match any of DNSNames ["there.example"] ' +
        '(lookup there.example: no such host)',
    ],
  ])("is checked against the certificate's names %j", async (names, error) => {
    await serve({ checksSource: true, resolver, endpoint: 'peer' });
    const said = await answer(authority.issue({ names }));
    if (error === null) return expect(said).toBe('hello ');
    expect(said).not.toContain('hello');
    expect(await rejection()).toMatchObject({
      msg: 'rejected connection on peer endpoint',
      error,
    });
  });

  it("is checked against its certificate even if OpenSSL cannot read the certificate's names", async () => {
    await serve({ checksSource: true });
    const names = der(Tag.SEQUENCE, der(0x87, Buffer.from([10, 0, 0, 1])), der(0xa0));
    const cert = authority.issue({ extensions: () => [extension('2.5.29.17', names)] });
    const problem = await sourceProblem(new X509Certificate(cert.cert), '127.0.0.1', resolver);
    expect(problem).toBe('x509: certificate is valid for 10.0.0.1, not 127.0.0.1');
    expect(await answer(cert, { ciphers: 'DEFAULT:@SECLEVEL=0' })).not.toContain('hello');
  });

  it('is accepted on one matching certificate name without waiting for the DNS lookup of another', async () => {
    const never = new Promise<string[]>(() => undefined);
    const addresses = async (name: string) => (name === 'alive.example' ? ['127.0.0.1'] : never);
    await serve({ checksSource: true, resolver: { names: () => never, addresses } });
    const shared = authority.issue({ names: ['dead.example', 'alive.example'] });
    expect(await answer(shared)).toBe('hello ');
  });
});

it.each(['TLSv1.3', 'TLSv1.2'] as const)(
  'the TLS server does not resume %s sessions',
  async (version) => {
    await serve();
    const cert = authority.issue();
    const options = { maxVersion: version, cert: cert.cert, key: cert.key, ca: authority.cert };
    const first = connectTls({ host: '127.0.0.1', port: port(), ...options });
    let session: Buffer | undefined;
    first.on('session', (given: Buffer) => {
      session = given;
    });
    await heard(first);
    session ??= first.getSession();
    const reused = session === undefined ? {} : { session };
    const second = connectTls({ host: '127.0.0.1', port: port(), ...options, ...reused });
    await once(second, 'secureConnect');
    expect(second.isSessionReused()).toBe(false);
    expect(await heard(second)).toBe('hello ');
  },
);

it('a changed CA file is reloaded, and the old CAs are kept if the new CA file is invalid', async () => {
  await serve();
  const [former, next] = [authority.issue(), new Authority('next')];
  const newcomer = next.issue();
  expect(await answer(newcomer)).not.toContain('hello');
  writeFileSync(authority.certFile, authority.cert + next.cert);
  expect(await answer(newcomer)).toBe('hello ');
  expect(await answer(former)).toBe('hello ');
  writeFileSync(
    authority.certFile,
    '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n',
  );
  expect(await answer(newcomer)).toBe('hello ');
  writeFileSync(authority.certFile, next.cert);
  expect(await answer(former)).not.toContain('hello');
});
