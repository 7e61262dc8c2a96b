import { once } from 'node:events';
import { mkdtempSync, readFileSync } from 'node:fs';
import { connect, type OutgoingHttpHeaders } from 'node:http2';
import { request } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { afterEach, describe, expect, it } from 'vitest';
import { Authority, type Certificate } from '../../test/support/certificates.ts';
import { type Etcd, startEtcd } from '../kit/embed/member.ts';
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

function ask(url: string, path: string, as: Authority, cert: Certificate | null): Promise<string> {
  const tls = cert === null ? {} : { cert: cert.cert, key: cert.key };
  return new Promise((resolve, reject) => {
    const asked = request(`${url}${path}`, { ca: as.cert, agent: false, ...tls }, (response) => {
      let text = '';
      response.on('data', (chunk: Buffer) => {
        text += chunk.toString();
      });
      response.on('end', () => resolve(text));
    });
    asked.on('error', reject);
    asked.end();
  });
}

describe('an embedded member with certificates', () => {
  it('serves HTTPS only to clients with a certificate', async () => {
    const authority = new Authority();
    const { certFile, keyFile } = authority.issue();
    const { clientUrls } = await start({
      listenClientUrls: HTTPS,
      certFile,
      keyFile,
      trustedCaFile: authority.certFile,
      hostWhitelist: ['other.example'],
    });
    const [url = ''] = clientUrls;
    const health = '{"health":"true","reason":""}';
    expect(await ask(url, '/health', authority, authority.issue())).toBe(health);
    await expect(ask(url, '/health', authority, null)).rejects.toThrow();
    await expect(ask(url, '/health', authority, new Authority().issue())).rejects.toThrow();
  });

  it('serves non-gRPC HTTP/2, and plaintext on the same port', async () => {
    const authority = new Authority();
    const { certFile, keyFile } = authority.issue();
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
  await running?.close();
  await start(options);
  expect([made('cert.pem'), made('key.pem')]).toEqual([cert, key]);
});
