/** The encoding of `grpc-message`: UTF-8, with `%` and all but printable ASCII percent-encoded. */

const PLAIN = /^[ -$&-~]*$/;

export function percentEncode(text: string): string {
  if (PLAIN.test(text)) return text;
  let encoded = '';
  // A lone surrogate becomes the replacement character, as invalid UTF-8 does in grpc-go.
  for (const byte of Buffer.from(text, 'utf8')) {
    const plain = byte >= 0x20 && byte <= 0x7e && byte !== 0x25;
    encoded += plain
      ? String.fromCharCode(byte)
      : `%${byte.toString(16).toUpperCase().padStart(2, '0')}`;
  }
  return encoded;
}

/** Decodes a `grpc-message`. As in grpc-go, an invalid escape is left unchanged. */
export function percentDecode(encoded: string): string {
  const bytes = encoded.replace(/%([0-9a-f]{2})/gi, (_, hex: string) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  );
  return Buffer.from(bytes, 'latin1').toString('utf8');
}
