/**
 * Generates test certificates on demand: CAs, servers, clients, and invalid ones. Keys are P-256,
 * which is fast to generate.
 */

import {
  constants,
  createHash,
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  type KeyObject,
  randomBytes,
  sign,
} from 'node:crypto';
import { mkdtempSync, writeFileSync } from 'node:fs';
import { isIPv4 } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { der, derInteger, derOid, Tag } from '../../src/tls/der.ts';

const DAY_MS = 86_400_000;
const SIGNATURES: Readonly<Record<string, string>> = {
  'ec sha1': '1.2.840.10045.4.1',
  'ec sha224': '1.2.840.10045.4.3.1',
  'ec sha256': '1.2.840.10045.4.3.2',
  'ec sha384': '1.2.840.10045.4.3.3',
  'rsa sha1': '1.2.840.113549.1.1.5',
  'rsa sha224': '1.2.840.113549.1.1.14',
  'rsa sha256': '1.2.840.113549.1.1.11',
  'rsa sha384': '1.2.840.113549.1.1.12',
};
const YES = der(Tag.BOOLEAN, Buffer.from([0xff]));

export interface CertificateOptions {
  readonly commonName?: string;
  /** IPv4 addresses and DNS names. */
  readonly names?: readonly string[];
  /** Object ids of extended key usages; none by default, as Pigsty makes them. */
  readonly usages?: readonly string[];
  readonly serial?: Buffer;
  readonly isSerialNegative?: boolean;
  /** Days from now; the default is from yesterday to 100 days ahead. */
  readonly validDays?: readonly [number, number];
  readonly isAuthority?: boolean;
  readonly unknownCritical?: boolean;
  /** A new P-256 pair by default. */
  readonly keys?: KeyPair;
  /** The hash algorithm of the issuer's signature. */
  readonly hash?: 'sha1' | 'sha224' | 'sha256' | 'sha384';
  /** An issuer with an RSA key then signs with PSS and SHA-256. */
  readonly pssSaltBytes?: number;
  /** Adds the subject and authority key identifiers. */
  readonly hasKeyIds?: boolean;
  /** With `hasKeyIds`, the subject key identifier. Defaults to a hash of the key. */
  readonly keyId?: Buffer;
  /** With `hasKeyIds`: also names the serial number of the issuer's certificate. */
  readonly issuerSerial?: Buffer;
  /** Changes the list of encoded extensions. Without any, the certificate is of version 1. */
  readonly extensions?: (usual: readonly Buffer[]) => readonly Buffer[];
  /** The DER-encoded issuer name. Defaults to the issuer's subject. */
  readonly issuerName?: Buffer;
}

export interface KeyPair {
  readonly publicKey: KeyObject;
  readonly privateKey: KeyObject;
}

export const ecKeys = (namedCurve = 'P-256'): KeyPair =>
  copyOf(generateKeyPairSync('ec', { namedCurve }));
export const rsaKeys = (modulusLength: number): KeyPair =>
  copyOf(generateKeyPairSync('rsa', { modulusLength }));

/**
 * A generated key shares a mutex with the job that generated it. Node can deadlock if it garbage
 * collects that job during `asymmetricKeyDetails` or an export as JWK. A copy has its own mutex.
 */
function copyOf(generated: KeyPair): KeyPair {
  const privateKey = createPrivateKey(keyPem(generated.privateKey));
  return { privateKey, publicKey: createPublicKey(privateKey) };
}

export interface AuthorityOptions extends CertificateOptions {
  /** Makes it an intermediate CA. */
  readonly issuer?: Authority;
  readonly folder?: string;
}

/** A certificate and its key, as PEM text and as files. */
export interface Certificate {
  readonly cert: string;
  readonly key: string;
  readonly certFile: string;
  readonly keyFile: string;
}

export const Usage = { server: '1.3.6.1.5.5.7.3.1', client: '1.3.6.1.5.5.7.3.2' } as const;

