/** The parts of X.509 that Node lacks: CRL parsing and self-signed certificate generation. */

import { createHash, generateKeyPairSync, randomBytes, sign, X509Certificate } from 'node:crypto';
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

/** The serials of all lists in a DER or PEM file, as `serialKey` writes them. Throws `DerError`. */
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

/** Hex without leading zeros, in whole bytes: how Go prints a serial number. */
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

// The self-signed certificate for --auto-tls and --peer-auto-tls. It has the same fields as etcd's,
// but a key on a different curve.

const DAY_MS = 86_400_000;
const ECDSA_WITH_SHA512 = '1.2.840.10045.4.3.4';

interface SelfSigned {
  /** The certificate and key in PEM. */
  readonly cert: string;
  readonly key: string;
  readonly notAfterMs: number;
}

/** `hosts` are names and addresses without ports. */
export function makeSelfSigned(hosts: readonly string[], years: number, nowMs: number): SelfSigned {
  // etcd uses P-521, which browsers reject.
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const notAfterMs = nowMs + years * 365 * DAY_MS;
  const spki = publicKey.export({ type: 'spki', format: 'der' });
  const algorithm = der(Tag.SEQUENCE, derOid(ECDSA_WITH_SHA512));
  const etcd = name('2.5.4.10', 'etcd');
  const signed = der(
    Tag.SEQUENCE,
    der(0xa0, derInteger(Buffer.from([2]))),
    derInteger(randomBytes(16)),
    algorithm,
    etcd,
    der(Tag.SEQUENCE, time(nowMs), time(notAfterMs)),
    etcd,
    spki,
    der(0xa3, der(Tag.SEQUENCE, ...extensions(hosts, spki))),
  );
  const signature = der(Tag.BIT_STRING, Buffer.from([0]), sign('sha512', signed, privateKey));
  return {
    cert: writePem({
      label: 'CERTIFICATE',
      bytes: der(Tag.SEQUENCE, signed, algorithm, signature),
    }),
    key: privateKey.export({ type: 'sec1', format: 'pem' }).toString(),
    notAfterMs,
  };
}

function extensions(hosts: readonly string[], spki: Buffer): readonly Buffer[] {
  const yes = der(Tag.BOOLEAN, Buffer.from([0xff]));
  // digitalSignature, keyEncipherment, cRLSign.
  const keyUsage = der(Tag.BIT_STRING, Buffer.from([1, 0b1010_0010]));
  const serverAuth = der(Tag.SEQUENCE, derOid('1.3.6.1.5.5.7.3.1'));
  const names = hosts.map((host) =>
    isIP(host) === 0 ? der(0x82, Buffer.from(host, 'latin1')) : der(0x87, addressBytes(host)),
  );
  return [
    extension('2.5.29.15', keyUsage, yes),
    extension('2.5.29.37', serverAuth),
    extension('2.5.29.19', der(Tag.SEQUENCE, yes), yes),
    extension('2.5.29.14', der(Tag.OCTET_STRING, keyId(spki))),
    ...(names.length === 0 ? [] : [extension('2.5.29.17', der(Tag.SEQUENCE, ...names))]),
  ];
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
  const [left, right] = [groups(head), groups(tail)];
  const zeros = Array<string>(8 - left.length - right.length).fill('0');
  const all = [...left, ...zeros, ...right].map((group) => group.padStart(4, '0'));
  return Buffer.from(all.join(''), 'hex');
}

/** Safety: given DER, Node looks for PEM first, and would find it inside an extension. */
export function loadCertificate(raw: Buffer): X509Certificate {
  return new X509Certificate(writePem({ label: 'CERTIFICATE', bytes: raw }));
}
