// Seeded certificate chains, valid and not: what is trusted, presented and revoked.
import { generateKeyPairSync, randomBytes } from 'node:crypto';
import { der, derInteger, derOid, Tag } from '../../src/tls/der.ts';
import { WRONG_ISSUER } from '../../src/tls/go-errors.ts';
import {
  Authority,
  type AuthorityOptions,
  ecKeys,
  extension,
  nameOf,
  rsaKeys,
  Usage,
} from '../support/certificates.ts';
import type { Prng } from './random.ts';

export interface ChainCase {
  /** How it was made, for a failure's message. */
  readonly story: string;
  /** PEM, the leaf first. */
  readonly presented: string;
  readonly key: string;
  readonly trusted: string;
  readonly revoked: readonly Buffer[];
  /** The error with which a member may reject it although etcd accepts it (T7, T9). */
  readonly excuse: string | null;
}

type Trait = (issuerName: string) => AuthorityOptions;

export const sequence = (...items: Buffer[]): Buffer => der(Tag.SEQUENCE, ...items);
export const text = (tag: number, value: string): Buffer => der(tag, Buffer.from(value));
export const number = (n: number): Buffer => derInteger(Buffer.from([n]));
export const bits = (byte: number): Buffer => der(Tag.BIT_STRING, Buffer.from([0, byte]));
const keyUsage = (byte: number): Buffer => extension('2.5.29.15', bits(byte), true);
const [DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, CERT_SIGN] = [0x80, 0x20, 0x04];
const ANY_USAGE = '2.5.29.37.0';
const POLICY = extension('2.5.29.32', sequence(sequence(derOid('1.2.3.5'))));

function adding(...more: Buffer[]): Trait {
  return () => ({ extensions: (usual) => [...usual, ...more] });
}

/** The first of the usual extensions is the basic constraints. */
function constraining(...basic: Buffer[]): Trait {
  return () => ({ extensions: ([, ...rest]) => [...rest, ...basic] });
}

function pathLength(n: number): Trait {
  const isCa = der(Tag.BOOLEAN, Buffer.from([0xff]));
  return constraining(extension('2.5.29.19', sequence(isCa, number(n))));
}

function subtree(kind: 'permits' | 'excludes', name: Buffer): Trait {
  const subtrees = der(kind === 'permits' ? 0xa0 : 0xa1, sequence(name));
  return adding(extension('2.5.29.30', sequence(subtrees), true));
}

function alsoNamed(name: Buffer): Trait {
  const names = extension('2.5.29.17', sequence(der(0x87, Buffer.from([127, 0, 0, 1])), name));
  return () => ({ names: [], extensions: (usual) => [...usual, names] });
}

export const network = (first: number): Buffer =>
  der(0x87, Buffer.from([first, 0, 0, 0, 255, 0, 0, 0]));
/** RSA keys take long to generate. */
const RSA = { 768: rsaKeys(768), 1024: rsaKeys(1024), 2048: rsaKeys(2048) };

/** For any certificate. */
const TRAITS: Readonly<Record<string, Trait>> = {
  expired: () => ({ validDays: [-3, -1] }),
  'not yet valid': () => ({ validDays: [1, 3] }),
  'for clients': () => ({ usages: [Usage.client] }),
  'for servers': () => ({ usages: [Usage.server] }),
  'for both': () => ({ usages: [Usage.server, Usage.client] }),
  'for gated cryptography': () => ({ usages: ['1.3.6.1.4.1.311.10.3.3'] }),
  'for any use': () => ({ usages: [ANY_USAGE] }),
  'signs all': adding(keyUsage(DIGITAL_SIGNATURE | CERT_SIGN)),
  'signs data': adding(keyUsage(DIGITAL_SIGNATURE)),
  enciphers: adding(keyUsage(KEY_ENCIPHERMENT)),
  'unknown critical extension': () => ({ unknownCritical: true }),
  'opaque extension': adding(extension('1.3.6.1.4.1.32473.1', Buffer.from('{"env":"test"}'))),
  'empty extension': adding(extension('1.3.6.1.4.1.32473.2', Buffer.alloc(0))),
  'Netscape type for mail': adding(extension('2.16.840.1.113730.1.1', bits(0x20))),
  'critical Netscape type': adding(extension('2.16.840.1.113730.1.1', bits(0xc4), true)),
  'extension twice': adding(extension('1.2.3.6', sequence()), extension('1.2.3.6', sequence())),
  'negative serial': () => ({ isSerialNegative: true }),
  'version 1': () => ({ extensions: () => [] }),
  'SHA-1': () => ({ hash: 'sha1' }),
  'SHA-224': () => ({ hash: 'sha224' }),
  'SHA-384': () => ({ hash: 'sha384' }),
  'RSA 768': () => ({ keys: RSA[768] }),
  'RSA 1024': () => ({ keys: RSA[1024] }),
  'RSA 2048': () => ({ keys: RSA[2048] }),
  Ed25519: () => ({ keys: generateKeyPairSync('ed25519') }),
  'P-384': () => ({ keys: ecKeys('P-384') }),
  secp256k1: () => ({ keys: ecKeys('secp256k1') }),
  'issuer in capitals': (name) => ({ issuerName: nameOf(name.toUpperCase()) }),
  'issuer as PrintableString': (name) => ({ issuerName: nameOf(name, Tag.PRINTABLE) }),
};

