// What the programs trust without a CA file, and how they handle certificates that they reject.
import { once } from 'node:events';
import { createServer } from 'node:tls';
import { fileURLToPath } from 'node:url';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { connect, type Etcd } from '../../src/index.ts';
import { connectVerified } from '../../src/tls/dial.ts';
import { Authority, rsaKeys } from '../support/certificates.ts';
import { DISABLED_BY } from '../support/disabled-pem.ts';
import { startEtcd } from '../support/kit.ts';
import { freeUrl } from '../support/member-flags.ts';
import { freePort } from '../support/ports.ts';
import { Program } from '../support/program.ts';
import { testServer } from '../support/test-server.ts';

const ca = new Authority();
const own = ca.issue();
const TRUSTING = { SSL_CERT_FILE: ca.certFile };
let etcd: Etcd;
let url: string;

beforeAll(async () => {
  url = `https://127.0.0.1:${await freePort()}`;
  etcd = await startEtcd({
    listenClientUrls: [url],
    advertiseClientUrls: [url],
    certFile: own.certFile,
    keyFile: own.keyFile,
    enableV2: true,
    seed: { key: 'value', '/_etcd/registry/token/_config/size': '1' },
  });
});

afterAll(() => etcd.close());

function run(name: string, args: string[], env: Record<string, string> = {}): Program {
  const script = fileURLToPath(new URL(`../../dist/${name}.js`, import.meta.url));
  const program = new Program([process.execPath, script, ...args], { env });
  onTestFinished(() => program.close());
  return program;
}

it.each([
  ['SSL_CERT_FILE', TRUSTING, []],
  ['SSL_CERT_FILE with --cert', TRUSTING, [`--cert=${own.certFile}`, `--key=${own.keyFile}`]],
  ['NODE_EXTRA_CA_CERTS', { NODE_EXTRA_CA_CERTS: ca.certFile }, []],
])('etcdctl trusts %s', async (_, env, flags) => {
  const args = [`--endpoints=${url}`, '--command-timeout=20s', ...flags, 'get', 'key'];
  const etcdctl = run('etcdctl', args, env);
  await etcdctl.end();
  expect(etcdctl.output).toBe('key\nvalue\n');
});

const commentedOut = Object.values(DISABLED_BY).map((disable) => disable(ca.cert));

it.each(['--cacert', 'SSL_CERT_FILE', 'NODE_EXTRA_CA_CERTS'])(
  'etcdctl does not trust a CA that is commented out in %s',
  async (source) => {
    const get = (bundle: string): Program => {
      const file = ca.file('bundle', commentedOut.join('') + bundle);
      const args = [`--endpoints=${url}`, 'get', 'key'];
      return source === '--cacert'
        ? run('etcdctl', [`--cacert=${file}`, ...args])
        : run('etcdctl', args, { [source]: file });
    };
    await get(new Authority('other').cert).saw('certificate signed by unknown authority');
    await get(ca.cert).saw('key\nvalue\n');
  },
);

it('connect() does not trust a CA that is commented out', async () => {
  const openSslForm = new Authority('other').cert.replaceAll(' CERT', ' TRUSTED CERT');
  for (const bundle of [...commentedOut, commentedOut.join('') + openSslForm]) {
    const socket = connectVerified(
      { host: '127.0.0.1', port: Number(new URL(url).port), ca: bundle },
      '127.0.0.1',
    );
    const [error] = await once(socket, 'error');
    expect(error.message, bundle).toContain('certificate signed by unknown authority');
  }
  await using refusing = connect(url, { tls: { ca: commentedOut.join('') }, timeoutMs: 1000 });
  await expect(refusing.get('key')).rejects.toThrow();
  await using trusting = connect(url, { tls: { ca: commentedOut.join('') + ca.cert } });
  expect(await trusting.get('key')).toBe('value');
});

