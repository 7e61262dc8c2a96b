import { X509Certificate } from 'node:crypto';
import { expect, it } from 'vitest';
import { Authority, rsaKeys, Usage } from '../../test/support/certificates.ts';
import { DerError } from './der.ts';
import { parseCertificate } from './parsed-certificate.ts';

it('parsing a certificate throws nothing but DerError, whichever byte is corrupted', () => {
  const keys = rsaKeys(1024);
  const options = { keys, pssSaltBytes: 32, hasKeyIds: true, usages: [Usage.client] };
  const { raw } = new X509Certificate(new Authority('ca', { keys }).issue(options).cert);
  expect(parseCertificate(raw)).toMatchObject({
    signatureProblem: null,
    rsaBits: 1024,
  });
  const errors = new Set<unknown>();
  for (let at = 0; at < raw.length; at++) {
    for (const byte of [0x00, 0x01, 0x30, 0x84, 0xff]) {
      try {
        parseCertificate(Buffer.from(raw).fill(byte, at, at + 1));
      } catch (error) {
        errors.add((error as Error).constructor);
      }
    }
  }
  expect([...errors]).toEqual([DerError]);
});
