/** Issues certificates. Keys are on P-256; etcd's auto TLS uses P-521, which browsers reject. */

import { createHash, generateKeyPairSync, type KeyObject, randomBytes, sign } from 'node:crypto';
import { isIP } from 'node:net';
import { must } from '../base/assert.ts';
import { writePem } from '../config/pem.ts';
import { der, derInteger, derOid, readDer, Tag } from './der.ts';

const DAY_MS = 86_400_000;
const YEAR_MS = 365 * DAY_MS;
const ECDSA_WITH_SHA256 = '1.2.840.10045.4.3.2';
const ECDSA_WITH_SHA512 = '1.2.840.10045.4.3.4';
const SERVER_AUTH = '1.3.6.1.5.5.7.3.1';
const CLIENT_AUTH = '1.3.6.1.5.5.7.3.2';
const TRUE = Buffer.from([Tag.BOOLEAN, 1, 0xff]);

/** A certificate and its key in PEM. */
export interface PemPair {
  readonly cert: string;
  readonly key: string;
}

interface SelfSigned extends PemPair {
  readonly notAfterMs: number;
}

/**
 * The certificate for --auto-tls and --peer-auto-tls, with the same fields as etcd's. `hosts` are
 * names and addresses without ports.
 */
export function makeSelfSigned(hosts: readonly string[], years: number, nowMs: number): SelfSigned {
  const own = newSubject(name('2.5.4.10', 'etcd'));
  const notAfterMs = nowMs + years * YEAR_MS;
  const cert = signCertificate(own, own, { hash: 'sha512', notBeforeMs: nowMs, notAfterMs }, [
    // The bits allow digitalSignature, keyEncipherment and cRLSign.
    keyUsage(1, 0b1010_0010),
    extension('2.5.29.37', der(Tag.SEQUENCE, derOid(SERVER_AUTH))),
    extension('2.5.29.19', der(Tag.SEQUENCE, TRUE), TRUE),
    subjectKeyId(own),
    ...altNames(hosts),
  ]);
  const key = own.privateKey.export({ type: 'sec1', format: 'pem' }).toString();
  return { cert, key, notAfterMs };
}

export interface Authority extends PemPair {
  /** Issues a certificate for both server and client auth, which expires when the CA does. */
  issue(commonName: string, hosts: readonly string[]): PemPair;
}

/**
 * Creates a CA for the test kit and the lab. All its certificates have the key usages and key
 * identifiers required by OpenSSL's strict mode, which is the default from Python 3.13 on.
 */
export function makeAuthority(commonName: string, years: number, nowMs: number): Authority {
  // Backdate the certificates, because a client's clock in a container or VM may be behind.
  const notBeforeMs = nowMs - DAY_MS;
  const terms = { hash: 'sha256', notBeforeMs, notAfterMs: nowMs + years * YEAR_MS } as const;
  const ca = newSubject(name('2.5.4.3', commonName));
  const pairOf = (own: Subject, extensions: readonly Buffer[]): PemPair => ({
    cert: signCertificate(own, ca, terms, [...extensions, subjectKeyId(own)]),
    key: own.privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
  });
  return {
    // The CA's key usage bits allow keyCertSign and cRLSign.
    ...pairOf(ca, [
      keyUsage(1, 0b0000_0110),
      extension('2.5.29.19', der(Tag.SEQUENCE, TRUE), TRUE),
    ]),
    issue: (leafName, hosts) =>
      pairOf(newSubject(name('2.5.4.3', leafName)), [
        // The bit allows digitalSignature.
        keyUsage(7, 0b1000_0000),
        extension('2.5.29.37', der(Tag.SEQUENCE, derOid(SERVER_AUTH), derOid(CLIENT_AUTH))),
        extension('2.5.29.19', der(Tag.SEQUENCE), TRUE),
        extension('2.5.29.35', der(Tag.SEQUENCE, der(0x80, keyId(ca.spki)))),
        ...altNames(hosts),
      ]),
  };
}

interface Subject {
  readonly name: Buffer;
  readonly spki: Buffer;
  readonly privateKey: KeyObject;
}

