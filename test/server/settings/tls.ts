// The TLS settings: whom a member admits, whom it trusts when it dials, and what it presents.
import { once } from 'node:events';
import {
  type ConnectionOptions,
  connect,
  createSecureContext,
  createServer,
  type PeerCertificate,
  type SecureContext,
} from 'node:tls';
import { expect } from 'vitest';
import { connect as connectClient, type Etcd, type EtcdOptions } from '../../../src/index.ts';
import { Authority, ecKeys } from '../../support/certificates.ts';
import { startEtcd } from '../../support/kit.ts';
import { freeUrl } from '../../support/member-flags.ts';
import { effect, mediumEffect, type Observer, type Table } from './entry.ts';
import { launch, onMember, outcomeOf, starts } from './members.ts';
import { ask, listening } from './sockets.ts';

const ca = new Authority();
const otherCa = new Authority('other authority');
const keys = ecKeys();
const serial = Buffer.from([7]);
const alice = ca.issue({ commonName: 'alice', names: ['127.0.0.1', 'alice.test'], keys });
/** Bob has Alice's key, so that a certificate setting can change without its key setting. */
const bob = ca.issue({ commonName: 'bob', names: ['127.0.0.1', 'bob.test'], keys, serial });
const stranger = otherCa.issue({ commonName: 'stranger' });
const elsewhere = ca.issue({ commonName: 'elsewhere', names: ['127.0.0.9'] });
const anonymous = {};
const revokesBob = ca.file('bob.crl', ca.revoke([serial]));

const HTTPS = ['https://127.0.0.1:0'];
const CLIENT = { certFile: alice.certFile, keyFile: alice.keyFile, trustedCaFile: ca.certFile };
const PEER = {
  peerCertFile: alice.certFile,
  peerKeyFile: alice.keyFile,
  peerTrustedCaFile: ca.certFile,
};
const WRONG_KEY = expect.stringContaining('private key does not match');
const YEAR_MS = 365 * 86_400_000;

type Port = 'client' | 'http' | 'metrics' | 'peer';
type Callers = Readonly<Record<string, ConnectionOptions>>;

const contexts = new Map<ConnectionOptions, SecureContext>();

/** A caller keeps its secure context, because creating one is slow. */
function withContext(caller: ConnectionOptions): ConnectionOptions {
  const secureContext = contexts.get(caller) ?? createSecureContext({ ca: ca.cert, ...caller });
  contexts.set(caller, secureContext);
  return { secureContext };
}

/** Observes which of the callers each of the ports admits. */
function admits(ports: readonly Port[], callers: Callers, options: EtcdOptions = {}): Observer {
  return async (setting) => {
    const http = await freeUrl('https');
    const metrics = await freeUrl('https');
    await using etcd = await startEtcd({
      ...(ports.some((port) => port !== 'peer') ? CLIENT : {}),
      ...(ports.includes('peer') ? PEER : {}),
      listenClientHttpUrls: ports.includes('http') ? [http] : [],
      listenMetricsUrls: ports.includes('metrics') ? [metrics] : [],
      ...options,
      ...setting,
    });
    const urls = {
      client: `${etcd.clientUrls[0]}/version`,
      http: `${http}/version`,
      metrics: `${metrics}/health`,
      peer: `${etcd.peerUrls[0]}/version`,
    };
    const admitted: Record<string, string[]> = {};
    for (const port of ports) {
      const names: string[] = [];
      for (const [name, caller] of Object.entries(callers)) {
        const { status } = await ask(urls[port], withContext(caller));
        expect([200, null]).toContain(status);
        if (status === 200) names.push(name);
      }
      admitted[port] = names;
    }
    return admitted;
  };
}

const clients = admits(['client'], { alice, bob });
const peers = admits(['peer'], { alice, bob });
const onBothPorts = (names: string[]) => ({ client: names, peer: names });
const ANY_ADDRESS = ['alice', 'elsewhere'];
const versions = admits(['client', 'peer'], {
  '1.2': { ...alice, maxVersion: 'TLSv1.2' },
  '1.3': { ...alice, minVersion: 'TLSv1.3' },
});

