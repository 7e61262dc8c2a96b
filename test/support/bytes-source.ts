/** An in-memory byte source for code that reads files. */
export function sourceOf(bytes: Uint8Array) {
  return {
    read: (offset: number, length: number): Promise<Uint8Array> =>
      Promise.resolve(bytes.subarray(offset, offset + length)),
  };
}
