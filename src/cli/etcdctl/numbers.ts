/** Parses numeric arguments like Go's strconv, with the same error messages. */

import { goQuote, saturate } from '../../config/go-text.ts';

const INT64_MAX = (1n << 63n) - 1n;
const UINT64_MAX = (1n << 64n) - 1n;

/** Parses an integer in [min, max]. If it is invalid, returns the error text of Go's strconv. */
function parse(parser: string, text: string, base: 10 | 16, min: bigint, max: bigint) {
  const fault = (reason: string): string =>
    `strconv.${parser}: parsing ${goQuote(text)}: ${reason}`;
  const digits = base === 10 ? '\\d' : '[\\da-f]';
  const sign = min < 0n ? '[+-]?' : '';
  if (!new RegExp(`^${sign}${digits}+$`, 'i').test(text)) return fault('invalid syntax');
  const plain = text.replace(/^[+-]/, '');
  const size = BigInt(base === 10 ? plain : `0x${plain}`);
  const value = text.startsWith('-') ? -size : size;
  return value < min || value > max ? fault('value out of range') : value;
}

export function decimalOf(text: string): bigint | string {
  return parse('ParseInt', text, 10, -INT64_MAX - 1n, INT64_MAX);
}

/** Parses a hexadecimal int64, such as a lease ID. */
export function signedHexOf(text: string): bigint | string {
  return parse('ParseInt', text, 16, -INT64_MAX - 1n, INT64_MAX);
}

/** Parses a hexadecimal uint64, such as a member ID. */
export function hexOf(text: string): bigint | string {
  return parse('ParseUint', text, 16, 0n, UINT64_MAX);
}

/** Converts an already validated integer to a number, saturating if it is out of range. */
export function revisionOf(flag: string): number {
  return saturate(BigInt(flag));
}
