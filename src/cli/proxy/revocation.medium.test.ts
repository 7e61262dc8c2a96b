// Revocation on every TLS listener: those of a member, and those of the gRPC proxy and the gateway.
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { type ConnectionOptions, connect } from 'node:tls';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { Authority, type Certificate, pem } from '../../../test/support/certificates.ts';
import { startEtcd } from '../../../test/support/kit.ts';
import { freePort } from '../../../test/support/ports.ts';
import { startProxy } from '../../../test/support/proxies.ts';

const serial = randomBytes(8);
const rootSerial = randomBytes(8);
const root = new Authority('root', { serial: rootSerial });
const other = new Authority('other');
const revoked = new Authority('revoked', { issuer: root, serial });
const team = new Authority('team', { issuer: revoked });
const sound = new Authority('sound', { issuer: root });
const [direct, deep, good] = [revoked.issue(), team.issue(), sound.issue()];
const crlFile = root.file('crl', '');

const urls = new Map<string, string | undefined>();
const running: AsyncDisposable[] = [];

beforeAll(async () => {
  const { certFile, keyFile } = root.issue();
  const secure = async (): Promise<string> => `https://127.0.0.1:${await freePort()}`;
  const [client, peer, metrics, proxyMetrics] = [
    await secure(),
    await secure(),
    await secure(),
    await secure(),
  ];
  const plain = `http://127.0.0.1:${await freePort()}`;
  running.push(
    await startEtcd({
      listenClientUrls: [client, plain],
      listenPeerUrls: [peer],
      listenMetricsUrls: [metrics],
      ...{ certFile, keyFile, trustedCaFile: root.certFile, clientCrlFile: crlFile },
      ...{ peerCertFile: certFile, peerKeyFile: keyFile },
      ...{ peerTrustedCaFile: root.certFile, peerCrlFile: crlFile },
    }),
  );
  const gateway = await startProxy('gateway', `--endpoints=${client}`);
  const proxy = await startProxy(
    'grpc-proxy',
    `--endpoints=${plain}`,
    `--metrics-addr=${proxyMetrics}`,
    `--cert-file=${certFile}`,
    `--key-file=${keyFile}`,
    `--trusted-ca-file=${root.certFile}`,
    `--client-crl-file=${crlFile}`,
  );
  running.unshift(gateway, proxy);
  urls.set('client', client).set('peer', peer).set('metrics', metrics);
  urls.set('gateway', gateway.url).set('grpc-proxy', proxy.url).set('proxy metrics', proxyMetrics);
});

afterAll(async () => {
  for (const each of running) await each[Symbol.asyncDispose]();
});

beforeEach(() => writeFileSync(crlFile, root.revoke([serial])));

const LISTENERS = ['client', 'peer', 'metrics', 'gateway', 'grpc-proxy', 'proxy metrics'];

describe.each(LISTENERS)('the %s port', (listener) => {
  /** Whether a client that presents exactly this chain gets an HTTP response, and its session. */
  async function ask(chain: readonly Certificate[], options: ConnectionOptions = {}) {
    const socket = connect({
      host: '127.0.0.1',
      port: Number(urls.get(listener)?.split(':').at(-1)),
      ca: root.cert,
      cert: chain.map(({ cert }) => cert).join(''),
      key: chain[0]?.key,
      ...options,
    });
    const result: { isServed: boolean; session?: Buffer } = { isServed: false };
    socket.on('session', (session: Buffer) => Object.assign(result, { session }));
    socket.on('data', (data: Buffer) => {
      result.isServed = data.toString().startsWith('HTTP/1.1 ');
      socket.destroy();
    });
    socket.on('error', () => undefined).write('GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n');
    await new Promise((resolve) => socket.once('close', resolve));
    return result;
  }
  const serves = async (...chain: Certificate[]): Promise<boolean> => (await ask(chain)).isServed;

  it.each(
    Object.entries({
      'leaf, revoked': [direct, revoked],
      'leaf, revoked, root': [direct, revoked, root],
      'leaf, root, revoked': [direct, root, revoked],
      'leaf, unrelated, revoked': [direct, other, revoked],
      'leaf, sibling, revoked': [direct, sound, revoked],
      'leaf, sub-CA, revoked': [deep, team, revoked],
      'leaf, revoked, sub-CA': [deep, revoked, team],
      'leaf, sub-CA, root, revoked': [deep, team, root, revoked],
      'good leaf, its CA, root, revoked': [good, sound, root, revoked],
    }),
  )(
    'refuses a client whose certificate chain includes a revoked CA (chain: %s)',
    async (_, chain) => {
      expect(await serves(...chain)).toBe(false);
      writeFileSync(crlFile, root.revoke([]));
      expect(await serves(...chain)).toBe(true);
    },
  );

  it('refuses a client with a revoked root CA only if the client sends that root in its chain', async () => {
    writeFileSync(crlFile, root.revoke([rootSerial]));
    expect(await serves(good, sound, root)).toBe(false);
    expect(await serves(good, sound)).toBe(true);
  });

  it.each(['TLSv1.2', 'TLSv1.3'] as const)(
    'refuses a client that resumes a %s session after its CA was revoked',
    async (maxVersion) => {
      writeFileSync(crlFile, root.revoke([]));
      const { isServed, session } = await ask([direct, revoked], { maxVersion });
      expect([isServed, session]).toEqual([true, expect.any(Buffer)]);
      writeFileSync(crlFile, root.revoke([serial]));
      expect((await ask([direct, revoked], { maxVersion, session })).isServed).toBe(false);
      expect((await ask([], { maxVersion, session })).isServed).toBe(false);
    },
  );

  it('skips a commented-out CRL, and refuses valid clients if a CRL is damaged', async () => {
    const [empty, list] = [sound.revoke([]), root.revoke([serial])].map((it) =>
      pem('X509 CRL', it),
    );
    writeFileSync(crlFile, `${empty}#${list}`);
    expect(await serves(direct, revoked)).toBe(true);
    for (const damaged of [`x${list}`, `${list?.trimEnd()} x`, list?.replace('\n', '\n!')]) {
      writeFileSync(crlFile, `${empty}${damaged}`);
      expect(await serves(good, sound)).toBe(false);
    }
  });

  it('reads every CRL in the file, and refuses valid clients if one is truncated', async () => {
    const lists = [sound.revoke([]), root.revoke([serial])];
    const text = lists.map((list) => pem('X509 CRL', list)).join('');
    for (const file of [Buffer.concat(lists), text]) {
      writeFileSync(crlFile, file);
      expect([await serves(good, sound), await serves(direct, revoked)]).toEqual([true, false]);
      writeFileSync(crlFile, file.slice(0, -40));
      expect(await serves(good, sound)).toBe(false);
    }
  });
});

it('grpc-proxy refuses a revocation list without a CA file', async () => {
  await expect(
    startProxy('grpc-proxy', '--auto-tls', `--client-crl-file=${crlFile}`),
  ).rejects.toThrow('--client-crl-file would have no effect');
  await expect(startProxy('grpc-proxy', `--client-crl-file=${crlFile}`)).rejects.toThrow(
    '--client-crl-file needs --trusted-ca-file',
  );
});
