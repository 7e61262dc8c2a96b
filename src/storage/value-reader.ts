/** Reads values from value files and verifies them against the checksums in their pointers. */

import { closeSync, openSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { crc32 } from 'node:zlib';
import { allocate } from '../base/copy-pool.ts';
import { crc32c } from '../base/crc32c.ts';
import { limits } from '../base/limits.ts';
import { readFully } from '../platform/disk.ts';
import { corrupt, readError } from './errors.ts';
import { readAtLeast } from './leveldb-format/tables.ts';
import type { Pointer } from './record.ts';

export const VALUES_DIRECTORY = 'large';
const READ_AHEAD_BYTES_MAX = 4 * 1024 * 1024;
/** Access still counts as sequential across a gap of this size, such as compacted values leave. */
const GAP_BYTES_MAX = 256 * 1024;
const OPEN_FILES_MAX = 128;

export function valueFilePath(database: string, file: number): string {
  return join(database, VALUES_DIRECTORY, String(file));
}

/** Checksums a large value. The format uses zlib's CRC-32 here, and CRC-32C elsewhere. */
export function valueChecksum(value: Uint8Array): number {
  return crc32(value);
}

/** Caches the checksums of large values, so that each is computed only once. */
const knownChecksums = new WeakMap<Uint8Array, number>();

/**
 * Returns a value's checksum. A large value gets the same CRC-32 as in its value-file pointer. That
 * result is cached, so the value must not change afterwards.
 */
export function checksumOnce(value: Uint8Array): number {
  if (value.length < limits.largeValueBytesMin) return crc32c(value);
  const checksum = knownChecksums.get(value) ?? valueChecksum(value);
  knownChecksums.set(value, checksum);
  return checksum;
}

export function isValueOf({ length, checksum }: Pointer, value: Uint8Array): boolean {
  return value.length === length && valueChecksum(value) === checksum;
}

export function isValueFile(path: string): boolean {
  return basename(dirname(path)) === VALUES_DIRECTORY;
}

function verified(database: string, { file, offset, checksum }: Pointer, value: Buffer): Buffer {
  if (valueChecksum(value) === checksum) return value;
  const reason = `the value at offset ${offset} does not match its checksum`;
  throw corrupt(valueFilePath(database, file), reason);
}

export class RandomReader {
  readonly #database: string;
  /** Open descriptors by file number, least recently used first. */
  readonly #descriptors = new Map<number, number>();

  constructor(database: string) {
    this.#database = database;
  }

  value(pointer: Pointer): Buffer {
    const { file, offset, length } = pointer;
    const value = allocate(length);
    try {
      if (readFully(this.#descriptorOf(file), offset, value) < length) {
        throw corrupt(valueFilePath(this.#database, file), 'the file is truncated');
      }
    } catch (error) {
      throw readError(valueFilePath(this.#database, file), error);
    }
    return verified(this.#database, pointer, value);
  }

  #descriptorOf(file: number): number {
    const descriptor =
      this.#descriptors.get(file) ?? openSync(valueFilePath(this.#database, file), 'r');
    this.#descriptors.delete(file);
    this.#descriptors.set(file, descriptor);
    for (const oldest of this.#descriptors.keys()) {
      if (this.#descriptors.size <= OPEN_FILES_MAX) break;
      this.closeFile(oldest);
    }
    return descriptor;
  }

  closeFile(file: number): void {
    const descriptor = this.#descriptors.get(file);
    this.#descriptors.delete(file);
    if (descriptor !== undefined) closeSync(descriptor);
  }

  close(): void {
    for (const file of this.#descriptors.keys()) this.closeFile(file);
  }
}

/** Reads ahead while access is sequential. Results are views of the read-ahead buffer. */
export class SequentialReader {
  readonly #database: string;
  #file = -1;
  #start = 0;
  #window: Buffer = Buffer.alloc(0);
  #aheadBytes = 0;
  readonly #allocate: (length: number) => Buffer;

  /** With a `reusing` allocator, a result is valid until the read of a value that it does not have. */
  constructor(database: string, allocate: (length: number) => Buffer = Buffer.allocUnsafeSlow) {
    this.#database = database;
    this.#allocate = allocate;
  }

  /** Whether the value has been read ahead. */
  has({ file, offset, length }: Pointer): boolean {
    const at = offset - this.#start;
    return file === this.#file && at >= 0 && at + length <= this.#window.length;
  }

  async value(pointer: Pointer): Promise<Buffer> {
    const { file, offset, length } = pointer;
    return verified(this.#database, pointer, await this.bytes(file, offset, length));
  }

  /** Reads raw bytes without verifying them. */
  bytes(file: number, offset: number, length: number): Buffer | Promise<Buffer> {
    const at = offset - this.#start;
    const isAhead = file === this.#file && at >= 0;
    if (isAhead && at + length <= this.#window.length)
      return this.#window.subarray(at, at + length);
    const isNext = isAhead && at <= this.#window.length + Math.max(length, GAP_BYTES_MAX);
    this.#aheadBytes = isNext ? Math.min(2 * this.#aheadBytes + length, READ_AHEAD_BYTES_MAX) : 0;
    return this.#load(file, offset, length);
  }

  async #load(file: number, offset: number, length: number): Promise<Buffer> {
    const path = valueFilePath(this.#database, file);
    const window = this.#allocate(Math.max(length, this.#aheadBytes));
    try {
      const handle = await open(path);
      const filled = await readAtLeast(handle, window, offset, length).finally(() =>
        handle.close(),
      );
      this.#window = window.subarray(0, filled);
    } catch (error) {
      throw readError(path, error);
    }
    this.#file = file;
    this.#start = offset;
    return window.subarray(0, length);
  }
}
