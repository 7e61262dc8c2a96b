// Seeded certificate chains, presented to this server and to etcd, and to both as clients. Both
// must accept the same ones. SEED chooses other chains, and OPS is their number.
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect, createSecureContext, createServer, type SecureContext } from 'node:tls';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { readPem } from '../../src/config/pem.ts';
import { silentLog } from '../../src/log/log.ts';
import { ClientTls } from '../../src/tls/client-tls.ts';
import { clientContext, connectVerified } from '../../src/tls/dial.ts';
import { NO_TLS } from '../../src/tls/tls-info.ts';
import { certificatesIn, Trust } from '../../src/tls/trust.ts';
import { Authority } from '../support/certificates.ts';
import { DISABLED_BY } from '../support/disabled-pem.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { freePort } from '../support/ports.ts';
import { Program } from '../support/program.ts';
import { Server } from '../support/server.ts';
import { findBinaries } from './binaries.ts';
import { type ChainCase, chainCase } from './chain-cases.ts';
import { extensionCase } from './extension-cases.ts';
import { Prng } from './random.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const CASES = Number(process.env['OPS'] ?? 400);
/** The subjects of a server's CAs must fit into one handshake message. */
const CASES_PER_SERVER = 400;
/** The test's end of a connection presents anything. */
const LENIENT = { ciphers: 'DEFAULT:@SECLEVEL=0' };

const folder = mkdtempSync(join(tmpdir(), 'etcd-chains-'));
const random = new Prng(SEED);
const cases = Array.from({ length: CASES }, (_, i) =>
  (i % 2 === 0 ? chainCase : extensionCase)(random, `case ${i}`, folder),
);

afterAll(() => rmSync(folder, { recursive: true }));

interface Outcome {
  readonly chain: ChainCase;
  readonly go: boolean;
  readonly ours: boolean;
  readonly isExcused?: boolean;
}

function expectAgreement(outcomes: readonly Outcome[]): void {
  const stories = (is: (outcome: Outcome) => boolean): string[] => [
    ...new Set(outcomes.filter(is).map(({ chain }) => chain.story)),
  ];
  expect({
    acceptedOnlyByUs: stories(({ go, ours }) => ours && !go),
    rejectedOnlyByUs: stories(({ go, ours, isExcused }) => go && !ours && !isExcused),
  }).toEqual({ acceptedOnlyByUs: [], rejectedOnlyByUs: [] });
  const accepted = outcomes.filter(({ ours }) => ours).length / outcomes.length;
  expect(accepted).toBeGreaterThan(0.25);
  expect(accepted).toBeLessThan(0.75);
}

it('the client and peer ports accept the certificate chains that etcd accepts', async () => {
  const binaries = await findBinaries();
  const outcomes: Outcome[] = [];
  // A server verifies differently if its CA file has several CAs with the same subject.
  const batches = [true, false].flatMap((wanted) => {
    const all = cases.filter(
      ({ trusted }) =>
        new Trust(certificatesIn(readPem(trusted).blocks)).hasDuplicateSubjects === wanted,
    );
    return Array.from({ length: Math.ceil(all.length / CASES_PER_SERVER) }, (_, i) =>
      all.slice(i * CASES_PER_SERVER, (i + 1) * CASES_PER_SERVER),
    );
  });
  for (const batch of batches) {
    await using go = await serverFor(batch, 'etcd', binaries.go);
    await using ours = await serverFor(batch, 'etcd-node', binaries.node);
    for (const chain of batch) {
      const port = random.pick(['client', 'peer'] as const);
      const maxVersion = random.pick(['TLSv1.2', 'TLSv1.3'] as const);
      const { presented: cert, key } = chain;
      const context = createSecureContext({ ...LENIENT, cert, key, maxVersion });
      const logged = ours.server.log.length;
      const [byGo, byUs] = await Promise.all([
        isServed(go[port], context),
        isServed(ours[port], context),
      ]);
      for (const { server } of [go, ours]) {
        expect(server.running || `${chain.story}\n${server.log.slice(-3000)}`).toBe(true);
      }
      const isExcused = byGo && !byUs && chain.excuse !== null;
      if (isExcused) {
        const reasons = expect.poll(() => ours.server.log.slice(logged), { message: chain.story });
        await reasons.toContain(chain.excuse);
      }
      outcomes.push({ chain, go: byGo, ours: byUs, isExcused });
    }
  }
  expectAgreement(outcomes);
});

