/** Parses the certificate fields that chain verification needs, by Go's rules. */

import { isAscii, isUtf8 } from 'node:buffer';
import { DerError, type DerItem, readDer, sequenceOf, Tag } from './der.ts';
import { DerCursor, oid } from './der-cursor.ts';
import { type Extensions, NO_EXTENSIONS, readExtensions } from './extensions.ts';

export interface ParsedCertificate extends Extensions {
  readonly raw: Buffer;
  /** Subject, issuer and key are hex-encoded DER, because Go compares them byte by byte. */
  readonly subject: string;
  readonly issuer: string;
  readonly publicKey: string;
  /** Why Go would reject signatures made with this key, or null if the key is acceptable. */
  readonly keyProblem: string | null;
  readonly rsaBits: number | null;
  /** Why Go would reject this certificate's signature algorithm, or null if it is acceptable. */
  readonly signatureProblem: string | null;
  /** The start of the validity period, in milliseconds since the epoch. */
  readonly notBefore: number;
  readonly notAfter: number;
  /** Whether this is an X.509 v3 certificate. Earlier versions have no extensions. */
  readonly isVersion3: boolean;
  /** The subject's common name, or ''. As in Go, the last one is used if there are several. */
  readonly commonName: string;
}

const COMMON_NAME = oid('2.5.4.3');

/** Parses a DER certificate, or throws `DerError` if Go could not. OpenSSL checks signatures. */
export function parseCertificate(raw: Buffer): ParsedCertificate {
  const [certificate, trailing] = readDer(raw);
  if (trailing !== undefined) throw new DerError('trailing data');
  const [body, outerAlgorithm] = sequenceOf(certificate);
  const fields = [...sequenceOf(body)];
  const version = fields[0]?.tag === 0xa0 ? numberOf(inside(fields.shift())[0]) + 1 : 1;
  const [serial, algorithm, issuer, validity, subject, publicKey, ...rest] = fields;
  const [notBefore, notAfter] = sequenceOf(validity);
  const extensions = version === 3 && rest.find(({ tag }) => tag === 0xa3);
  if (version > 3) throw new DerError('invalid version');
  if ((serial?.content[0] ?? 0) >= 0x80) throw new DerError('negative serial number');
  if (hexOf(algorithm) !== hexOf(outerAlgorithm)) {
    throw new DerError("inner and outer signature algorithm identifiers don't match");
  }
  // Parsing the issuer checks its encoding.
  attributesOf(issuer);
  const attributes = attributesOf(subject);
  return {
    raw,
    subject: hexOf(subject),
    issuer: hexOf(issuer),
    publicKey: hexOf(publicKey),
    signatureProblem: signatureProblem(algorithm),
    notBefore: timeOf(notBefore),
    notAfter: timeOf(notAfter),
    isVersion3: version === 3,
    commonName: attributes.get(COMMON_NAME) ?? '',
    ...keyOf(publicKey),
    ...(extensions ? readExtensions(extensions.content) : NO_EXTENSIONS),
  };
}

const RSA = oid('1.2.840.113549.1.1.1');
const ECDSA = oid('1.2.840.10045.2.1');
const ED25519 = oid('1.3.101.112');
/** The supported elliptic curves: P-224, P-256, P-384 and P-521. */
const CURVES = ['1.3.132.0.33', '1.2.840.10045.3.1.7', '1.3.132.0.34', '1.3.132.0.35'].map(oid);

function keyOf(info: DerItem | undefined) {
  const [algorithm, bits] = sequenceOf(info);
  const [id, parameters = ''] = sequenceOf(algorithm).map(hexOf);
  if (id === ECDSA && !CURVES.includes(parameters))
    throw new DerError('unsupported elliptic curve');
  if (id === ECDSA && bits?.content[1] !== 4) throw new DerError('compressed elliptic curve point');
  if (id === RSA && parameters !== '0500') throw new DerError('RSA key missing NULL parameters');
  if (id !== RSA) {
    return {
      keyProblem: id === ECDSA || id === ED25519 ? null : 'unsupported public key algorithm',
      rsaBits: null,
    } as const;
  }
  const [modulus, exponent] = sequenceOf(readDer(bits?.content.subarray(1) ?? Buffer.alloc(0))[0]);
  const rsaBits = BigInt(`0x0${modulus?.content.toString('hex') ?? ''}`).toString(2).length;
  const power = numberOf(exponent);
  const isUsable = rsaBits >= 1024 && power > 1 && power < 2 ** 31 && power % 2 === 1;
  return {
    keyProblem: isUsable ? null : 'RSA key shorter than 1024 bits, or its exponent is invalid',
    rsaBits,
  } as const;
}

