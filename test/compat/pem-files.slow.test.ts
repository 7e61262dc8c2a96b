// Seeded CA, certificate and key files, read by this project and by etcd's TLS code. Some are
// saved in another encoding. SEED chooses other files, and OPS is their number.
import { execFile } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect, createServer, type SecureContext, type TLSSocket } from 'node:tls';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { type PemBlock, readPem } from '../../src/config/pem.ts';
import { connectVerified } from '../../src/tls/dial.ts';
import { Material, TlsError, trustOf } from '../../src/tls/material.ts';
import { presentedTo } from '../../src/tls/presented.ts';
import { NO_TLS, type TlsInfo } from '../../src/tls/tls-info.ts';
import { bundledCertificates, Trust } from '../../src/tls/trust.ts';
import { Authority, ecKeys, nameOf, rsaKeys } from '../support/certificates.ts';
import { pemFilesProgram } from '../support/go-programs.mjs';
import { SAVED_AS } from '../support/saved-files.ts';
import { type PemFile, pemFile } from './pem-cases.ts';
import { Prng } from './random.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const CASES = Number(process.env['OPS'] ?? 400);

/** See `result` in pem-files.go. */
interface GoResult {
  readonly trusted: readonly string[] | null;
  readonly system: readonly string[];
  readonly labeled: readonly string[];
  readonly chain: readonly string[] | null;
}

const folder = mkdtempSync(join(tmpdir(), 'etcd-pem-files-'));
const random = new Prng(SEED);
const authorityOf = (name: string, issuer?: Authority): Authority =>
  new Authority(name, { folder: mkdtempSync(join(folder, 'ca')), ...(issuer && { issuer }) });
const cas = ['a', 'bb', 'ccc'].map((name) => {
  const ca = authorityOf(name);
  return { cert: ca.cert, subject: nameOf(name).toString('hex'), leaf: ca.issue() };
});
const issuer = authorityOf('issuer', authorityOf('root'));
const leaves = [ecKeys(), ecKeys(), rsaKeys(2048), generateKeyPairSync('ed25519')].map((keys) => {
  const type = keys.privateKey.asymmetricKeyType === 'rsa' ? 'pkcs1' : 'pkcs8';
  const { cert, key } = issuer.issue({ keys });
  return { cert, keys: [key, keys.privateKey.export({ type, format: 'pem' }).toString()] };
});

function saved(name: string, { text, story }: PemFile) {
  const [form, save] = random.chance(15) ? random.pick(Object.entries(SAVED_AS)) : ['', undefined];
  const path = join(folder, name);
  const bytes = save?.(text) ?? Buffer.from(text);
  writeFileSync(path, bytes);
  return { path, bytes, story: `${name} ${form} (${story})` };
}

const cases = Array.from({ length: CASES }, (_, i) => {
  const [own, other] = [random.pick(leaves), random.pick(leaves)];
  const key = random.pick(own.keys);
  const sometimes = (...blocks: string[]): string[] =>
    random.chance(25) ? [random.pick(blocks)] : [];
  const certs = [...sometimes(key, other.cert), own.cert, ...sometimes(issuer.cert, key)];
  const keys = [...sometimes(own.cert, random.pick(other.keys)), key, ...sometimes(...other.keys)];
  const trusted = [...cas.map(({ cert }) => cert), ...(random.chance(5) ? [key] : [])];
  return {
    ca: saved(`${i}.ca`, pemFile(random, trusted, 45)),
    cert: saved(`${i}.crt`, pemFile(random, certs, 25)),
    key: saved(`${i}.key`, pemFile(random, keys, 25)),
  };
});
let compared: ((typeof cases)[number] & { readonly go: GoResult })[] = [];

beforeAll(async () => {
  const list = join(folder, 'cases.json');
  const paths = cases.map(({ ca, cert, key }) => ({ ca: ca.path, cert: cert.path, key: key.path }));
  writeFileSync(list, JSON.stringify(paths));
  const options = { maxBuffer: 1 << 28, timeout: 120_000 };
  const { stdout } = await promisify(execFile)(await pemFilesProgram(), [list], options);
  const results: GoResult[] = JSON.parse(stdout);
  compared = cases.map((each, i) => ({ ...each, go: results[i] ?? expect.fail('no result') }));
}, 600_000);

afterAll(() => rmSync(folder, { recursive: true }));

/** Returns `null` if a member would not start with these files. */
function contextOf(files: Partial<TlsInfo>): SecureContext | null {
  try {
    return new Material({ ...NO_TLS, ...files }, 'server', { info() {}, warn() {} }).context();
  } catch (error) {
    if (error instanceof TlsError) return null;
    throw error;
  }
}

interface Outcome {
  readonly story: string;
  readonly go: unknown;
  readonly ours: unknown;
}

/** Also fails if the files are so mild or so broken that nearly all have the same outcome. */
function expectAgreement(outcomes: readonly Outcome[], isUsual: (ours: unknown) => boolean): void {
  const differing = outcomes.filter(({ go, ours }) => JSON.stringify(go) !== JSON.stringify(ours));
  expect(differing.map(({ story }) => story)).toEqual([]);
  const usual = outcomes.filter(({ ours }) => isUsual(ours)).length / outcomes.length;
  expect(usual).toBeGreaterThan(0.15);
  expect(usual).toBeLessThan(0.85);
}

