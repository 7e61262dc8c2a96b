import { once } from 'node:events';
import { mkdtempSync, readFileSync, statSync } from 'node:fs';
import { connect, type OutgoingHttpHeaders } from 'node:http2';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { afterEach, describe, expect, it } from 'vitest';
import { Authority } from '../../test/support/certificates.ts';
import { startEtcd } from '../../test/support/kit.ts';
import type { Etcd } from '../kit/embed/member.ts';
import type { EtcdOptions } from '../kit/embed/options.ts';

const HTTPS = ['https://127.0.0.1:0'];

let running: Etcd | null = null;

afterEach(async () => {
  await running?.close();
  running = null;
});

async function start(options: EtcdOptions): Promise<Etcd> {
  running = await startEtcd({ memory: true, ...options });
  return running;
}

describe('an embedded member with certificates', () => {
  it('serves non-gRPC HTTP/2, and plaintext on the same port', async () => {
    const authority = new Authority();
    const { cert, keyFile } = authority.issue();
    const certFile = authority.file('chain', cert + authority.cert);
    const { clientUrls } = await start({
      listenClientUrls: ['http://127.0.0.1:0', ...HTTPS],
      certFile,
      keyFile,
    });
    const [plain = '', secure = ''] = clientUrls;
    expect(secure).toBe(plain.replace('http:', 'https:'));
    const version = await (await fetch(`${plain}/version`)).text();
    const session = connect(secure, { ca: authority.cert });
    const answered = async (head: OutgoingHttpHeaders, body = ''): Promise<string> => {
      const stream = session.request(head, { endStream: body === '' });
      if (body !== '') stream.end(body);
      const [{ ':status': status }] = await once(stream, 'response');
      return `${status} ${await text(stream)}`;
    };
    expect(await answered({ ':path': '/version' })).toBe(`200 ${version}`);
    expect(await answered({ ':path': '/version', ':method': 'HEAD' })).toBe('405 ');
    expect(await answered({ ':path': '/nothing' })).toBe('404 404 page not found\n');
    const put = { ':path': '/v3/kv/put', ':method': 'POST' };
    const value = Buffer.alloc(1_000_000, 'v').toString('base64');
    expect(await answered(put, `{"key":"YQ==","value":"${value}"}`)).toMatch(/^200 {"header"/);
    const range = { ':path': '/v3/kv/range', ':method': 'POST' };
    expect(await answered(range, '{"key":"YQ=="}')).toContain(value);
    const wrong = { ...put, 'content-length': 1 };
    await expect(answered(wrong, '{"key":"YQ=="}')).rejects.toThrow(/PROTOCOL_ERROR/);
    session.destroy();
  });

  it.each([
    [
      { listenClientUrls: HTTPS },
      'TLS key/cert (--cert-file, --key-file) must be provided for client url ' +
        'https://127.0.0.1:0 with HTTPS scheme',
    ],
    [
      { listenPeerUrls: HTTPS },
      'cannot listen on TLS for 127.0.0.1:0: KeyFile and CertFile are not presented',
    ],
    [
      { listenMetricsUrls: HTTPS },
      'client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url',
    ],
    [
      { listenClientUrls: HTTPS, certFile: 'x' },
      `KeyFile and CertFile must both be present[key: , cert: ${join(process.cwd(), 'x')}]`,
    ],
    [{ cipherSuites: ['x'] }, 'unexpected TLS cipher suite "x"'],
  ])(
    'fails to start with an error that names the missing TLS setting (options: %j)',
    async (options, text) => {
      await expect(start(options)).rejects.toThrow(text);
    },
  );
});

it('a member reuses its auto-TLS certificate after a restart', async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'etcd-auto-tls-'));
  const options = { memory: false, dataDir, listenClientUrls: HTTPS, autoTls: true };
  const made = (name: string): string =>
    readFileSync(join(dataDir, 'fixtures', 'client', name), 'utf8');
  await start(options);
  const [cert, key] = [made('cert.pem'), made('key.pem')];
  if (process.platform !== 'win32') {
    expect(statSync(join(dataDir, 'fixtures/client/key.pem')).mode & 0o077).toBe(0);
  }
  await running?.close();
  await start(options);
  expect([made('cert.pem'), made('key.pem')]).toEqual([cert, key]);
});
