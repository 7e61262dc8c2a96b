/**
 * Detects when a complete ClientHello has arrived, across any chunk and record boundaries. It reads
 * only the framing, and leaves the contents to OpenSSL.
 */

const HANDSHAKE_RECORD = 0x16;
const RECORD_HEADER_BYTES = 5;
const MESSAGE_HEADER_BYTES = 4;

export class ClientHello {
  /** The bytes of the current record header received so far. */
  #record: number[] = [];
  #recordBytesLeft = 0;
  #message: number[] = [];
  #messageBytes = 0;

  /** Returns true once the ClientHello is complete, or if the data is not a TLS handshake. */
  add(chunk: Uint8Array): boolean {
    let at = 0;
    while (at < chunk.length) {
      if (this.#recordBytesLeft === 0) {
        this.#record.push(chunk[at++] ?? 0);
        if (this.#record[0] !== HANDSHAKE_RECORD) return true;
        if (this.#record.length < RECORD_HEADER_BYTES) continue;
        const [, , , high = 0, low = 0] = this.#record;
        this.#recordBytesLeft = high * 256 + low;
        this.#record = [];
        continue;
      }
      const isHeader = this.#message.length < MESSAGE_HEADER_BYTES;
      const bytes = isHeader ? 1 : Math.min(this.#recordBytesLeft, chunk.length - at);
      if (isHeader) this.#message.push(chunk[at] ?? 0);
      at += bytes;
      this.#recordBytesLeft -= bytes;
      this.#messageBytes += bytes;
      if (this.#isComplete()) return true;
    }
    return false;
  }

  #isComplete(): boolean {
    if (this.#message.length < MESSAGE_HEADER_BYTES) return false;
    const [, high = 0, middle = 0, low = 0] = this.#message;
    return this.#messageBytes >= MESSAGE_HEADER_BYTES + high * 65_536 + middle * 256 + low;
  }
}