export class Authority implements Certificate {
  readonly cert: string;
  readonly key: string;
  readonly certFile: string;
  readonly keyFile: string;
  readonly keys: KeyPair;
  readonly #name: Buffer;
  readonly #issuerName: Buffer;
  readonly #folder: string;
  #made = 0;

  constructor(commonName = 'test authority', options: AuthorityOptions = {}) {
    const { issuer = this, keys = ecKeys() } = options;
    this.keys = keys;
    this.#folder = options.folder ?? mkdtempSync(join(tmpdir(), 'etcd-tls-'));
    this.#name = nameOf(commonName);
    this.#issuerName = issuer.#name;
    this.cert = issuer.#sign(keys.publicKey, { commonName, isAuthority: true, ...options });
    this.key = keyPem(keys.privateKey);
    [this.certFile, this.keyFile] = this.#write('ca', this.cert, this.key);
  }

  /** Issues a certificate from this CA, and writes its files. */
  issue(options: CertificateOptions = {}): Certificate {
    const pair = options.keys ?? ecKeys();
    const cert = this.#sign(pair.publicKey, { names: ['127.0.0.1', 'localhost'], ...options });
    const key = keyPem(pair.privateKey);
    const [certFile, keyFile] = this.#write(`cert${this.#made++}`, cert, key);
    return { cert, key, certFile, keyFile };
  }

  /** A revocation list of these serials. */
  revoke(serials: readonly Buffer[]): Buffer {
    const signer = signerOf(this.keys.privateKey, {});
    const entries = serials.map((serial) => der(Tag.SEQUENCE, derInteger(serial), time(0)));
    const list = der(
      Tag.SEQUENCE,
      derInteger(Buffer.from([1])),
      signer.algorithm,
      this.#name,
      time(0),
      time(DAY_MS),
      ...(entries.length === 0 ? [] : [der(Tag.SEQUENCE, ...entries)]),
    );
    return signer.signed(list);
  }

  /** Writes a file in this CA's directory, and returns its path. */
  file(name: string, content: string | Buffer): string {
    const path = join(this.#folder, name);
    writeFileSync(path, content);
    return path;
  }

  #write(name: string, cert: string, key: string): [string, string] {
    return [this.file(`${name}.crt`, cert), this.file(`${name}.key`, key)];
  }

