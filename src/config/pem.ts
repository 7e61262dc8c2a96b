/**
 * Rewrites PEM files into the strict layout that OpenSSL reads. Go ignores blank lines and spaces
 * inside a block, so files that work with etcd may have them.
 */

import { encodingOf } from './text-file.ts';

/** Blocks with headers, such as legacy encrypted keys, do not match and stay as they are. */
const BLOCK = /-----BEGIN\s([A-Z0-9\s]+)-----([\sA-Za-z0-9+/=]*)-----END\s\1-----/g;

/** Input without a PEM block, such as DER or an HMAC secret, is returned unchanged. */
export function normalizePem(bytes: Buffer): Buffer {
  const encoding = encodingOf(bytes);
  if (encoding === 'utf-32') return bytes;
  // Comments between blocks may be in any encoding, so invalid bytes are not an error.
  const text = new TextDecoder(encoding).decode(bytes);
  if (text.search(BLOCK) < 0) return bytes;
  const strict = text.replace(BLOCK, (_, name: string, body: string) => {
    const label = name.replace(/\s/g, ' ');
    const lines = body.replace(/\s/g, '').replace(/.{1,64}/g, '$&\n');
    return `\n-----BEGIN ${label}-----\n${lines}-----END ${label}-----\n`;
  });
  return Buffer.from(strict);
}
