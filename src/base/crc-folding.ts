/**
 * Makes a few kilobytes of many that have the same CRC-32C, in a sixth of the time that tables take
 * to find it.
 *
 * A checksum is a remainder, of the bits taken as a polynomial over GF(2), by P. P divides
 * Q = x^209 + x^144 + x^54 + x^39 + x^14 + 1, and so it divides Q(x^128), which is the 128th power
 * of Q. Therefore 16 bytes may be taken away where they are if they are added (XOR) to the 16 bytes
 * 65, 155, 170, 195 and 209 blocks behind them. WebAssembly takes 16 bytes at once; a loop over
 * numbers would be no faster than the tables.
 *
 * Gain: with values of 100 kB, a member uses about 12 % less CPU time for puts and 30 % less for
 * HashKV than with the tables alone.
 */

/** TypeScript knows it of browsers only. */
declare const WebAssembly: {
  readonly Module: new (bytes: Uint8Array) => object;
  readonly Instance: new (module: object) => { readonly exports: unknown };
};

/** In blocks: what of Q is left when x^209 is 1. */
const DISTANCES = [209 - 144, 209 - 54, 209 - 39, 209 - 14, 209];
const BLOCK_BYTES = 16;
/** Behind the last block that is folded. */
const REST_BYTES = BLOCK_BYTES * 209;
/** Fewer are left to the tables. */
export const FOLDED_BYTES_MIN = 6 * 1024;

interface Folding {
  readonly memory: { readonly buffer: Uint8Array['buffer'] };
  /** Folds the blocks below `end`, which is above 0. */
  readonly fold: (end: number) => void;
}

export interface Folded {
  readonly bytes: Uint8Array;
  readonly length: number;
}

/** Undefined before it was wanted; `null` where there is none. */
let folding: Folding | null | undefined;

/**
 * What a checksum that begins with 0 in its register finds the same in as one that begins with
 * `register` in `from <= at < to`. Valid until the next call. `null` where this cannot be done.
 */
export function folded(
  bytes: Uint8Array,
  register: number,
  from: number,
  to: number,
): Folded | null {
  if (folding === undefined) folding = instantiate();
  if (folding === null) return null;
  const room = new Uint8Array(folding.memory.buffer);
  let length = 0;
  for (let at = from; at < to; ) {
    const part = bytes.subarray(at, Math.min(to, at + room.length - length));
    room.set(part, length);
    if (at === from) {
      for (let i = 0; i < 4; i++) room[i] = (room[i] as number) ^ (register >>> (8 * i));
    }
    at += part.length;
    length += part.length;
    const blocks = Math.floor((length - REST_BYTES) / BLOCK_BYTES);
    if (blocks <= 0) continue;
    const end = blocks * BLOCK_BYTES;
    folding.fold(end);
    room.copyWithin(0, end, length);
    length -= end;
  }
  return { bytes: room, length };
}

function instantiate(): Folding | null {
  try {
    const { exports } = new WebAssembly.Instance(new WebAssembly.Module(moduleBytes()));
    return exports as Folding;
  } catch {
    // Node may run without a compiler, or with too few addresses to give away.
    return null;
  }
}

/** In text: (func $fold (param $end i32) (local $at i32) (local $block v128) ...). */
function moduleBytes(): Uint8Array {
  const [END, AT, BLOCK] = [0, 1, 2];
  const get = (local: number): number[] => [0x20, local];
  const load = (offset: number): number[] => [...get(AT), 0xfd, 0x00, 0, ...varint(offset)];
  const store = (offset: number): number[] => [0xfd, 0x0b, 0, ...varint(offset)];
  const xor = [0xfd, 0x51];
  const fold = [
    ...[2, 1, I32, 1, V128],
    ...[0x03, VOID],
    ...[...load(0), 0x21, BLOCK],
    ...DISTANCES.flatMap((distance) => {
      const offset = distance * BLOCK_BYTES;
      return [...get(AT), ...load(offset), ...get(BLOCK), ...xor, ...store(offset)];
    }),
    // Again, if at + 16, which becomes at, is less than end.
    ...[...get(AT), 0x41, BLOCK_BYTES, 0x6a, 0x22, AT, ...get(END), 0x49, 0x0d, 0],
    ...[0x0b, 0x0b],
  ];
  return Uint8Array.from([
    ...[0, ...text('asm'), 1, 0, 0, 0],
    // One type, one function of it, and a memory of 128 KiB.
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

/** Below 2^14. */
function varint(value: number): number[] {
  return value < 0x80 ? [value] : [(value & 0x7f) | 0x80, value >>> 7];
}
