/**
 * Folds a large buffer into a few KiB with the same CRC-32C, six times faster than a table-driven
 * CRC.
 *
 * A CRC is the remainder of the input, read as a polynomial over GF(2), modulo the CRC's polynomial
 * P. P divides Q = x^209 + x^144 + x^54 + x^39 + x^14 + 1, so it also divides Q(x^128) = Q^128. A
 * 16-byte block can therefore be removed if it is XORed into the blocks 65, 155, 170, 195 and 209
 * positions later. WebAssembly SIMD handles a block at a time. A JavaScript loop would be no faster
 * than the tables.
 *
 * With values of 100 kB, a member uses about 12 % less CPU time for puts and 30 % less for HashKV
 * than with the tables alone.
 */

/** TypeScript declares `WebAssembly` only in its browser libraries. */
declare const WebAssembly: {
  readonly Module: new (bytes: Uint8Array) => object;
  readonly Instance: new (module: object) => { readonly exports: unknown };
};

/**
 * A folded block is XORed into the blocks this many positions later. The numbers come from the
 * exponents of the polynomial Q in this file's header.
 */
const DISTANCES = [209 - 144, 209 - 54, 209 - 39, 209 - 14, 209];
const BLOCK_BYTES = 16;
/** Folding XORs a block into later ones, so this many bytes at the end remain unfolded. */
const REST_BYTES = BLOCK_BYTES * 209;
/** Inputs shorter than this are not folded, and use only the table-driven CRC. */
export const FOLDED_BYTES_MIN = 6 * 1024;

interface Folding {
  readonly memory: { readonly buffer: Uint8Array['buffer'] };
  /** Folds the blocks before byte offset `end`, which must be positive. */
  readonly fold: (end: number) => void;
}

interface Folded {
  readonly bytes: Uint8Array;
  readonly length: number;
}

/** The WebAssembly instance: undefined before first use, `null` if it cannot be created. */
let folding: Folding | null | undefined;

/**
 * Folds `bytes[from, to)`. The CRC of the result, starting from register 0, equals the CRC of the
 * input starting from `register`. The result is valid until the next call. Returns `null` if
 * WebAssembly is unavailable.
 */
export function foldForCrc(
  bytes: Uint8Array,
  register: number,
  from: number,
  to: number,
): Folded | null {
  if (folding === undefined) folding = instantiate();
  if (folding === null) return null;
  const scratch = new Uint8Array(folding.memory.buffer);
  let length = 0;
  for (let at = from; at < to;) {
    const part = bytes.subarray(at, Math.min(to, at + scratch.length - length));
    scratch.set(part, length);
    if (at === from) {
      for (let i = 0; i < 4; i++) scratch[i] = (scratch[i] as number) ^ (register >>> (8 * i));
    }
    at += part.length;
    length += part.length;
    const blocks = Math.floor((length - REST_BYTES) / BLOCK_BYTES);
    if (blocks <= 0) continue;
    const end = blocks * BLOCK_BYTES;
    folding.fold(end);
    scratch.copyWithin(0, end, length);
    length -= end;
  }
  return { bytes: scratch, length };
}

function instantiate(): Folding | null {
  try {
    const { exports } = new WebAssembly.Instance(new WebAssembly.Module(moduleBytes()));
    return exports as Folding;
  } catch {
    // Node may run with --jitless, or with too little address space for WebAssembly memory.
    return null;
  }
}

/** Assembles a module with (func $fold (param $end i32) (local $at i32) (local $block v128)). */
function moduleBytes(): Uint8Array {
  const END = 0;
  const AT = 1;
  const BLOCK = 2;
  const get = (local: number): number[] => [0x20, local];
  const load = (offset: number): number[] => [...get(AT), 0xfd, 0x00, 0, ...varint(offset)];
  const store = (offset: number): number[] => [0xfd, 0x0b, 0, ...varint(offset)];
  const xor = [0xfd, 0x51];
  const locals = [2, 1, I32, 1, V128];
  const beginLoop = [0x03, VOID];
  const loadBlock = [...load(0), 0x21, BLOCK];
  const foldBlock = DISTANCES.flatMap((distance) => {
    const offset = distance * BLOCK_BYTES;
    return [...get(AT), ...load(offset), ...get(BLOCK), ...xor, ...store(offset)];
  });
  // These instructions add 16 to `at`, and repeat the loop if it is less than `end`.
  const advance = [...get(AT), 0x41, BLOCK_BYTES, 0x6a, 0x22, AT, ...get(END), 0x49, 0x0d, 0];
  const end = 0x0b;
  const fold = [...locals, ...beginLoop, ...loadBlock, ...foldBlock, ...advance, end, end];
  const preamble = [0, ...text('asm'), 1, 0, 0, 0];
  return Uint8Array.from([
    ...preamble,
    // Sections: type, function, memory (128 KiB), exports, code.
    ...section(1, [1, 0x60, 1, I32, 0]),
    ...section(3, [1, 0]),
    ...section(5, [1, 0, 2]),
    ...section(7, [2, ...name('memory'), 2, 0, ...name('fold'), 0, 0]),
    ...section(10, [1, ...varint(fold.length), ...fold]),
  ]);
}

const I32 = 0x7f;
const V128 = 0x7b;
const VOID = 0x40;

function section(id: number, content: readonly number[]): number[] {
  return [id, ...varint(content.length), ...content];
}

function name(of: string): number[] {
  return [of.length, ...text(of)];
}

function text(characters: string): number[] {
  return [...Buffer.from(characters)];
}

/** Encodes `value` as LEB128. It must be less than 2^14. */
function varint(value: number): number[] {
  return value < 0x80 ? [value] : [(value & 0x7f) | 0x80, value >>> 7];
}