/** Accepted signature algorithms: RSA and ECDSA with SHA-256, SHA-384 or SHA-512, and Ed25519. */
const SIGNATURES = [
  ...[11, 12, 13].map((hash) => oid(`1.2.840.113549.1.1.${hash}`)),
  ...[2, 3, 4].map((hash) => oid(`1.2.840.10045.4.3.${hash}`)),
  ED25519,
];
const SHA1_SIGNATURES = ['1.2.840.113549.1.1.5', '1.2.840.10045.4.1'].map(oid);
const RSA_PSS = oid('1.2.840.113549.1.1.10');
const HASH_BYTES = new Map([32, 48, 64].map((n, i) => [oid(`2.16.840.1.101.3.4.2.${i + 1}`), n]));

function signatureProblem(algorithm: DerItem | undefined): string | null {
  const [id, parameters] = sequenceOf(algorithm);
  if (SIGNATURES.includes(hexOf(id))) return null;
  if (SHA1_SIGNATURES.includes(hexOf(id))) return 'insecure algorithm SHA-1; reissue with SHA-256';
  if (hexOf(id) === RSA_PSS) {
    // Go requires the same hash for the message and the mask, and a salt as long as that hash.
    const [hash, mask, salt] = sequenceOf(parameters).map((field) => inside(field)[0]);
    if (salt?.tag === Tag.INTEGER) {
      const [message, masking] = [hash, inside(mask)[1]].map((each) => hexOf(inside(each)[0]));
      if (message === masking && HASH_BYTES.get(message ?? '') === numberOf(salt)) return null;
    }
  }
  return 'algorithm unimplemented';
}

/** Validators by ASN.1 string tag: UTF-8, numeric, printable, T.61, IA5 and BMP. */
const STRINGS: Readonly<Record<number, (bytes: Buffer) => boolean>> = {
  12: isUtf8,
  18: (bytes) => /^[\d ]*$/.test(bytes.toString('latin1')),
  19: (bytes) => /^[a-zA-Z\d '()+,\-./:=?*&]*$/.test(bytes.toString('latin1')),
  20: () => true,
  22: isAscii,
  30: (bytes) =>
    bytes.length % 2 === 0 && !/[\ud800-\udfff\ufdd0-\ufdef\ufffe\uffff]/.test(fromBmp(bytes)),
};

function fromBmp(bytes: Buffer): string {
  return Buffer.from(bytes).swap16().toString('utf16le').replace(/\0$/, '');
}

/** Returns the attributes of a distinguished name. Of repeated attributes, the last one wins. */
function attributesOf(name: DerItem | undefined): ReadonlyMap<string, string> {
  const attributes = new Map<string, string>();
  for (const { encoded } of sequenceOf(name).flatMap(inside)) {
    const fields = new DerCursor(encoded).enter();
    const id = fields.oid();
    const { tag, content } = fields.item();
    if (!STRINGS[tag]?.(content)) throw new DerError('invalid RDNSequence');
    const encoding = tag === Tag.UTF8 ? 'utf8' : 'latin1';
    attributes.set(id, tag === 30 ? fromBmp(content) : content.toString(encoding));
  }
  return attributes;
}

/**
 * Parses a certificate's time into milliseconds since the epoch. As in Go, the time may have an
 * offset from UTC, and a UTCTime may omit the seconds.
 */
function timeOf(item: DerItem | undefined): number {
  let text = item?.content.toString('latin1') ?? '';
  if (item?.tag === Tag.UTC_TIME) {
    text = (text < '50' ? '20' : '19') + text.replace(/^\d{10}(?!\d)/, '$&00');
  }
  const parts = /^(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)(Z|[+-](?!0000)\d{4})$/.exec(text) ?? [];
  const local = `${parts.slice(1, 4).join('-')}T${parts.slice(4, 7).join(':')}`;
  const ms = Date.parse(local + parts[7]?.replace(/\d\d$/, ':$&'));
  // Check the round trip, because `Date` would roll an invalid date such as 30 February over.
  if (Number.isNaN(ms) || new Date(`${local}Z`).toJSON() !== `${local}.000Z`) {
    throw new DerError('malformed time');
  }
  return ms;
}

function numberOf(item: DerItem | undefined): number {
  if (item?.tag !== Tag.INTEGER || (item.content[0] ?? 0x80) >= 0x80) {
    throw new DerError('not a natural number');
  }
  return Number.parseInt(item.content.toString('hex'), 16);
}

function inside(item: DerItem | undefined): readonly DerItem[] {
  return item === undefined ? [] : readDer(item.content);
}

function hexOf(item: DerItem | undefined): string {
  return item?.encoded.toString('hex') ?? '';
}
