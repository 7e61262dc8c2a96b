/**
 * Reads revocation lists (CRLs). As in etcd, only the serial numbers are used, and a list's
 * signature, issuer and age are not checked.
 */

import { readPem } from '../config/pem.ts';
import { DerError, type DerItem, readDer, sequenceOf, Tag } from './der.ts';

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
