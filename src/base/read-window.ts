/**
 * Reads a file synchronously through one buffer, which it reuses. The longer access stays
 * sequential, the further it reads ahead.
 */

/** Fills `target` from `offset` on. Returns the number of bytes, which is less only at the end. */
export type ReadAt = (offset: number, target: Uint8Array) => number;

export class ReadWindow {
  readonly #read: ReadAt;
  readonly #aheadBytesMax: number;
  #memory: Buffer = Buffer.alloc(0);
  /** The part of the file that `#memory` holds. */
  #start = 0;
  #end = 0;

  constructor(read: ReadAt, aheadBytesMax: number) {
    this.#read = read;
    this.#aheadBytesMax = aheadBytesMax;
  }

  get memoryBytes(): number {
    return this.#memory.length;
  }

  /**
   * Returns a part of the file, which is shorter at its end and valid until the next call. If it
   * has to read, it reads at least `likelyLength` bytes.
   */
  bytes(offset: number, length: number, likelyLength: number = length): Buffer {
    if (offset < this.#start || offset + length > this.#end) {
      this.#load(offset, Math.max(length, likelyLength));
    }
    const end = Math.min(offset + length, this.#end);
    return this.#memory.subarray(offset - this.#start, end - this.#start);
  }

  #load(offset: number, lengthMin: number): void {
    const held = this.#end - this.#start;
    const isSequential = offset > this.#start && offset <= this.#end + held;
    const length = Math.max(lengthMin, isSequential ? Math.min(2 * held, this.#aheadBytesMax) : 0);
    if (this.#memory.length < length) this.#memory = Buffer.allocUnsafeSlow(length);
    // If the read throws, the window must be empty.
    this.#start = offset;
    this.#end = offset;
    this.#end += this.#read(offset, this.#memory.subarray(0, length));
  }

  /** Overwrites all that `bytes` has returned. */
  wipe(): void {
    this.#memory.fill(0);
    this.#end = this.#start;
  }
}