it('a CA that is commented out in the CA file is not trusted, as in etcd', async () => {
  const binaries = await findBinaries();
  const edits = Object.entries({ ...DISABLED_BY, nothing: (pem: string) => pem });
  const batch = edits.map(([story, edit], i) => {
    const ca = new Authority(`CA ${i}`, { folder: mkdtempSync(join(folder, 'ca')) });
    const { cert, key } = ca.issue();
    const context = createSecureContext({ cert, key });
    return { story, trusted: edit(ca.cert), revoked: [], context };
  });
  for (const side of ['node', 'go'] as const) {
    await using member = await serverFor(batch, side, binaries[side]);
    for (const port of [member.client, member.peer]) {
      const served: string[] = [];
      for (const { story, context } of batch) if (await isServed(port, context)) served.push(story);
      expect(served, side).toEqual(['nothing']);
    }
  }
});

async function serverFor(
  batch: readonly Pick<ChainCase, 'trusted' | 'revoked'>[],
  label: string,
  command: readonly string[],
) {
  const own = new Authority('server', { folder: mkdtempSync(join(folder, label)) });
  const { certFile, keyFile } = own.issue();
  const caFile = own.file('trusted', batch.map(({ trusted }) => trusted).join(''));
  const crlFile = own.file('crl', own.revoke(batch.flatMap(({ revoked }) => revoked)));
  const peer = await freePort();
  const flags = ['', 'peer-'].flatMap((side) => [
    `--${side}cert-file=${certFile}`,
    `--${side}key-file=${keyFile}`,
    `--${side}trusted-ca-file=${caFile}`,
    `--${side || 'client-'}crl-file=${crlFile}`,
  ]);
  flags.push(`--listen-peer-urls=https://127.0.0.1:${peer}`);
  const server = await Server.start({ label, command, flags, isSecureToo: true });
  return { server, client: server.port, peer, [Symbol.asyncDispose]: () => server.close() };
}

function isServed(port: number, secureContext: SecureContext): Promise<boolean> {
  const socket = connect({ host: '127.0.0.1', port, secureContext, rejectUnauthorized: false });
  socket.on('error', () => undefined).write('GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n');
  return new Promise<boolean>((resolve) => {
    socket.once('data', (data: Buffer) => resolve(data.toString().startsWith('HTTP/1.1 200')));
    socket.once('close', () => resolve(false));
  }).finally(() => socket.destroy());
}

it("our TLS clients accept the server certificate chains that etcd's etcdctl accepts", async () => {
  const etcdctl = await referenceProgram('etcdctl');
  const cacert = join(folder, 'cacert');
  const outcomes: Outcome[] = [];
  // Each takes a process.
  for (const chain of cases.slice(0, CASES / 5)) {
    writeFileSync(cacert, chain.trusted);
    const go = await isTrusted(chain, (port) => {
      const flags = [`--endpoints=https://127.0.0.1:${port}`, `--cacert=${cacert}`];
      const timeouts = ['--dial-timeout=30s', '--command-timeout=30s'];
      const program = new Program([etcdctl, ...flags, ...timeouts, 'get', 'k']);
      onTestFinished(() => program.close());
      return () => program.kill('SIGKILL');
    });
    const asClient = await isTrusted(chain, (port) => {
      const secureContext = clientContext({ cert: '', key: '', cacert }, silentLog());
      const socket = connectVerified({ host: '127.0.0.1', port, secureContext }, '127.0.0.1');
      socket.on('error', () => undefined).write('hello');
      return () => socket.destroy();
    });
    const asPeer = await isTrusted(chain, (port) => {
      const info = { ...NO_TLS, trustedCaFile: cacert };
      const tls = new ClientTls(info, { log: silentLog(), now: Date.now });
      tls.connect({ host: '127.0.0.1', port, path: null }, (_, socket) => socket?.end('hello'));
      return () => undefined;
    });
    outcomes.push({ chain, go, ours: asClient }, { chain, go, ours: asPeer });
  }
  expectAgreement(outcomes);
});

/** Whether the first connection of a client sends data to a server with this chain. */
async function isTrusted(chain: ChainCase, dial: (port: number) => () => void): Promise<boolean> {
  const options = { ...LENIENT, cert: chain.presented, key: chain.key, ALPNProtocols: ['h2'] };
  const server = createServer(options).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const stop = dial((server.address() as AddressInfo).port);
  const hasSent = await new Promise<boolean>((resolve) => {
    server.on('tlsClientError', () => resolve(false));
    server.on('secureConnection', (socket) => {
      socket.on('data', () => resolve(true)).on('close', () => resolve(false));
      socket.on('error', () => undefined);
    });
  });
  stop();
  server.close();
  return hasSent;
}