function newSubject(name: Buffer): Subject {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  return { name, spki: publicKey.export({ type: 'spki', format: 'der' }), privateKey };
}

interface Terms {
  readonly hash: 'sha256' | 'sha512';
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

function signCertificate(
  subject: Subject,
  issuer: Subject,
  { hash, notBeforeMs, notAfterMs }: Terms,
  extensions: readonly Buffer[],
): string {
  const oid = hash === 'sha256' ? ECDSA_WITH_SHA256 : ECDSA_WITH_SHA512;
  const algorithm = der(Tag.SEQUENCE, derOid(oid));
  const signed = der(
    Tag.SEQUENCE,
    der(0xa0, derInteger(Buffer.from([2]))),
    derInteger(randomBytes(16)),
    algorithm,
    issuer.name,
    der(Tag.SEQUENCE, time(notBeforeMs), time(notAfterMs)),
    subject.name,
    subject.spki,
    der(0xa3, der(Tag.SEQUENCE, ...extensions)),
  );
  const signature = der(Tag.BIT_STRING, Buffer.from([0]), sign(hash, signed, issuer.privateKey));
  return writePem({ label: 'CERTIFICATE', bytes: der(Tag.SEQUENCE, signed, algorithm, signature) });
}

function keyUsage(unusedBits: number, bits: number): Buffer {
  return extension('2.5.29.15', der(Tag.BIT_STRING, Buffer.from([unusedBits, bits])), TRUE);
}

function subjectKeyId({ spki }: Subject): Buffer {
  return extension('2.5.29.14', der(Tag.OCTET_STRING, keyId(spki)));
}

function altNames(hosts: readonly string[]): readonly Buffer[] {
  const names = hosts.map((host) =>
    isIP(host) === 0 ? der(0x82, Buffer.from(host, 'latin1')) : der(0x87, addressBytes(host)),
  );
  return names.length === 0 ? [] : [extension('2.5.29.17', der(Tag.SEQUENCE, ...names))];
}

/** The subject key ID as Go computes it: the first 20 bytes of the SHA-256 of the key's bits. */
function keyId(spki: Buffer): Buffer {
  const [, bits] = readDer(must(readDer(spki)[0], 'a key').content);
  const key = must(bits, 'a key').content.subarray(1);
  return createHash('sha256').update(key).digest().subarray(0, 20);
}

function extension(oid: string, value: Buffer, critical: Buffer = Buffer.alloc(0)): Buffer {
  return der(Tag.SEQUENCE, derOid(oid), critical, der(Tag.OCTET_STRING, value));
}

function name(oid: string, value: string): Buffer {
  const text = der(Tag.PRINTABLE, Buffer.from(value, 'latin1'));
  return der(Tag.SEQUENCE, der(Tag.SET, der(Tag.SEQUENCE, derOid(oid), text)));
}

/** X.509 writes years from 2050 on with four digits. */
function time(ms: number): Buffer {
  const digits = new Date(ms).toISOString().replace(/\.\d+|[-:T]/g, '');
  if (digits >= '2050') return der(Tag.GENERALIZED_TIME, Buffer.from(digits, 'latin1'));
  return der(Tag.UTC_TIME, Buffer.from(digits.slice(2), 'latin1'));
}

/** Converts an IP address to 4 bytes (IPv4) or 16 bytes (IPv6). */
function addressBytes(address: string): Buffer {
  if (isIP(address) === 4) return Buffer.from(address.split('.').map(Number));
  // The URL parser normalizes the IPv6 address.
  const [head = '', tail = ''] = new URL(`http://[${address}]`).hostname.slice(1, -1).split('::');
  const groups = (part: string): string[] => (part === '' ? [] : part.split(':'));
  const left = groups(head);
  const right = groups(tail);
  const zeros = Array<string>(8 - left.length - right.length).fill('0');
  const all = [...left, ...zeros, ...right].map((group) => group.padStart(4, '0'));
  return Buffer.from(all.join(''), 'hex');
}
