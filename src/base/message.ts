/**
 * An encoded message on its way to a client. A large one stays in pieces, so that its values need
 * no copy, calls can share them, and each piece is freed as soon as it has been sent.
 */

export type Message = Uint8Array | Pieces;

/**
 * A protobuf message split into consecutive buffers.
 *
 * Invariant: no part is empty, and a part ends only between two fields, or after the length of a
 * field. A value of type `bytes` is never split.
 */
export class Pieces {
  readonly parts: readonly Uint8Array[];
  readonly length: number;

  constructor(parts: readonly Uint8Array[]) {
    // One pass does both jobs, because a response can have hundreds of thousands of parts.
    const kept: Uint8Array[] = [];
    let total = 0;
    for (const part of parts) {
      const { length } = part;
      if (length > 0) kept.push(part);
      total += length;
    }
    this.parts = kept;
    this.length = total;
  }
}

export function partsOf(message: Message): readonly Uint8Array[] {
  return message instanceof Pieces ? message.parts : [message];
}

/** The message in one buffer. This copies a message that is in pieces. */
export function contiguous(message: Message): Uint8Array {
  return message instanceof Pieces ? Buffer.concat(message.parts, message.length) : message;
}
