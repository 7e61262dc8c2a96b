/** Decodes Snappy, with which LevelDB compresses the blocks of a table. */

import { damaged } from './encoding.ts';
import { copy, type Memory, WORD_BYTES } from './memory.ts';

/** Decompresses Snappy data, a sequence of literals and back-references. */
export function decompress(
  packed: Memory,
  start: number,
  end: number,
  out: Memory,
  length: number,
): void {
  const source = packed.bytes;
  const target = out.bytes;
  let at = start;
  let filled = 0;
  while (at < end) {
    const tag = source[at++] as number;
    const kind = tag & 3;
    let bytes = (tag >>> 2) + 1;
    if (kind === 0) {
      if (bytes > 60) {
        const more = bytes - 60;
        bytes = source.readUIntLE(at, more) + 1;
        at += more;
      }
      if (at + bytes > end || filled + bytes > length) throw damaged('invalid compressed block');
      copy(packed, at, at + bytes, out, filled);
      filled += bytes;
      at += bytes;
      continue;
    }
    let back: number;
    if (kind === 1) {
      bytes = ((tag >>> 2) & 7) + 4;
      back = ((tag >>> 5) << 8) | (source[at++] as number);
    } else if (kind === 2) {
      back = (source[at] as number) | ((source[at + 1] as number) << 8);
      at += 2;
    } else {
      back = source.readUInt32LE(at);
      at += 4;
    }
    if (!(back > 0 && back <= filled) || filled + bytes > length)
      throw damaged('invalid compressed block');
    const next = filled + bytes;
    if (back >= WORD_BYTES) copyBack(out.view, filled - back, filled, next);
    // Source and target overlap within a word, so copy bytewise.
    else for (; filled < next; filled++) target[filled] = target[filled - back] as number;
    filled = next;
  }
  if (filled !== length) throw damaged('wrong block length');
}

/** Copies a back-reference by words. `from` must be at least a word before `at`. */
function copyBack(memory: DataView, from: number, at: number, end: number): void {
  for (let i = from, j = at; j < end; i += WORD_BYTES, j += WORD_BYTES) {
    memory.setInt32(j, memory.getInt32(i, true), true);
  }
}