const sorted = (subjects: readonly string[]): string[] => [...new Set(subjects)].sort();
const subjectsOf = (trust: Trust | null): string[] =>
  sorted(trust?.certificates.map(({ subject }) => subject) ?? []);
const hasAll = (subjects: unknown): boolean => String(subjects).split(',').length === cas.length;

// Rows T11 and T13: where etcd refuses the file for one block, we may skip that block. We also
// skip a CA under another label, which etcd trusts.
it('the server trusts the same CAs from a CA file as etcd does', () => {
  const outcomes = compared.flatMap(({ ca, go }) => {
    const context = contextOf({ trustedCaFile: ca.path });
    if (context === null && go.trusted === null) return [];
    expect(go.trusted ?? go.labeled).toEqual(expect.arrayContaining([...go.labeled]));
    const ours = context && subjectsOf(trustOf(context));
    return [{ story: ca.story, go: sorted(go.labeled), ours }];
  });
  expectAgreement(outcomes, hasAll);
});

it("the same CAs from the system's CA bundle are trusted as in Go", () => {
  const outcomes = compared.map(({ ca, go }) => {
    const ours = subjectsOf(new Trust(bundledCertificates(ca.path)));
    return { story: ca.story, go: sorted(go.system), ours };
  });
  expectAgreement(outcomes, hasAll);
});

/** A TLS server that presents the context which `current` returns. */
async function serving(current: () => SecureContext) {
  const server = createServer({ SNICallback: (_name, use) => use(null, current()) });
  server.on('secureConnection', (socket) => socket.on('error', () => undefined).end());
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  return { host: '127.0.0.1', port, servername: 'localhost' };
}

/** The certificates that the server presented, or `null` if the client refused them. */
async function chainShownTo(socket: TLSSocket): Promise<string[] | null> {
  let chain: string[] | null = null;
  socket.on('error', () => undefined);
  socket.once('secureConnect', () => {
    if (!socket.destroyed) chain = presentedTo(socket)?.map(({ raw }) => raw.toString('hex')) ?? [];
    socket.destroy();
  });
  await new Promise((resolve) => socket.once('close', resolve));
  return chain;
}

it("the client's `ca` option trusts no CA that Go would not read from the file", async () => {
  let context: SecureContext | null = null;
  const address = await serving(() => context ?? expect.fail('no context'));
  const contexts = cas.map(({ leaf }) => contextOf({ ...leaf, trustedCaFile: issuer.certFile }));
  const outcomes: Outcome[] = [];
  for (const { ca, go } of compared) {
    // The manual lists OpenSSL's labels, which Node's option `ca` has always taken.
    if (/(TRUSTED|X509) CERT/.test(ca.bytes.toString().replaceAll('\0', ''))) continue;
    const at = random.below(cas.length);
    context = contexts[at] ?? null;
    const socket = connectVerified({ ...address, ca: ca.bytes }, 'localhost');
    const ours = (await chainShownTo(socket)) !== null;
    outcomes.push({ story: ca.story, go: go.labeled.includes(cas[at]?.subject ?? ''), ours });
  }
  expectAgreement(outcomes, (ours) => ours === true);
});

it('the server presents the same chain as etcd, and refuses the same certificate and key pairs', async () => {
  let context: SecureContext | null = null;
  const address = await serving(() => context ?? expect.fail('no context'));
  const trustedCaFile = join(folder, 'unrelated');
  writeFileSync(trustedCaFile, cas[0]?.cert ?? '');
  const hexOf = (pem: string): string =>
    Buffer.from(pem.replace(/-.*-/g, ''), 'base64').toString('hex');
  const intact = [issuer, ...leaves].map(({ cert }) => hexOf(cert));
  const originals = [...intact, ...leaves.flatMap(({ keys }) => keys.map(hexOf))];
  const hasOtherNumbers = ({ label, bytes }: PemBlock): boolean => {
    const hex = bytes.toString('hex');
    const isOriginal = originals.some((each) => each.startsWith(hex) || hex.startsWith(each));
    return label.endsWith('KEY') && !isOriginal;
  };
  const outcomes: Outcome[] = [];
  for (const { cert, key, go } of compared) {
    // Row T11: Go sends the blocks after the first without parsing them, and OpenSSL does not.
    if (go.chain?.some((raw) => !intact.includes(raw))) continue;
    // Row T11: Go and OpenSSL make different checks of the numbers within a key.
    if (readPem(key.bytes).blocks.some(hasOtherNumbers)) continue;
    context = contextOf({ certFile: cert.path, keyFile: key.path, trustedCaFile });
    const ours =
      context && (await chainShownTo(connect({ ...address, rejectUnauthorized: false })));
    outcomes.push({ story: `${cert.story} with ${key.story}`, go: go.chain, ours });
  }
  expectAgreement(outcomes, (ours) => ours !== null);
});