async function certificateAt([url = '']: readonly string[]): Promise<PeerCertificate> {
  const port = Number(new URL(url).port);
  const socket = connect({ ...alice, host: '127.0.0.1', port, rejectUnauthorized: false });
  await once(socket, 'secureConnect');
  const certificate = socket.getPeerCertificate();
  socket.destroy();
  return certificate;
}

/** Observes whether a member starts and completes a handshake: 'ok', or the message of the error. */
function servesTls(port: 'clientUrls' | 'peerUrls', options: EtcdOptions): Observer {
  return (setting) => outcomeOf(onMember((etcd) => certificateAt(etcd[port]), options)(setting));
}

/** Observes what Alice, who is a user, and Bob, who is not, get with only their certificates. */
function asUsers(read: (etcd: Etcd, tls: ConnectionOptions) => unknown): Observer {
  const tlsOf = ({ cert, key }: typeof alice) => ({ ca: ca.cert, cert, key });
  return onMember((etcd) => Promise.all([alice, bob].map((user) => read(etcd, tlsOf(user)))), {
    ...CLIENT,
    clientCertAuth: true,
    auth: { users: { alice: { password: 'secret', read: ['key'] } } },
  });
}

/**
 * Observes a starting member from a TLS server that it dials, which has Alice's certificate. The
 * result is the member's common name or 'anonymous' if it sends a request over TLS. Otherwise it is
 * 'plaintext', 'hangs up', or the error of a member that fails before it dials.
 */
function dials(optionsFor: (address: string) => EtcdOptions): Observer {
  return async (setting) => {
    const server = createServer({
      ...alice,
      ca: ca.cert,
      requestCert: true,
      rejectUnauthorized: false,
      ALPNProtocols: ['h2', 'http/1.1'],
    });
    const seen = new Promise((resolve) => {
      server.on('tlsClientError', ({ message }) =>
        resolve(message.includes('wrong version number') ? 'plaintext' : 'hangs up'),
      );
      server.on('secureConnection', (socket) => {
        socket.once('data', () => resolve(socket.getPeerCertificate().subject?.CN ?? 'anonymous'));
        socket.on('error', () => undefined).on('close', () => resolve('hangs up'));
      });
    });
    using listener = await listening(server);
    await using member = await launch({ ...optionsFor(listener.address), ...setting });
    const failed = member.outcome.then((error) => (listener.sockets.length > 0 ? seen : error));
    return await Promise.race([seen, failed]);
  };
}

const dialsPeer = (options: EtcdOptions = {}) =>
  dials((address) => ({
    ...PEER,
    initialCluster: `default=${HTTPS},other=https://${address}`,
    initialClusterState: 'existing',
    ...options,
  }));
const dialsToJoin = (options: EtcdOptions = {}) =>
  dials((address) => ({ ...CLIENT, extJoin: [`https://${address}`], ...options }));
const dialsDiscovery = (options: EtcdOptions = {}) =>
  dials((address) => ({ discoveryEndpoints: [address], discoveryToken: 'token', ...options }));

const choosesCertificate = (observe: Observer) =>
  effect(observe, [alice.certFile, 'alice'], [bob.certFile, 'bob']);
const needsMatchingKey = (observe: Observer, seen = 'ok') =>
  effect(observe, [alice.keyFile, seen], [stranger.keyFile, WRONG_KEY]);
const verifiesServer = (observe: Observer, seen: string) =>
  effect(observe, [ca.certFile, seen], [otherCa.certFile, 'hangs up']);
const needsCaFile = (options: EtcdOptions) =>
  effect(starts(options), [true, expect.stringMatching(/needs --.*ca-file/)], [false, 'ok']);

