// Our programs and Go's with HTTP_PROXY, HTTPS_PROXY and NO_PROXY, behind a mock proxy on loopback.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { connect, type EtcdOptions } from '../../src/index.ts';
import { Authority } from '../support/certificates.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { PROXIED_HOST, startHttpProxy } from '../support/http-proxy.ts';
import { startEtcd } from '../support/kit.ts';
import { freePort } from '../support/ports.ts';
import { Program } from '../support/program.ts';
import { testServer } from '../support/test-server.ts';
import { findBinaries } from './binaries.ts';

const { node, go, ctls } = await findBinaries();
const OURS = [process.execPath, fileURLToPath(new URL('../../dist/etcdctl.js', import.meta.url))];
const GO = [await referenceProgram('etcdctl')];
const GO_V2 = [
  must(
    ctls.find(({ version }) => version.startsWith('3.4.')),
    'etcdctl 3.4',
  ).path,
];

const ca = new Authority();
const { certFile, keyFile } = ca.issue({ names: [PROXIED_HOST, '127.0.0.1'] });
const otherName = ca.issue({ names: ['127.0.0.1'] });
afterAll(() => rmSync(dirname(ca.certFile), { recursive: true }));

type Env = Readonly<Record<string, string>>;

function start(command: readonly string[], env: Env): Program {
  const cwd = mkdtempSync(join(tmpdir(), 'etcd-http-proxy-'));
  const program = new Program(command, { env, cwd });
  onTestFinished(async () => {
    await program.close();
    rmSync(cwd, { recursive: true });
  });
  return program;
}

async function run(command: readonly string[], env: Env): Promise<string> {
  const program = start(command, env);
  return (await program.end()).code === 0 ? program.output : `failed: ${program.log}`;
}

async function member(options: EtcdOptions = {}) {
  const etcd = await startEtcd({ seed: { a: '1' }, ...options });
  onTestFinished(() => etcd.close());
  return { etcd, port: Number(new URL(etcd.clientUrls[0] ?? '').port) };
}

const secure = (files = { certFile, keyFile }): EtcdOptions => ({
  listenClientUrls: ['https://127.0.0.1:0'],
  certFile: files.certFile,
  keyFile: files.keyFile,
});