  #sign(publicKey: KeyObject, options: CertificateOptions): string {
    const [from, to] = options.validDays ?? [-1, 100];
    const { extensions: change = (usual) => usual } = options;
    const signer = signerOf(this.keys.privateKey, options);
    const { issuerSerial: serial } = options;
    const issuerId = serial
      ? [der(0xa1, der(0xa4, this.#issuerName)), derInteger(serial).fill(0x82, 0, 1)]
      : [];
    const keyIds = [
      extension('2.5.29.14', der(Tag.OCTET_STRING, options.keyId ?? keyId(publicKey))),
      extension('2.5.29.35', der(Tag.SEQUENCE, der(0x80, keyId(this.keys.publicKey)), ...issuerId)),
    ];
    const extensions = change([...extensionsOf(options), ...(options.hasKeyIds ? keyIds : [])]);
    const isVersion1 = extensions.length === 0;
    const body = der(
      Tag.SEQUENCE,
      ...(isVersion1 ? [] : [der(0xa0, derInteger(Buffer.from([2])))]),
      options.isSerialNegative
        ? der(Tag.INTEGER, Buffer.from([0x80]), randomBytes(7))
        : derInteger(options.serial ?? randomBytes(8)),
      signer.algorithm,
      options.issuerName ?? this.#name,
      der(Tag.SEQUENCE, time(from * DAY_MS), time(to * DAY_MS)),
      nameOf(options.commonName ?? ''),
      publicKey.export({ type: 'spki', format: 'der' }),
      ...(isVersion1 ? [] : [der(0xa3, der(Tag.SEQUENCE, ...extensions))]),
    );
    return pem('CERTIFICATE', signer.signed(body));
  }
}

export function pem(label: string, bytes: Buffer): string {
  const lines = bytes.toString('base64').replace(/.{64}(?=.)/g, '$&\n');
  return `-----BEGIN ${label}-----\n${lines}\n-----END ${label}-----\n`;
}

function extensionsOf(options: CertificateOptions): Buffer[] {
  const { names = [], usages = [], isAuthority, unknownCritical } = options;
  const encoded = names.map((name) =>
    isIPv4(name)
      ? der(0x87, Buffer.from(name.split('.').map(Number)))
      : der(0x82, Buffer.from(name, 'latin1')),
  );
  const found = [extension('2.5.29.19', der(Tag.SEQUENCE, ...(isAuthority === true ? [YES] : [])))];
  if (encoded.length > 0) found.push(extension('2.5.29.17', der(Tag.SEQUENCE, ...encoded)));
  if (usages.length > 0) {
    found.push(extension('2.5.29.37', der(Tag.SEQUENCE, ...usages.map(derOid))));
  }
  if (unknownCritical === true) found.push(extension('1.2.3.4', der(Tag.SEQUENCE), true));
  return found;
}

export function extension(oid: string, value: Buffer, isCritical = false): Buffer {
  return der(Tag.SEQUENCE, derOid(oid), ...(isCritical ? [YES] : []), der(Tag.OCTET_STRING, value));
}

export function nameOf(commonName: string, tag: number = Tag.UTF8): Buffer {
  if (commonName === '') return der(Tag.SEQUENCE);
  const text = der(tag, Buffer.from(commonName));
  return der(Tag.SEQUENCE, der(Tag.SET, der(Tag.SEQUENCE, derOid('2.5.4.3'), text)));
}

function time(fromNowMs: number): Buffer {
  const digits = new Date(Date.now() + fromNowMs).toISOString().replace(/\.\d+|[-:T]/g, '');
  return der(Tag.UTC_TIME, Buffer.from(digits.slice(2), 'latin1'));
}

function signerOf(key: KeyObject, { hash = 'sha256', pssSaltBytes }: CertificateOptions) {
  const type = key.asymmetricKeyType;
  const saltLength = type === 'rsa' ? pssSaltBytes : undefined;
  const id = type === 'ed25519' ? '1.3.101.112' : (SIGNATURES[`${type} ${hash}`] ?? '');
  const algorithm =
    saltLength === undefined
      ? der(Tag.SEQUENCE, derOid(id), ...(type === 'rsa' ? [der(0x05)] : []))
      : pss(saltLength);
  const padding = saltLength ? { padding: constants.RSA_PKCS1_PSS_PADDING, saltLength } : {};
  const signed = (body: Buffer): Buffer => {
    const signature = sign(type === 'ed25519' ? null : hash, body, { key, ...padding });
    return der(Tag.SEQUENCE, body, algorithm, der(Tag.BIT_STRING, Buffer.from([0]), signature));
  };
  return { algorithm, signed };
}

function pss(saltBytes: number): Buffer {
  const sha256 = der(Tag.SEQUENCE, derOid('2.16.840.1.101.3.4.2.1'), der(0x05));
  const mask = der(Tag.SEQUENCE, derOid('1.2.840.113549.1.1.8'), sha256);
  const fields = [sha256, mask, derInteger(Buffer.from([saltBytes]))];
  const parameters = der(Tag.SEQUENCE, ...fields.map((field, i) => der(0xa0 + i, field)));
  return der(Tag.SEQUENCE, derOid('1.2.840.113549.1.1.10'), parameters);
}

function keyId(key: KeyObject): Buffer {
  return createHash('sha1')
    .update(key.export({ type: 'spki', format: 'der' }))
    .digest();
}

function keyPem(key: KeyObject): string {
  const type = key.asymmetricKeyType === 'ec' ? 'sec1' : 'pkcs8';
  return key.export({ type, format: 'pem' }).toString();
}