it('etcdctl for the v2 API trusts SSL_CERT_FILE, unless it has a CA file', async () => {
  const env = { ...TRUSTING, ETCDCTL_API: '2' };
  const args = [`--endpoints=${url}`, '--timeout=20s', '--total-timeout=20s'];
  const trusting = run('etcdctl', [...args, 'ls'], env);
  const refusing = run('etcdctl', [...args, `--ca-file=${new Authority().certFile}`, 'ls'], env);
  expect((await trusting.end()).code).toBe(0);
  await refusing.saw('certificate signed by unknown authority');
});

it('the gRPC proxy trusts SSL_CERT_FILE for calls and for metrics', async () => {
  const address = `127.0.0.1:${await freePort()}`;
  run('etcd', ['grpc-proxy', 'start', `--endpoints=${url}`, `--listen-addr=${address}`], TRUSTING);
  await using client = connect(address, { timeoutMs: 20_000 });
  expect(await client.get('key')).toBe('value');
  expect(await (await fetch(`http://${address}/metrics`)).text()).toContain(
    'etcd_server_has_leader',
  );
});

it('discovery trusts SSL_CERT_FILE', async () => {
  const discovery = ['--discovery-token=token', `--discovery-endpoints=${url}`];
  const member = (await testServer({ initialCluster: '', env: TRUSTING })).spawn(discovery);
  await member.ready();
  expect(member.hasEnded).toBe(false);
});

it('a member and etcdctl name a certificate file that OpenSSL rejects', async () => {
  const { certFile, keyFile } = ca.issue({ keys: rsaKeys(768) });
  const files = [`--cert-file=${certFile}`, `--key-file=${keyFile}`];
  const member = (await testServer({ url: await freeUrl('https') })).spawn(files);
  const etcdctl = run('etcdctl', [
    `--endpoints=${url}`,
    `--cert=${certFile}`,
    `--key=${keyFile}`,
    'get',
    'key',
  ]);
  const error = `cannot use the certificate file ${certFile}: the certificate's key is too short`;
  expect((await member.end()).code).toBe(1);
  expect(member.log).toContain(`"msg":"failed to load TLS files","error":"${error}`);
  expect((await etcdctl.end()).code).toBe(128);
  expect(etcdctl.log).toContain(`Error: ${error}`);
});

/** Makes glibc overwrite freed memory, so that a use after free is likely to crash. */
const POISONED = { GLIBC_TUNABLES: 'glibc.malloc.tcache_count=0:glibc.malloc.perturb=165' };

it.each([
  ['signed by unknown authority', () => new Authority().issue(), []],
  ['has expired', () => ca.issue({ validDays: [-3, -1] }), []],
  ['is valid for 10.0.0.1', () => ca.issue({ names: ['10.0.0.1'] }), []],
  ['authentication failed', () => own, ['--peer-cert-allowed-cn=other']],
])(
  'a member logs the TLS error "certificate %s" when it dials a peer, and keeps running',
  async (error, issue, flags) => {
    const { cert, key } = issue();
    const peer = createServer({ cert, key }, (socket) => socket.on('error', () => {}));
    onTestFinished(() => void peer.close());
    const port = await freePort();
    await once(peer.listen(port, '127.0.0.1'), 'listening');
    const self = `https://127.0.0.1:${await freePort()}`;
    const args = [
      `--initial-cluster=default=${self},other=https://127.0.0.1:${port}`,
      ...[`--peer-cert-file=${own.certFile}`, `--peer-key-file=${own.keyFile}`],
      `--peer-trusted-ca-file=${ca.certFile}`,
      '--log-level=debug',
      ...flags,
    ];
    let dials = 0;
    peer.on('connection', () => dials++);
    const member = (await testServer({ peerUrl: self, env: POISONED })).spawn(args);
    await expect.poll(() => dials >= 10 || member.hasEnded).toBe(true);
    if (!member.hasEnded) await member.saw(`certificate ${error}`);
    expect(await member.stop('SIGKILL')).toEqual({ code: null, signal: 'SIGKILL' });
  },
);
