/** Parses integers and base64 by protojson's rules, which differ from those of plain JSON. */

/** A JSON number followed by a delimiter or the end of the text. */
const NUMBER = /^(-?)(0|[1-9]\d*)(?:\.(\d+))?(?:[eE]([+-]?\d+))?(?![-+._A-Za-z0-9])/;
const DIGITS_MAX = 20;

type IntegerKind = 'int64' | 'uint64' | 'int32' | 'uint32';

const BOUNDS: Readonly<Record<IntegerKind, readonly [bigint, bigint]>> = {
  int64: [-(2n ** 63n), 2n ** 63n - 1n],
  uint64: [0n, 2n ** 64n - 1n],
  int32: [-(2n ** 31n), 2n ** 31n - 1n],
  uint32: [0n, 2n ** 32n - 1n],
};

/**
 * Parses an integer, or returns `null`. `1e2` and `1.0` count as integers.
 *
 * As in etcd, text after a delimiter in a quoted number is ignored ("1,2" is 1), but trailing white
 * space is rejected.
 */
export function integerFromText(text: string, kind: IntegerKind): bigint | null {
  const parts = /\s$/.test(text) ? null : NUMBER.exec(text);
  if (parts === null) return null;
  const [, sign = '', whole = '', decimals = '', exponent = '0'] = parts;
  // Trim trailing zeros in a loop, because a regular expression could take quadratic time.
  let end = decimals.length;
  while (decimals[end - 1] === '0') end--;
  const digits = shifted(whole === '0' ? '' : whole, decimals.slice(0, end), Number(exponent));
  if (digits === null) return null;
  const value = BigInt(sign + digits);
  const [low, high] = BOUNDS[kind];
  return value < low || value > high ? null : value;
}

/** The digits of `whole.decimals` times ten to the `exponent`; `null` when that is no integer. */
function shifted(whole: string, decimals: string, exponent: number): string | null {
  if (whole === '' && decimals === '') return '0';
  if (exponent >= 0) {
    if (decimals.length > exponent || whole.length + exponent > DIGITS_MAX) return null;
    return whole + decimals.padEnd(exponent, '0');
  }
  const point = whole.length + exponent;
  if (decimals !== '' || point <= 0 || point > DIGITS_MAX) return null;
  if (/[1-9]/.test(whole.slice(point))) return null;
  return whole.slice(0, point);
}

const ALPHABETS = {
  padded: /^[A-Za-z0-9+/]*={0,2}$/,
  paddedUrl: /^[A-Za-z0-9_-]*={0,2}$/,
  bare: /^[A-Za-z0-9+/]*$/,
  bareUrl: /^[A-Za-z0-9_-]*$/,
} as const;

/**
 * Returns `text` without line breaks if it is standard or URL-safe base64, otherwise `null`.
 *
 * As in etcd, the length including line breaks determines whether padding is expected.
 */
export function base64Text(text: string): string | null {
  const padded = text.length % 4 === 0;
  if (padded && ALPHABETS.padded.test(text)) return text;
  const digits = /[\r\n]/.test(text) ? text.replace(/[\r\n]/g, '') : text;
  const isUrl = /[-_]/.test(digits);
  if (padded) {
    const alphabet = isUrl ? ALPHABETS.paddedUrl : ALPHABETS.padded;
    return digits.length % 4 === 0 && alphabet.test(digits) ? digits : null;
  }
  const alphabet = isUrl ? ALPHABETS.bareUrl : ALPHABETS.bare;
  return digits.length % 4 !== 1 && alphabet.test(digits) ? digits : null;
}
