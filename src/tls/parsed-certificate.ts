/** The fields of a certificate that decide whether a chain is valid, read as Go reads them. */

import { isAscii, isUtf8 } from 'node:buffer';
import { DerError, type DerItem, derOid, readDer, sequenceOf, Tag } from './x509.ts';

export interface ParsedCertificate {
  readonly raw: Buffer;
  /** Encoded, in hex: Go compares names and keys byte by byte. */
  readonly subject: string;
  readonly issuer: string;
  readonly publicKey: string;
  /** Why Go verifies no signature with this key, or null. */
  readonly keyProblem: string | null;
  readonly rsaBits: number | null;
  /** Why Go does not verify the issuer's signature, or null. */
  readonly signatureProblem: string | null;
  /** Milliseconds since the epoch. */
  readonly notBefore: number;
  readonly notAfter: number;
  readonly isVersion1: boolean;
  readonly isCa: boolean;
  /** False if there is a key usage, and it lacks certificate signing. */
  readonly maySign: boolean;
  readonly pathLengthMax: number;
  /** Extended key usages as `oid` writes them. None means any. */
  readonly usages: readonly string[];
  readonly altNames: readonly DerItem[];
  readonly permitted: readonly DerItem[];
  readonly excluded: readonly DerItem[];
  readonly policies: readonly string[];
  readonly requiresPolicy: boolean;
  readonly mapsPolicies: boolean;
  readonly hasUnhandledCritical: boolean;
  /** Why Go cannot parse it, or null. */
  readonly flaw: string | null;
}

/** An object identifier, encoded, in hex. */
export const oid = (dotted: string): string => derOid(dotted).toString('hex');

/** Tags of the kinds of alternative names that Go knows. */
export const NameTag = { EMAIL: 0x81, DNS: 0x82, URI: 0x86, IP: 0x87 } as const;

const Extension = {
  KEY_USAGE: oid('2.5.29.15'),
  ALT_NAMES: oid('2.5.29.17'),
  BASIC_CONSTRAINTS: oid('2.5.29.19'),
  NAME_CONSTRAINTS: oid('2.5.29.30'),
  CRL_POINTS: oid('2.5.29.31'),
  POLICIES: oid('2.5.29.32'),
  POLICY_MAPPINGS: oid('2.5.29.33'),
  POLICY_CONSTRAINTS: oid('2.5.29.36'),
  USAGES: oid('2.5.29.37'),
  INHIBIT_ANY_POLICY: oid('2.5.29.54'),
};
/** The key identifiers and the authority information access. */
const NEVER_CRITICAL = ['2.5.29.14', '2.5.29.35', '1.3.6.1.5.5.7.1.1'].map(oid);
const CERT_SIGN = 0x04;

/** Throws `DerError`. Signatures are left to OpenSSL. */
export function parseCertificate(raw: Buffer): ParsedCertificate {
  const [body, outerAlgorithm] = sequenceOf(readDer(raw)[0]);
  const fields = [...sequenceOf(body)];
  const version = fields[0]?.tag === 0xa0 ? numberOf(inside(fields.shift())[0]) + 1 : 1;
  const [serial, algorithm, issuer, validity, subject, publicKey, ...rest] = fields;
  const [notBefore, notAfter] = sequenceOf(validity);
  const listed = version === 3 ? inside(inside(rest.find(({ tag }) => tag === 0xa3))[0]) : [];
  const { flaw: extensionFlaw, ...extensions } = extensionsOf(listed);
  const { flaw: keyFlaw, ...key } = keyOf(publicKey);
  const flaws = [
    version > 3 && 'invalid version',
    (serial?.content[0] ?? 0) >= 0x80 && 'negative serial number',
    hexOf(algorithm) !== hexOf(outerAlgorithm) &&
      "inner and outer signature algorithm identifiers don't match",
    !(isValidName(issuer) && isValidName(subject)) && 'invalid RDNSequence',
    keyFlaw,
    extensionFlaw,
  ];
  return {
    raw,
    subject: hexOf(subject),
    issuer: hexOf(issuer),
    publicKey: hexOf(publicKey),
    signatureProblem: signatureProblem(algorithm),
    notBefore: timeOf(notBefore),
    notAfter: timeOf(notAfter),
    isVersion1: version === 1,
    ...key,
    ...extensions,
    flaw: flaws.find((flaw) => flaw !== false) ?? null,
  };
}

function extensionsOf(listed: readonly DerItem[]) {
  const values = new Map<string, DerItem | undefined>();
  const critical: string[] = [];
  for (const parts of listed.map(sequenceOf)) {
    values.set(hexOf(parts[0]), inside(parts.at(-1))[0]);
    if (isTrue(parts[1])) critical.push(hexOf(parts[0]));
  }
  const items = (id: string) => (values.has(id) ? sequenceOf(values.get(id)) : []);
  const subtrees = (kind: number) =>
    inside(items(Extension.NAME_CONSTRAINTS).find(({ tag }) => tag === kind)).flatMap((subtree) =>
      sequenceOf(subtree).slice(0, 1),
    );
  const [altNames, permitted, excluded] = [
    items(Extension.ALT_NAMES),
    subtrees(0xa0),
    subtrees(0xa1),
  ];
  const isHandled = (id: string): boolean => {
    if (id === Extension.ALT_NAMES) return altNames.some(isKnownName);
    if (id === Extension.NAME_CONSTRAINTS) return [...permitted, ...excluded].every(isKnownName);
    return Object.values(Extension).includes(id);
  };
  const basic = items(Extension.BASIC_CONSTRAINTS);
  const pathLength = basic.find(({ tag }) => tag === Tag.INTEGER);
  const keyUsage = values.get(Extension.KEY_USAGE)?.content[1] ?? 0;
  const flaws = [
    values.size < listed.length && 'certificate contains duplicate extension',
    critical.some((id) => NEVER_CRITICAL.includes(id)) && 'extension incorrectly marked critical',
    !altNames.every(isValidAltName) && 'invalid subject alternative name',
  ];
  return {
    isCa: isTrue(basic[0]),
    maySign: !values.has(Extension.KEY_USAGE) || (keyUsage & CERT_SIGN) !== 0,
    pathLengthMax: pathLength === undefined ? Number.POSITIVE_INFINITY : numberOf(pathLength),
    usages: items(Extension.USAGES).map(hexOf),
    altNames,
    permitted,
    excluded,
    policies: items(Extension.POLICIES).map((policy) => hexOf(sequenceOf(policy)[0])),
    requiresPolicy: items(Extension.POLICY_CONSTRAINTS)[0]?.tag === 0x80,
    mapsPolicies: values.has(Extension.POLICY_MAPPINGS),
    hasUnhandledCritical: !critical.every(isHandled),
    flaw: flaws.find((flaw) => flaw !== false) ?? false,
  } as const;
}