const CA_TRAITS: Readonly<Record<string, Trait>> = {
  'no CA': () => ({ isAuthority: false }),
  'no basic constraints': constraining(keyUsage(CERT_SIGN)),
  'path length 0': pathLength(0),
  'path length 1': pathLength(1),
  'permits 127/8': subtree('permits', network(127)),
  'permits 10/8': subtree('permits', network(10)),
  'excludes 127/8': subtree('excludes', network(127)),
  'permits localhost': subtree('permits', text(0x82, 'localhost')),
  'permits .test': subtree('permits', text(0x82, '.test')),
  'excludes a.b.test': subtree('excludes', text(0x82, 'a.b.test')),
  'excludes mail in b.test': subtree('excludes', text(0x81, 'b.test')),
  'excludes URIs in b.test': subtree('excludes', text(0x86, 'b.test')),
  'excludes a subject': subtree('excludes', der(0xa4, nameOf('nobody'))),
  'requires a policy': adding(POLICY, extension('2.5.29.36', sequence(der(0x80, Buffer.alloc(1))))),
};

const LEAF_TRAITS: Readonly<Record<string, Trait>> = {
  wildcard: alsoNamed(text(0x82, '*.b.test')),
  mailbox: alsoNamed(text(0x81, 'me@a.b.test')),
  URI: alsoNamed(text(0x86, 'spiffe://a.b.test/me')),
  'malformed URI': alsoNamed(text(0x86, 'spiffe://a..test/me')),
  URN: alsoNamed(text(0x86, 'urn:me')),
  policy: adding(POLICY),
  'a CA': () => ({ isAuthority: true }),
};

/** Go's etcd does not start if one of these is in its CA file. */
const UNPARSABLE = ['extension twice', 'negative serial', 'secp256k1', 'malformed URI'];