export const tlsSettings = {
  'cert-file': choosesCertificate(
    onMember(async (etcd) => (await certificateAt(etcd.clientUrls)).subject.CN, CLIENT),
  ),
  'key-file': needsMatchingKey(servesTls('clientUrls', CLIENT)),
  'trusted-ca-file': [
    effect(
      admits(['client', 'metrics'], { alice, stranger, anonymous }),
      [ca.certFile, { client: ['alice'], metrics: ['alice'] }],
      [otherCa.certFile, { client: ['stranger'], metrics: ['stranger'] }],
    ),
    effect(
      admits(['http'], { alice, stranger, anonymous }),
      [ca.certFile, { http: ['alice'] }],
      [otherCa.certFile, { http: ['stranger'] }],
    ),
    verifiesServer(dialsToJoin(), 'alice'),
  ],
  'client-cert-auth': [
    effect(
      asUsers(async (etcd, tls) => {
        await using client = connectClient(etcd.clientUrls, { tls });
        return await outcomeOf(client.get('key'));
      }),
      [true, ['ok', expect.stringContaining('permission denied')]],
      [false, Array(2).fill(expect.stringContaining('user name is empty'))],
    ),
    needsCaFile({ ...CLIENT, trustedCaFile: '' }),
  ],
  'ext-gateway-cert-auth': effect(
    asUsers(async (etcd, tls) => {
      const url = `${etcd.clientUrls[0]}/v3/kv/range`;
      const headers = { 'content-type': 'application/json', accept: '*/*' };
      return (await ask(url, { ...tls, headers }, { key: btoa('key') })).status;
    }),
    [true, [200, 403]],
    [false, [400, 400]],
  ),
  'client-crl-file': effect(
    clients,
    [revokesBob, { client: ['alice'] }],
    ['', { client: ['alice', 'bob'] }],
  ),
  'client-cert-allowed-cn': effect(
    clients,
    [['alice'], { client: ['alice'] }],
    [['carol', 'bob'], { client: ['bob'] }],
  ),
  'client-cert-allowed-hostname': effect(
    clients,
    [['alice.test'], { client: ['alice'] }],
    [['carol.test', 'bob.test'], { client: ['bob'] }],
  ),
  'client-skip-client-san-verification': effect(
    admits(['client', 'metrics'], { alice, elsewhere }),
    [false, { client: ANY_ADDRESS, metrics: ['alice'] }],
    [true, { client: ANY_ADDRESS, metrics: ANY_ADDRESS }],
  ),
  'client-cert-file': choosesCertificate(
    dialsToJoin({
      certFile: stranger.certFile,
      keyFile: stranger.keyFile,
      clientKeyFile: alice.keyFile,
    }),
  ),
  'client-key-file': needsMatchingKey(starts({ ...CLIENT, clientCertFile: bob.certFile })),
  'auto-tls': effect(
    servesTls('clientUrls', { listenClientUrls: HTTPS }),
    [true, 'ok'],
    [false, expect.stringContaining('must be provided for client url')],
  ),

  'peer-cert-file': [
    choosesCertificate(
      onMember(async (etcd) => (await certificateAt(etcd.peerUrls)).subject.CN, PEER),
    ),
    choosesCertificate(dialsPeer()),
  ],
  'peer-key-file': needsMatchingKey(servesTls('peerUrls', PEER)),
  'peer-trusted-ca-file': [
    effect(
      admits(['peer'], { alice, stranger, anonymous }, { peerClientCertAuth: true }),
      [ca.certFile, { peer: ['alice'] }],
      [otherCa.certFile, { peer: ['stranger'] }],
    ),
    verifiesServer(dialsPeer(), 'alice'),
  ],
  // A CA file requires certificates by itself. The entry above shows whom it admits.
  'peer-client-cert-auth': needsCaFile({ ...PEER, peerTrustedCaFile: '' }),
  'peer-crl-file': effect(
    peers,
    [revokesBob, { peer: ['alice'] }],
    ['', { peer: ['alice', 'bob'] }],
  ),
  'peer-cert-allowed-cn': [
    effect(peers, [['alice'], { peer: ['alice'] }], [['carol', 'bob'], { peer: ['bob'] }]),
    effect(dialsPeer(), [['alice'], 'alice'], [['bob'], 'hangs up']),
  ],
  'peer-cert-allowed-hostname': effect(
    peers,
    [['alice.test'], { peer: ['alice'] }],
    [['carol.test', 'bob.test'], { peer: ['bob'] }],
  ),
  'peer-skip-client-san-verification': effect(
    admits(['peer'], { alice, elsewhere }),
    [false, { peer: ['alice'] }],
    [true, { peer: ANY_ADDRESS }],
  ),
  'peer-client-cert-file': choosesCertificate(
    dialsPeer({
      peerCertFile: stranger.certFile,
      peerKeyFile: stranger.keyFile,
      peerClientKeyFile: alice.keyFile,
    }),
  ),
  'peer-client-key-file': needsMatchingKey(starts({ ...PEER, peerClientCertFile: bob.certFile })),
  'peer-auto-tls': effect(
    servesTls('peerUrls', { listenPeerUrls: HTTPS }),
    [true, 'ok'],
    [false, expect.stringContaining('cannot listen on TLS')],
  ),

  'self-signed-cert-validity': mediumEffect(
    onMember(
      async (etcd) => {
        const { valid_to: end } = await certificateAt(etcd.clientUrls);
        return Math.round((Date.parse(end) - Date.now()) / YEAR_MS);
      },
      { autoTls: true },
    ),
    [1, 1],
    [3, 3],
  ),
  'tls-min-version': effect(
    versions,
    ['TLS1.2', onBothPorts(['1.2', '1.3'])],
    ['TLS1.3', onBothPorts(['1.3'])],
  ),
  'tls-max-version': effect(
    versions,
    ['TLS1.2', onBothPorts(['1.2'])],
    ['TLS1.3', onBothPorts(['1.2', '1.3'])],
  ),
  'cipher-suites': effect(
    admits(['client', 'peer'], {
      aes128: { ...alice, maxVersion: 'TLSv1.2', ciphers: 'ECDHE-ECDSA-AES128-GCM-SHA256' },
      aes256: { ...alice, maxVersion: 'TLSv1.2', ciphers: 'ECDHE-ECDSA-AES256-GCM-SHA384' },
    }),
    [['TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256'], onBothPorts(['aes128'])],
    [['TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384'], onBothPorts(['aes256'])],
  ),

  'ext-join-cacert': verifiesServer(dialsToJoin(), 'alice'),
  'ext-join-cert': choosesCertificate(dialsToJoin({ extJoinKey: alice.keyFile })),
  'ext-join-key': needsMatchingKey(dialsToJoin({ extJoinCert: bob.certFile }), 'bob'),

  'discovery-cacert': verifiesServer(dialsDiscovery(), 'anonymous'),
  'discovery-cert': choosesCertificate(
    dialsDiscovery({ discoveryCacert: ca.certFile, discoveryKey: alice.keyFile }),
  ),
  'discovery-key': needsMatchingKey(
    dialsDiscovery({ discoveryCacert: ca.certFile, discoveryCert: bob.certFile }),
    'bob',
  ),
  'discovery-server-name': effect(
    dialsDiscovery({ discoveryCacert: ca.certFile }),
    ['alice.test', 'anonymous'],
    ['bob.test', 'hangs up'],
  ),
  'discovery-insecure-transport': effect(
    dialsDiscovery(),
    [true, 'plaintext'],
    [false, 'hangs up'],
  ),
  'discovery-insecure-skip-tls-verify': effect(
    dialsDiscovery({ discoveryCacert: otherCa.certFile }),
    [true, 'anonymous'],
    [false, 'hangs up'],
  ),
} satisfies Partial<Table>;