const RSA = oid('1.2.840.113549.1.1.1');
const ECDSA = oid('1.2.840.10045.2.1');
const ED25519 = oid('1.3.101.112');
/** P-224, P-256, P-384 and P-521. */
const CURVES = ['1.3.132.0.33', '1.2.840.10045.3.1.7', '1.3.132.0.34', '1.3.132.0.35'].map(oid);

function keyOf(info: DerItem | undefined) {
  const [algorithm, bits] = sequenceOf(info);
  const [id, curve = ''] = sequenceOf(algorithm).map(hexOf);
  if (id !== RSA) {
    return {
      keyProblem: id === ECDSA || id === ED25519 ? null : 'unsupported public key algorithm',
      rsaBits: null,
      flaw: id === ECDSA && !CURVES.includes(curve) && 'unsupported elliptic curve',
    } as const;
  }
  const [modulus, exponent] = sequenceOf(readDer(bits?.content.subarray(1) ?? Buffer.alloc(0))[0]);
  const rsaBits = BigInt(`0x0${modulus?.content.toString('hex') ?? ''}`).toString(2).length;
  const isUsable = rsaBits >= 1024 && numberOf(exponent) < 2 ** 31;
  return {
    keyProblem: isUsable ? null : 'RSA key shorter than 1024 bits, or its exponent is too large',
    rsaBits,
    flaw: rsaBits > 8192 && 'RSA key larger than 8192 bits',
  } as const;
}

/** RSA and ECDSA with SHA-256, SHA-384 and SHA-512. */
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
    // Go: one hash for the message and the mask, and a salt of its length.
    const [hash, mask, salt] = sequenceOf(parameters).map((field) => inside(field)[0]);
    if (salt?.tag === Tag.INTEGER) {
      const [message, masking] = [hash, inside(mask)[1]].map((each) => hexOf(inside(each)[0]));
      if (message === masking && HASH_BYTES.get(message ?? '') === numberOf(salt)) return null;
    }
  }
  return 'algorithm unimplemented';
}

/** By the tag of the string type: UTF-8, numeric, printable, T.61, IA5 and BMP. */
const STRINGS: Readonly<Record<number, (bytes: Buffer) => boolean>> = {
  12: isUtf8,
  18: (bytes) => /^[\d ]*$/.test(bytes.toString('latin1')),
  19: (bytes) => /^[a-zA-Z\d '()+,\-./:=?*&]*$/.test(bytes.toString('latin1')),
  20: () => true,
  22: isAscii,
  30: (bytes) => bytes.length % 2 === 0,
};

function isValidName(name: DerItem | undefined): boolean {
  return sequenceOf(name)
    .flatMap(inside)
    .map((attribute) => sequenceOf(attribute)[1])
    .every((value) => value !== undefined && STRINGS[value.tag]?.(value.content) === true);
}

function isKnownName({ tag }: DerItem): boolean {
  return Object.values<number>(NameTag).includes(tag);
}

function isValidAltName(name: DerItem): boolean {
  if (name.tag === NameTag.IP) return name.content.length === 4 || name.content.length === 16;
  return !isKnownName(name) || isAscii(name.content);
}

function timeOf(item: DerItem | undefined): number {
  const text = item?.content.toString('latin1') ?? '';
  const century = item?.tag === Tag.UTC_TIME ? (text < '50' ? '20' : '19') : '';
  const parts = /^(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)Z$/.exec(century + text);
  const ms = Date.parse(`${parts?.slice(1, 4).join('-')}T${parts?.slice(4).join(':')}Z`);
  if (parts === null || Number.isNaN(ms)) throw new DerError('malformed time');
  return ms;
}

function numberOf(item: DerItem | undefined): number {
  if (item?.tag !== Tag.INTEGER || (item.content[0] ?? 0x80) >= 0x80) {
    throw new DerError('not a natural number');
  }
  return Number.parseInt(item.content.toString('hex'), 16);
}

function isTrue(item: DerItem | undefined): boolean {
  if (item?.tag !== Tag.BOOLEAN) return false;
  if (!['010100', '0101ff'].includes(hexOf(item))) throw new DerError('malformed boolean');
  return item.content[0] === 0xff;
}

function inside(item: DerItem | undefined): readonly DerItem[] {
  return item === undefined ? [] : readDer(item.content);
}

function hexOf(item: DerItem | undefined): string {
  return item?.encoded.toString('hex') ?? '';
}
