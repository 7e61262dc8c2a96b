/** An in-memory byte source for code that reads files. */
export function sourceOf(bytes: Uint8Array) {
  return {
    readNow(offset: number, target: Uint8Array): number {
      const part = bytes.subarray(offset, offset + target.length);
      target.set(part);
      return part.length;
    },
  };
}
