/** Buffers that are copied by words, for the many short keys and values of a block. */

/** Up to this size, a copy loop is faster than a call into the runtime. */
const LOOP_BYTES_MAX = 256;
export const WORD_BYTES = 4;

export interface Memory {
  readonly bytes: Buffer;
  readonly view: DataView;
}

export function memoryOf(bytes: Buffer): Memory {
  return { bytes, view: new DataView(bytes.buffer, bytes.byteOffset, bytes.length) };
}

/**
 * Copies short ranges four bytes at a time, which is three times faster than bytewise. It may copy
 * up to three extra bytes, so both buffers need that much padding.
 */
export function copy(source: Memory, from: number, to: number, target: Memory, at: number): void {
  if (to - from > LOOP_BYTES_MAX) {
    source.bytes.copy(target.bytes, at, from, to);
    return;
  }
  const read = source.view;
  const write = target.view;
  for (let i = from, j = at; i < to; i += WORD_BYTES, j += WORD_BYTES) {
    write.setInt32(j, read.getInt32(i, true), true);
  }
}