/** Subjects begin with `prefix`, so that one CA file can serve many cases. */
export function chainCase(random: Prng, prefix: string, folder: string): ChainCase {
  const story: string[] = [];
  const revoked: Buffer[] = [];
  const trusted: string[] = [];
  const above: string[] = [];
  const happens = (percent: number, what: string): boolean =>
    random.chance(percent) && story.push(what) > 0;
  const insert = (list: string[], cert: string): void =>
    void list.splice(random.below(list.length + 1), 0, cert);
  const serial = (whose: string): Buffer => {
    const made = randomBytes(8);
    if (happens(4, `${whose} revoked`)) revoked.push(made);
    return made;
  };

  const depth = 1 + random.below(3);
  const anchor = random.chance(85) ? 0 : random.below(depth + 2);
  const hasKeyIds = happens(50, 'key identifiers');
  story.push(`leaf is ${depth}, trusted is ${anchor}${anchor === depth ? ' itself' : ''}`);
  // Without key identifiers, OpenSSL may take a namesake for the issuer.
  const unless = (isSafe: boolean): string => (hasKeyIds || isSafe ? '' : '~');
  const namesSerials = hasKeyIds && happens(50, "with the issuer's serial");
  let issuerSerial: Buffer | undefined;
  let issuer: Authority | undefined;
  let issuerName = `${prefix} 0`;
  for (let level = 0; ; level++) {
    const isLeaf = level === depth;
    const name =
      level > 0 && happens(12, `${level} ${unless(isLeaf)}named as issuer`)
        ? issuerName
        : `${prefix} ${level}`;
    const traits = Object.entries({ ...TRAITS, ...(isLeaf ? LEAF_TRAITS : CA_TRAITS) }).filter(
      ([what]) =>
        !(level === anchor && UNPARSABLE.includes(what)) &&
        // Node would not present these.
        !(isLeaf && level === anchor && what.includes('SHA-')) &&
        !(isLeaf && ['RSA 768', 'secp256k1'].includes(what)),
    );
    const [what, trait] = random.pick(traits);
    const isByRsa = issuer?.keys === RSA[2048] && level !== anchor && !what.includes('SHA-');
    const salt = isByRsa && random.chance(70) && random.pick([32, 48]);
    if (salt) story.push(`${level} PSS with salt ${salt}`);
    const usual = {
      ...(namesSerials && issuerSerial && { issuerSerial }),
      ...(salt && { pssSaltBytes: salt }),
      ...{ folder, hasKeyIds, serial: serial(String(level)), ...(issuer && { issuer }) },
      ...(isLeaf && { isAuthority: false, names: ['127.0.0.1', 'localhost'] }),
    };
    const made = new Authority(name, {
      ...usual,
      ...(happens(35, `${level} ${what}`) && trait(issuerName)),
    });
    const twin = (options: AuthorityOptions): string =>
      new Authority(name, { ...usual, serial: randomBytes(8), ...options }).cert;
    const isShared = made.keys.publicKey.asymmetricKeyDetails?.namedCurve !== 'secp256k1';
    const renewed = (where: string): string => {
      if (isLeaf || !isShared || !happens(25, `${level} renewed where ${where}`)) return made.cert;
      const hasNewId = hasKeyIds && happens(50, 'with a new key identifier');
      return twin({ keys: made.keys, ...(hasNewId && { keyId: randomBytes(20) }) });
    };
    if (level === anchor) insert(trusted, renewed('trusted'));
    if (isLeaf) {
      if (happens(15, 'stranger presented')) {
        insert(above, new Authority(`${prefix} x`, { folder, serial: serial('stranger') }).cert);
      }
      if (happens(10, 'duplicate presented')) insert(above, random.pick([made.cert, ...above]));
      const presented = made.cert + above.join('');
      const told = story.join('; ');
      // Version 1 has no key identifiers, whatever the others have.
      const isAmbiguous =
        told.includes('~') || (told.includes('version 1') && /twin|named as/.test(told));
      return {
        story: told,
        presented,
        key: made.key,
        trusted: trusted.join(''),
        revoked,
        excuse: isAmbiguous ? WRONG_ISSUER : null,
      };
    }
    if (level === 0 ? happens(40, '0 presented') : !happens(5, `${level} not presented`)) {
      insert(above, renewed('presented'));
    }
    if (isShared && happens(20, `${level} cross-signed`)) {
      const otherName = `${prefix} other ${level}`;
      const other = new Authority(otherName, { folder, hasKeyIds });
      const [limit, limited] = random.pick(Object.entries(CA_TRAITS));
      const options = { folder, hasKeyIds, keys: made.keys, issuer: other };
      const cross = new Authority(name, {
        ...options,
        ...(happens(40, limit) && limited(otherName)),
      });
      insert(above, cross.cert);
      if (happens(60, 'by a trusted CA')) insert(trusted, other.cert);
      if (happens(30, 'mutually')) {
        insert(
          above,
          new Authority(otherName, { ...options, keys: other.keys, issuer: made }).cert,
        );
      }
    }
    if (happens(25, `${level} ${unless(level === anchor)}has a trusted twin`))
      insert(trusted, twin({}));
    if (isShared && happens(8, `${level} has an expired trusted copy`)) {
      insert(trusted, twin({ keys: made.keys, validDays: [-3, -1] }));
    }
    if (happens(6, `${level} ${unless(false)}has a presented twin`)) insert(above, twin({}));
    [issuer, issuerName, issuerSerial] = [made, name, usual.serial];
  }
}