describe.each([
  ['Go', GO, GO_V2, go],
  ['ours', OURS, OURS, node],
])('with an HTTP proxy (programs: %s)', (_, etcdctl, etcdctlV2, etcd) => {
  const get = [...etcdctl, '--command-timeout=20s', 'get', 'a', '--print-value-only'];

  it('etcdctl uses HTTPS_PROXY, except for loopback and NO_PROXY hosts', async () => {
    const { port } = await member();
    const proxy = await startHttpProxy();
    await proxy.expose(port, port);
    const HTTPS_PROXY = `http://${proxy.address}`;
    for (const [host, env, isProxied] of [
      [PROXIED_HOST, { https_proxy: proxy.address }, true],
      [PROXIED_HOST, { HTTP_PROXY: HTTPS_PROXY }, false],
      [PROXIED_HOST, { HTTPS_PROXY, NO_PROXY: 'x, 0.0.0.0/8' }, false],
      [PROXIED_HOST, { HTTPS_PROXY, NO_PROXY: '0.0.0.0:1' }, true],
      ['127.0.0.1', { HTTPS_PROXY }, false],
      ['localhost', { HTTPS_PROXY }, false],
    ] as const) {
      const output = await run([...get, `--endpoints=http://${host}:${port}`], env);
      const seen = [output, proxy.requests.splice(0).length > 0];
      expect(seen, JSON.stringify([host, env])).toEqual(['1\n', isProxied]);
    }
  });

  it("etcdctl authenticates to the proxy and verifies the member's certificate through it", async () => {
    const proxy = await startHttpProxy('u:p@ss');
    const env = { HTTPS_PROXY: `http://u:p%40ss@${proxy.address}` };
    const to = async (options: EtcdOptions) => [
      `--endpoints=https://${await proxy.expose((await member(options)).port)}`,
      `--cacert=${ca.certFile}`,
    ];
    expect(await run([...get, ...(await to(secure()))], env)).toBe('1\n');
    const wrong = [...get, ...(await to(secure(otherName))), '--command-timeout=2s'];
    expect(await run(wrong, env)).toContain(`not ${PROXIED_HOST}`);
  });

  it.each([
    ['http', 'HTTP_PROXY', 'PUT'],
    ['https', 'HTTPS_PROXY', 'CONNECT'],
  ])("etcdctl's v2 commands reach an %s endpoint through %s", async (scheme, variable, method) => {
    const proxy = await startHttpProxy('u:p');
    const env = { ETCDCTL_API: '2', [variable]: `u:p@${proxy.address}` };
    const set = async (options: EtcdOptions) => {
      const { port } = await member({ ...options, enableV2: true });
      const endpoint = `--endpoints=${scheme}://${await proxy.expose(port)}`;
      const flags = [
        '--no-sync',
        '--timeout=20s',
        '--total-timeout=20s',
        `--ca-file=${ca.certFile}`,
      ];
      return run([...etcdctlV2, endpoint, ...flags, 'set', 'k', 'v'], env);
    };
    expect(await set(scheme === 'https' ? secure() : {})).toBe('v\n');
    expect(proxy.requests.at(-1)).toMatch(new RegExp(`^${method} `));
    if (scheme === 'https') expect(await set(secure(otherName))).toMatch(/^failed.*0\.0\.0\.0/s);
  });

  it('a v2 read tries the next endpoint when the proxy cannot reach one', async () => {
    const proxy = await startHttpProxy();
    const alive = `http://${await proxy.expose((await member({ enableV2: true })).port)}`;
    const endpoints = `--endpoints=http://${PROXIED_HOST}:1,${alive}`;
    const command = [...etcdctlV2, endpoints, '--no-sync', '--total-timeout=20s', 'ls'];
    expect(await run(command, { ETCDCTL_API: '2', HTTP_PROXY: proxy.address })).toBe('');
  });

  it('grpc-proxy connects to members through the proxy, whereas the gateway connects directly', async () => {
    const { port } = await member();
    const proxy = await startHttpProxy();
    const address = await proxy.expose(port, port);
    for (const [command, isProxied] of [
      ['gateway', false],
      ['grpc-proxy', true],
    ] as const) {
      const listen = `127.0.0.1:${await freePort()}`;
      const flags = [`--endpoints=${address}`, `--listen-addr=${listen}`];
      const own = command === 'gateway' ? [] : [`--advertise-client-url=${listen}`];
      start([...etcd, command, 'start', ...flags, ...own], { HTTPS_PROXY: proxy.address });
      await using client = connect(listen, { timeoutMs: 60_000 });
      expect([await client.get('a'), proxy.requests.length > 0]).toEqual(['1', isProxied]);
    }
  });
});

it.each([
  ['http', /^GET http:.*\/raft\/stream\/message\//],
  ['https', /^CONNECT /],
])(
  'members discover and reach each other over %s when an HTTP proxy is the only route',
  async (scheme, seen) => {
    const [tunnels, forwards] = [await startHttpProxy(), await startHttpProxy()];
    const forPeers = scheme === 'https' ? tunnels : forwards;
    const service = await member({ seed: { '/_etcd/registry/t/_config/size': '2' } });
    const discovery = await tunnels.expose(service.port);
    const urls: string[] = [];
    const peers: string[] = [];
    for (const [at, command] of [node, go].entries()) {
      const peerPort = await freePort();
      const tls = [`--peer-cert-file=${certFile}`, `--peer-key-file=${keyFile}`];
      peers.push(await forPeers.expose(peerPort));
      const server = await testServer({
        command,
        name: `m${at}`,
        peerUrl: `${scheme}://127.0.0.1:${peerPort}`,
        advertisedPeerUrl: `${scheme}://${peers[at]}`,
        initialCluster: '',
        env: { HTTPS_PROXY: tunnels.address, HTTP_PROXY: forwards.address },
      });
      urls.push(server.url);
      server.spawn([
        `--discovery-endpoints=${discovery}`,
        '--discovery-token=t',
        ...(scheme === 'https' ? [...tls, `--peer-trusted-ca-file=${ca.certFile}`] : []),
      ]);
    }
    const [writer, reader] = urls.map((url) => connect(url, { timeoutMs: 60_000 }));
    onTestFinished(async () => void (await Promise.all([writer?.close(), reader?.close()])));
    await writer?.put('a', '1', { repeatable: true });
    expect(await reader?.get('a')).toBe('1');
    // The version of the cluster is decided once the leader has asked the other member for its own.
    const versionAt = async (url = '') => (await fetch(`${url}/version`)).text();
    await expect.poll(() => versionAt(urls[0])).toContain('"etcdcluster":"3.7');
    for (const peer of peers)
      expect(forPeers.requests.filter((each) => each.includes(peer))).toContainEqual(
        expect.stringMatching(seen),
      );
  },
);
