// A named pipe, with which a test acts as a slow, stalled or closed reader or writer.
import { execFileSync } from 'node:child_process';
import { closeSync, constants, mkdtempSync, openSync, readSync, rmSync, writeSync } from 'node:fs';
import { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const { O_RDONLY, O_WRONLY, O_NONBLOCK } = constants;

export class Fifo {
  readonly path: string;
  readonly readEnd: number;
  readonly writeEnd: number;
  readonly #directory = mkdtempSync(join(tmpdir(), 'fifo-'));
  readonly #open: Set<number>;
  #text = '';
  #socket: Socket | null = null;

  constructor() {
    this.path = join(this.#directory, 'pipe');
    execFileSync('mkfifo', [this.path]);
    this.readEnd = openSync(this.path, O_RDONLY | O_NONBLOCK);
    this.writeEnd = openSync(this.path, O_WRONLY | O_NONBLOCK);
    this.#open = new Set([this.readEnd, this.writeEnd]);
  }

  /** Fills the pipe's buffer, so that the next write blocks. `read` skips the padding. */
  fill(): this {
    untilBlocked(() => writeSync(this.writeEnd, Buffer.alloc(4096)));
    return this;
  }

  /** Drains the pipe, and returns everything read so far. */
  read(): string {
    const buffer = Buffer.alloc(65_536);
    untilBlocked(() => {
      const length = readSync(this.readEnd, buffer);
      this.#text += buffer.toString('latin1', 0, length).replace(/\0+/g, '');
      return length;
    });
    return this.#text;
  }

  /** The complete lines so far, as JSON. */
  records(): Record<string, unknown>[] {
    return this.read()
      .split('\n')
      .slice(0, -1)
      .map((line) => JSON.parse(line));
  }

  close(end: number): void {
    if (this.#open.delete(end)) closeSync(end);
  }

  /** Spawning a child makes the read end blocking; this undoes it, as a Node parent may. */
  makeNonBlocking(): void {
    this.#open.delete(this.readEnd);
    this.#socket = new Socket({ fd: this.readEnd, readable: false, writable: false });
  }

  [Symbol.dispose](): void {
    for (const end of this.#open) this.close(end);
    this.#socket?.destroy();
    rmSync(this.#directory, { recursive: true });
  }
}

function untilBlocked(transfer: () => number): void {
  try {
    while (transfer() > 0);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') throw error;
  }
}
