/** The parts of X.509 that Node lacks: CRL parsing and the generation of certificates. */

import {
  createHash,
  generateKeyPairSync,
  type KeyObject,
  randomBytes,
  sign,
  X509Certificate,
} from 'node:crypto';
import { isIP } from 'node:net';
import { must } from '../base/assert.ts';
import { readPem, writePem } from '../config/pem.ts';

// A minimal DER reader and writer.

export interface DerItem {
  readonly tag: number;
  readonly content: Buffer;
  /** The whole element, including its tag and length. */
  readonly encoded: Buffer;
}

/** The input is not valid DER, or does not have the expected structure. */
export class DerError extends Error {
  override readonly name = 'DerError';
}

/** Reads consecutive elements without descending into them. Throws `DerError`. */
export function readDer(bytes: Buffer): readonly DerItem[] {
  const items: DerItem[] = [];
  let at = 0;
  while (at < bytes.length) {
    const item = readItem(bytes, at);
    items.push(item);
    at += item.encoded.length;
  }
  return items;
}

/** Reads the element at offset `at`. Throws `DerError` if it is malformed. */
export function readItem(bytes: Buffer, at: number): DerItem {
  const tag = byteAt(bytes, at);
  if ((tag & 0x1f) === 0x1f) throw new DerError('unsupported DER tag');
  const { length, next } = readLength(bytes, at + 1);
  const end = next + length;
  if (end > bytes.length) throw new DerError('DER element exceeds its input');
  return { tag, content: bytes.subarray(next, end), encoded: bytes.subarray(at, end) };
}

function readLength(bytes: Buffer, at: number): { length: number; next: number } {
  const first = byteAt(bytes, at);
  if (first < 0x80) return { length: first, next: at + 1 };
  const size = first & 0x7f;
  if (size === 0 || size > 4 || at + 1 + size > bytes.length)
    throw new DerError('invalid DER length');
  const length = bytes.readUIntBE(at + 1, size);
  if (length < 0x80 || bytes[at + 1] === 0) throw new DerError('non-minimal DER length');
  return { length, next: at + 1 + size };
}

function byteAt(bytes: Buffer, at: number): number {
  const value = bytes[at];
  if (value === undefined) throw new DerError('truncated DER input');
  return value;
}

export const Tag = {
  BOOLEAN: 0x01,
  INTEGER: 0x02,
  BIT_STRING: 0x03,
  OCTET_STRING: 0x04,
  OID: 0x06,
  UTF8: 0x0c,
  PRINTABLE: 0x13,
  UTC_TIME: 0x17,
  GENERALIZED_TIME: 0x18,
  SEQUENCE: 0x30,
  SET: 0x31,
} as const;

export function der(tag: number, ...contents: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(contents);
  return Buffer.concat([Buffer.from([tag]), lengthOf(content.length), content]);
}

function lengthOf(length: number): Buffer {
  if (length < 0x80) return Buffer.from([length]);
  const hex = length.toString(16);
  const bytes = Buffer.from(hex.length % 2 === 0 ? hex : `0${hex}`, 'hex');
  return Buffer.concat([Buffer.from([0x80 | bytes.length]), bytes]);
}

/** Encodes a non-negative INTEGER from its big-endian bytes. */
export function derInteger(bytes: Uint8Array): Buffer {
  let start = 0;
  while (start < bytes.length - 1 && bytes[start] === 0) start++;
  const digits = bytes.subarray(start);
  const sign = (digits[0] ?? 0) >= 0x80 ? [Buffer.from([0])] : [];
  return der(Tag.INTEGER, ...sign, digits);
}

export function derOid(dotted: string): Buffer {
  const [first = 0, second = 0, ...rest] = dotted.split('.').map(Number);
  const bytes = [first * 40 + second];
  for (const arc of rest) {
    const septets = [arc & 0x7f];
    for (let left = arc >>> 7; left > 0; left >>>= 7) septets.unshift((left & 0x7f) | 0x80);
    bytes.push(...septets);
  }
  return der(Tag.OID, Buffer.from(bytes));
}

// Revocation lists (CRLs). As in etcd, only the serial numbers are used, and a list's signature,
// issuer and age are not checked.

const CRL = 'X509 CRL';

/**
 * Returns the revoked serial numbers of all CRLs in a DER or PEM file, formatted by `serialKey`.
 * Throws `DerError` if the file is malformed.
 */
export function revokedSerials(file: Buffer): ReadonlySet<string> {
  const { blocks: all, damaged } = readPem(file);
  const blocks = all.filter(({ label }) => label === CRL).map(({ bytes }) => bytes);
  try {
    const lists = blocks.length === 0 ? readDer(file) : blocks.flatMap(readDer);
    // Safety: reject a partially written file, which would revoke too few certificates.
    if (damaged.includes(CRL) || lists.length < Math.max(1, blocks.length)) {
      throw new DerError('truncated file');
    }
    return new Set(lists.flatMap(serialsOf));
  } catch (error) {
    if (!(error instanceof DerError)) throw error;
    throw new DerError('x509: malformed crl', { cause: error });
  }
}

/** Formats a serial number as Go prints it: in hex, without leading zero bytes. */
export function serialKey(hex: string): string {
  const digits = hex.toLowerCase().replace(/^(00)+(?=..)/, '');
  return digits.length % 2 === 0 ? digits : `0${digits}`;
}

function serialsOf(signedList: DerItem): readonly string[] {
  const [list] = sequenceOf(signedList);
  const fields = [...sequenceOf(list)];
  // Skip version (optional), signature, issuer, thisUpdate and nextUpdate (optional).
  if (fields[0]?.tag === Tag.INTEGER) fields.shift();
  const [algorithm, issuer, updated] = fields.splice(0, 3);
  sequenceOf(algorithm);
  sequenceOf(issuer);
  if (!isTime(updated)) throw new DerError('missing thisUpdate field');
  if (isTime(fields[0])) fields.shift();
  const [revoked] = fields;
  // revokedCertificates is optional, and the extensions after it have a different tag.
  if (revoked?.tag !== Tag.SEQUENCE) return [];
  return readDer(revoked.content).map((entry) => {
    const [serial] = sequenceOf(entry);
    if (serial?.tag !== Tag.INTEGER) throw new DerError('no serial number');
    return serialKey(serial.content.toString('hex'));
  });
}

function isTime(item: DerItem | undefined): boolean {
  return item?.tag === Tag.UTC_TIME || item?.tag === Tag.GENERALIZED_TIME;
}

export function sequenceOf(item: DerItem | undefined): readonly DerItem[] {
  if (item?.tag !== Tag.SEQUENCE) throw new DerError('not a sequence');
  return readDer(item.content);
}

// Certificate generation. Keys are on P-256; etcd's auto TLS uses P-521, which browsers reject.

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

/** Safety: converts DER to PEM first, or Node could load a PEM block embedded in an extension. */
export function loadCertificate(raw: Buffer): X509Certificate {
  return new X509Certificate(writePem({ label: 'CERTIFICATE', bytes: raw }));
}
