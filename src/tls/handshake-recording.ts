/**
 * Finds the Certificate message among the bytes that a peer sent during a handshake (RFC 5246 and
 * RFC 8446). The recording is parsed only after OpenSSL has accepted the same bytes.
 */

import { type CipherGCMTypes, createDecipheriv, createHmac } from 'node:crypto';
import { brotliDecompressSync, inflateSync } from 'node:zlib';

/**
 * Limit: the most bytes recorded. It allows for a 64 KiB hello, OpenSSL's maximum of 100 KiB of
 * certificates, and the record headers.
 */
const BYTES_MAX = 192 * 1024;
/**
 * Limit: the most TLS records read, since each costs a decryption. It suffices even for the
 * smallest record size that can be negotiated.
 */
const RECORDS_MAX = 512;

const RecordType = { HANDSHAKE: 22, ENCRYPTED: 23 } as const;
const MessageType = { CERTIFICATE: 11, COMPRESSED_CERTIFICATE: 25 } as const;
const HEADER_BYTES = 5;
const TAG_BYTES = 16;
const NOTHING: Buffer = Buffer.alloc(0);

type Suite = readonly [cipher: string, keyBytes: number, hash: string];

const SUITES: Readonly<Record<string, Suite>> = {
  TLS_AES_128_GCM_SHA256: ['aes-128-gcm', 16, 'sha256'],
  TLS_AES_256_GCM_SHA384: ['aes-256-gcm', 32, 'sha384'],
  TLS_CHACHA20_POLY1305_SHA256: ['chacha20-poly1305', 32, 'sha256'],
};
/** Certificate decompressors by RFC 8879 ID. Node may negotiate them with the system's OpenSSL. */
const DECOMPRESSORS = [undefined, inflateSync, brotliDecompressSync];

export class HandshakeRecording {
  /** The peer's handshake traffic secret. TLS 1.2 has none: it sends certificates in the clear. */
  secret: Buffer | null = null;
  #bytes = NOTHING;
  #length = 0;

  add(chunk: Buffer): void {
    const needed = Math.min(this.#length + chunk.length, BYTES_MAX);
    if (needed > this.#bytes.length) {
      this.#bytes = Buffer.concat([this.#bytes], Math.min(2 * needed, BYTES_MAX));
    }
    this.#length += chunk.copy(this.#bytes, this.#length);
  }

  /**
   * Returns the peer's DER certificates as sent, or an empty list if the recording's limits were
   * exceeded first. Returns null if the cipher suite or the compression is not implemented here.
   */
  certificates(suiteName: string): readonly Buffer[] | null {
    const secret = this.secret;
    const suite = SUITES[suiteName];
    const open = secret === null ? plaintextOf : suite && decrypter(suite, secret);
    if (open === undefined) return null;
    let received = this.#bytes.subarray(0, this.#length);
    let messages = NOTHING;
    for (let records = 0; records < RECORDS_MAX; records++) {
      const record = vectorAt(received, 3, 2);
      if (record === null) break;
      messages = Buffer.concat([messages, open(received.subarray(0, HEADER_BYTES), record.body)]);
      received = record.rest;
      for (let next = vectorAt(messages, 1, 3); next !== null; next = vectorAt(messages, 1, 3)) {
        if (messages[0] === MessageType.CERTIFICATE) return entriesOf(next.body, secret !== null);
        if (messages[0] === MessageType.COMPRESSED_CERTIFICATE) return decompressed(next.body);
        messages = next.rest;
      }
    }
    return [];
  }
}

/** Reads a length-prefixed vector at `at`, and the bytes after it. Null if it is incomplete. */
function vectorAt(bytes: Buffer, at: number, lengthBytes: number) {
  const start = at + lengthBytes;
  if (start > bytes.length) return null;
  const end = start + bytes.readUIntBE(at, lengthBytes);
  return end > bytes.length
    ? null
    : { body: bytes.subarray(start, end), rest: bytes.subarray(end) };
}

/**
 * Returns the certificates in a Certificate message. TLS 1.3 adds a context before the list, and
 * extensions after each certificate.
 */
function entriesOf(message: Buffer, isTls13: boolean): readonly Buffer[] {
  const certificates: Buffer[] = [];
  let list = vectorAt(message, isTls13 ? 1 + (message[0] ?? 0) : 0, 3)?.body ?? NOTHING;
  while (list.length > 0) {
    const entry = vectorAt(list, 0, 3);
    const last = entry && isTls13 ? vectorAt(entry.rest, 0, 2) : entry;
    if (entry === null || last === null) return [];
    certificates.push(entry.body);
    list = last.rest;
  }
  return certificates;
}

function decompressed(message: Buffer): readonly Buffer[] | null {
  const decompress = DECOMPRESSORS[message.readUInt16BE(0)];
  if (decompress === undefined) return null;
  try {
    return entriesOf(decompress(message.subarray(8), { maxOutputLength: BYTES_MAX }), true);
  } catch {
    return [];
  }
}

/** Returns the body of a plaintext handshake record, and nothing for other record types. */
function plaintextOf(header: Buffer, body: Buffer): Buffer {
  return header[0] === RecordType.HANDSHAKE ? body : NOTHING;
}

function decrypter([cipher, keyBytes, hash]: Suite, secret: Buffer): typeof plaintextOf {
  // HKDF-Expand-Label, for at most one block and without a context.
  const expand = (label: string, length: number): Buffer =>
    createHmac(hash, secret)
      .update(Buffer.from([0, length, label.length, ...Buffer.from(label), 0, 1]))
      .digest()
      .subarray(0, length);
  const key = expand('tls13 key', keyBytes);
  const iv = expand('tls13 iv', 12);
  let sequence = 0;
  return (header, body) => {
    if (header[0] !== RecordType.ENCRYPTED || body.length <= TAG_BYTES) return NOTHING;
    const nonce = Buffer.from(iv);
    nonce.writeUInt16BE(iv.readUInt16BE(10) ^ sequence, 10);
    const options = { authTagLength: TAG_BYTES };
    const decipher = createDecipheriv(cipher as CipherGCMTypes, key, nonce, options);
    decipher.setAAD(header).setAuthTag(body.subarray(-TAG_BYTES));
    const padded = decipher.update(body.subarray(0, -TAG_BYTES));
    try {
      decipher.final();
    } catch {
      // A record that fails to decrypt is 0-RTT early data, which OpenSSL has skipped too.
      return NOTHING;
    }
    sequence++;
    const typeAt = padded.findLastIndex((byte) => byte !== 0);
    return padded[typeAt] === RecordType.HANDSHAKE ? padded.subarray(0, typeAt) : NOTHING;
  };
}
