import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { type AddressInfo, createServer as createPlainServer, type Server } from 'node:net';
import tls, { createServer } from 'node:tls';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { Authority, type Certificate, Usage } from '../../test/support/certificates.ts';
import { silentLog } from '../log/log.ts';
import { ClientTls } from './client-tls.ts';
import { presentedTo } from './presented.ts';
import { NO_TLS, type TlsInfo } from './tls-info.ts';

let authority: Authority;
let own: Certificate;
let server: Server;
let seen: (string | undefined)[];
let presented: string;

beforeEach(() => {
  authority = new Authority();
  own = authority.issue({ commonName: 'dialler' });
  seen = [];
});

afterEach(() => server.close());

const clientOf = (more: Partial<TlsInfo> = {}): ClientTls =>
  new ClientTls(
    {
      ...NO_TLS,
      certFile: own.certFile,
      keyFile: own.keyFile,
      trustedCaFile: authority.certFile,
      minVersion: 'TLS1.2',
      ...more,
    },
    { log: silentLog(), now: Date.now },
  );

/** Starts a server with this certificate that accepts any client certificate. */
async function serve({ cert, key }: Certificate): Promise<void> {
  server = createServer({ cert, key, requestCert: true, rejectUnauthorized: false }, (socket) => {
    const chain = presentedTo(socket);
    seen.push(chain?.[0].subject);
    presented = chain?.join('') ?? '';
    socket.on('error', () => undefined);
    socket.end();
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
}

/** Returns the error message, or `null` if the connection succeeds. */
function dial(client: ClientTls, host = '127.0.0.1'): Promise<string | null> {
  const { port } = server.address() as AddressInfo;
  return new Promise((resolve) => {
    client.connect({ host, port, path: null }, (error, socket) => {
      if (error !== null) return resolve(error.message);
      // Wait for the server to finish and close.
      socket?.resume().once('close', () => resolve(null));
    });
  });
}

describe('a peer dialled over TLS', () => {
  it('receives the dedicated client certificate if one is configured', async () => {
    await serve(authority.issue());
    expect(await dial(clientOf())).toBeNull();
    const { certFile: clientCertFile, keyFile: clientKeyFile } = authority.issue({
      commonName: 'other',
    });
    expect(await dial(clientOf({ clientCertFile, clientKeyFile }))).toBeNull();
    expect(await dial(clientOf(), 'localhost')).toBeNull();
    expect(seen).toEqual(['CN=dialler', 'CN=other', 'CN=dialler']);
  });

  it.each([
    ['of another authority', () => new Authority().issue(), /: certificate signed by unknown auth/],
    [
      'that has expired',
      () => authority.issue({ validDays: [-3, -1] }),
      /: certificate has expired/,
    ],
    [
      'of another address',
      () => authority.issue({ names: ['10.0.0.1'] }),
      /: certificate is valid for 10\.0\.0\.1, not 127\.0\.0\.1$/,
    ],
    [
      'with nothing but a common name',
      () => authority.issue({ names: [], commonName: '127.0.0.1' }),
      /: cannot validate certificate for 127\.0\.0\.1 because it doesn't contain any IP SANs$/,
    ],
    [
      'for clients only',
      () => authority.issue({ usages: [Usage.client] }),
      /incompatible key usage/,
    ],
  ])('is rejected with a certificate %s', async (_what, make, text) => {
    await serve(make());
    const error = await dial(clientOf());
    expect(error).toMatch(/^tls: failed to verify certificate: x509: /);
    expect(error).toMatch(text);
    // As in etcd, a member with auto TLS does not verify its peers.
    expect(await dial(clientOf({ selfSigned: true }))).toBeNull();
  });

  it('must have one of the common names that are allowed', async () => {
    await serve(authority.issue({ commonName: 'b' }));
    expect(await dial(clientOf({ allowedCns: ['a', 'b'] }))).toBeNull();
    expect(await dial(clientOf({ allowedCns: ['a'] }))).toBe(
      'client certificate authentication failed',
    );
  });

  it.each(['its CA file', 'its certificate file'])(
    "receives only the client certificate's actual issuer if the client has same-subject CAs in %s",
    async (where) => {
      const next = new Authority();
      const both = authority.cert + next.cert;
      const { cert, keyFile } = next.issue();
      const isInCaFile = where === 'its CA file';
      writeFileSync(authority.certFile, isInCaFile ? both : authority.cert);
      const certFile = next.file('own', isInCaFile ? cert : cert + both);
      await serve(authority.issue());
      expect(await dial(clientOf({ certFile, keyFile }))).toBeNull();
      expect(presented).toBe(cert + next.cert);
    },
  );

  it('is verified with reloaded certificate files', async () => {
    const next = new Authority('next');
    await serve(next.issue());
    const client = clientOf();
    expect(await dial(client)).toMatch(/unknown authority$/);
    writeFileSync(authority.certFile, next.cert);
    expect(await dial(client)).toBeNull();
    writeFileSync(own.keyFile, next.key);
    expect(await dial(client)).toContain('tls: private key does not match public key');
  });
});

it('a TLS dial reports an error if the server does not speak TLS or is unreachable', async () => {
  server = createPlainServer((socket) => socket.resume().end('HTTP/1.1 400 Bad Request\r\n\r\n'));
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  expect(await dial(clientOf())).toBe('tls: first record does not look like a TLS handshake');
  const client = clientOf();
  const { port } = server.address() as AddressInfo;
  await new Promise((resolve) => server.close(resolve));
  const error = await new Promise<Error | null>((resolve) =>
    client.connect({ host: '127.0.0.1', port, path: null }, resolve),
  );
  expect(error?.message).toMatch(/ECONNREFUSED/);
});

it('the TLS client loads the system CAs on first use, not at startup', async () => {
  await serve(authority.issue());
  const made = vi.spyOn(tls, 'createSecureContext');
  syncBuiltinESMExports();
  try {
    const client = clientOf({ certFile: '', keyFile: '', trustedCaFile: '' });
    expect(made).not.toHaveBeenCalled();
    expect(await dial(client)).toContain('x509: certificate signed by unknown authority');
    expect(made).toHaveBeenCalled();
  } finally {
    made.mockRestore();
    syncBuiltinESMExports();
  }
});
