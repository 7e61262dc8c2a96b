/**
 * An in-memory `Disk` for embedded members without a data directory, tests and simulation. It can
 * simulate a power loss: synced data survives, and the caller decides for each unsynced block and
 * each unsynced directory.
 *
 * A file keeps the previous content of its unsynced blocks only until the next sync, which is cheap
 * enough to be always on.
 */

import { assert, must } from '../base/assert.ts';
import type { Disk, DiskFile, OpenMode } from '../base/ports.ts';

export const BLOCK_BYTES = 4096;
const ZERO_BLOCK = Buffer.alloc(BLOCK_BYTES);

/** A file block or a directory that has unsynced changes at the moment of a crash. */
type Unsynced =
  | { readonly kind: 'block'; readonly path: string; readonly block: number }
  | { readonly kind: 'directory'; readonly path: string };

type DiskOperation = 'write' | 'sync' | 'read' | 'allocate' | 'truncate' | 'directory';

/** Called before each operation. Throw to make the operation fail with that error. */
type DiskFault = (operation: DiskOperation, path: string) => void;

type Node = FileNode | DirNode;

/** Copies a node. It is memoized, so shared nodes stay shared. */
type CopyOf = (node: Node) => Node;

class DirNode {
  readonly kind = 'directory';
  entries = new Map<string, Node>();
  durable = new Map<string, Node>();

  fill(copy: DirNode, copyOf: CopyOf): void {
    for (const [name, node] of this.entries) copy.entries.set(name, copyOf(node));
    for (const [name, node] of this.durable) copy.durable.set(name, copyOf(node));
  }

  isDirty(): boolean {
    if (this.entries.size !== this.durable.size) return true;
    for (const [name, node] of this.entries) if (this.durable.get(name) !== node) return true;
    return false;
  }
}

class FileNode {
  readonly kind = 'file';
  /** The written bytes. Beyond this buffer, the file reads as zeros up to `size`. */
  bytes: Buffer = Buffer.alloc(0);
  size = 0;
  durableSize = 0;
  /** The durable content of each block that has changed since its last sync. */
  readonly undo: Map<number, Buffer> = new Map();
  /**
   * The blocks that were dirty when a sync failed. As on Linux, later syncs do not make them
   * durable unless they are written again.
   */
  readonly #failedBlocks = new Set<number>();

  copy(): FileNode {
    const copy = new FileNode();
    copy.bytes = Buffer.from(this.bytes.subarray(0, this.size));
    copy.size = this.size;
    copy.durableSize = this.durableSize;
    for (const [block, before] of this.undo) copy.undo.set(block, before);
    for (const block of this.#failedBlocks) copy.#failedBlocks.add(block);
    return copy;
  }

  /** Saves the blocks of [start, end) in `undo` before they change. */
  remember(start: number, end: number): void {
    for (let b = Math.floor(start / BLOCK_BYTES); b * BLOCK_BYTES < end; b++) {
      this.#failedBlocks.delete(b);
      if (this.undo.has(b)) continue;
      const held = this.bytes.subarray(b * BLOCK_BYTES, Math.min((b + 1) * BLOCK_BYTES, this.size));
      if (held.length === 0) {
        this.undo.set(b, ZERO_BLOCK);
        continue;
      }
      const block = Buffer.alloc(BLOCK_BYTES);
      block.set(held);
      this.undo.set(b, block);
    }
  }

  /** Extends the file with zeros to at least `size` bytes. */
  extend(size: number): void {
    if (size <= this.size) return;
    this.bytes.subarray(this.size, size).fill(0);
    this.size = size;
  }

  put(offset: number, bytes: Uint8Array): void {
    const end = offset + bytes.length;
    this.extend(end);
    if (end > this.bytes.length) {
      const grown = Buffer.alloc(Math.max(end, this.bytes.length * 2, BLOCK_BYTES));
      this.bytes.copy(grown);
      this.bytes = grown;
    }
    this.bytes.set(bytes, offset);
  }

  read(start: number, end: number): Uint8Array {
    const read = Buffer.alloc(Math.max(0, Math.min(end, this.size) - start));
    read.set(this.bytes.subarray(start, start + read.length));
    return read;
  }

  sync(): void {
    for (const block of this.undo.keys())
      if (!this.#failedBlocks.has(block)) this.undo.delete(block);
    this.durableSize = this.size;
  }

  failSync(): void {
    for (const block of this.undo.keys()) this.#failedBlocks.add(block);
  }

  crash(survives: (block: number) => boolean, blockBytes: number): void {
    let size = this.durableSize;
    const lost: [number, Buffer][] = [];
    for (const [block, before] of this.undo) {
      for (let at = 0; at < BLOCK_BYTES; at += blockBytes) {
        const start = block * BLOCK_BYTES + at;
        if (!survives(start / blockBytes)) lost.push([start, before.subarray(at, at + blockBytes)]);
        else size = Math.max(size, Math.min(start + blockBytes, this.size));
      }
    }
    this.extend(size);
    for (const [start, before] of lost) {
      if (start < Math.min(size, this.bytes.length)) {
        this.put(start, before.subarray(0, size - start));
      }
    }
    this.size = size;
    this.#failedBlocks.clear();
    this.sync();
  }
}

export interface MemoryFile extends DiskFile {
  /**
   * Simulates a failed fsync: the dirty blocks stay readable, but later syncs do not make them
   * durable, so a crash may still lose them.
   */
  failSync(): void;
}

export class MemoryDisk implements Disk {
  readonly #root: DirNode;
  #fault: DiskFault | null = null;
  /** Incremented by `crash` and `abandon`, which invalidates all open handles. */
  #epoch = 0;

  constructor(root = new DirNode()) {
    this.#root = root;
  }

  /** Returns an independent copy of this disk, including its unsynced changes. */
  copy(): MemoryDisk {
    const copies = new Map<Node, Node>();
    const copyOf: CopyOf = (node) => {
      const known = copies.get(node);
      if (known !== undefined) return known;
      const copy = node.kind === 'file' ? node.copy() : new DirNode();
      copies.set(node, copy);
      if (node.kind === 'directory' && copy.kind === 'directory') node.fill(copy, copyOf);
      return copy;
    };
    const root = new DirNode();
    this.#root.fill(root, copyOf);
    return new MemoryDisk(root);
  }

  setFault(fault: DiskFault | null): void {
    this.#fault = fault;
  }

  /**
   * Simulates a power loss. `survives` decides whether each unsynced block or directory keeps its
   * changes. `blockBytes` is the size of the device's atomic writes, and must divide `BLOCK_BYTES`.
   */
  crash(survives: (what: Unsynced) => boolean, blockBytes: number = BLOCK_BYTES): void {
    assert(BLOCK_BYTES % blockBytes === 0, 'a page consists of whole blocks');
    this.#epoch++;
    crashDir(this.#root, '', survives, blockBytes);
  }

  /** Simulates a process exit: open handles become invalid, but unsynced writes remain. */
  abandon(): void {
    this.#epoch++;
  }

  async makeDir(path: string): Promise<void> {
    this.#check('directory', path);
    let dir = this.#root;
    for (const name of partsOf(path)) {
      const child = dir.entries.get(name) ?? new DirNode();
      if (child.kind !== 'directory') throw failure('ENOTDIR', path);
      dir.entries.set(name, child);
      dir = child;
    }
  }

  async list(path: string): Promise<readonly string[]> {
    this.#check('read', path);
    const node = this.#find(path);
    if (node === null) return [];
    if (node.kind !== 'directory') throw failure('ENOTDIR', path);
    return [...node.entries.keys()].sort();
  }

  async open(path: string, mode: OpenMode): Promise<MemoryFile> {
    this.#check('directory', path);
    const { dir, name } = this.#parent(path);
    let node = dir.entries.get(name);
    if (mode === 'create') {
      if (node !== undefined) throw failure('EEXIST', path);
      node = new FileNode();
      dir.entries.set(name, node);
    }
    if (node === undefined) throw failure('ENOENT', path);
    if (node.kind !== 'file') throw failure('EISDIR', path);
    const epoch = this.#epoch;
    return memoryFile(node, mode !== 'read', (operation) => {
      if (epoch !== this.#epoch) throw failure('EBADF', path);
      this.#check(operation, path);
    });
  }

  async rename(from: string, to: string): Promise<void> {
    this.#check('directory', from);
    const source = this.#parent(from);
    const target = this.#parent(to);
    const node = source.dir.entries.get(source.name);
    if (node === undefined) throw failure('ENOENT', from);
    const replaced = target.dir.entries.get(target.name);
    if (replaced?.kind === 'directory' && replaced.entries.size > 0) throw failure('ENOTEMPTY', to);
    source.dir.entries.delete(source.name);
    target.dir.entries.set(target.name, node);
  }

  async remove(path: string): Promise<void> {
    this.#check('directory', path);
    const parts = partsOf(path);
    const dir = this.#find(parts.slice(0, -1).join('/'));
    if (dir?.kind === 'directory') dir.entries.delete(must(parts.at(-1), 'the root stays'));
  }

  async syncDir(path: string): Promise<void> {
    this.#check('sync', path);
    const node = this.#find(path);
    if (node === null) throw failure('ENOENT', path);
    if (node.kind !== 'directory') throw failure('ENOTDIR', path);
    node.durable = new Map(node.entries);
  }

  #check(operation: DiskOperation, path: string): void {
    this.#fault?.(operation, path);
  }

  #find(path: string): Node | null {
    let node: Node = this.#root;
    for (const name of partsOf(path)) {
      const child: Node | undefined =
        node.kind === 'directory' ? node.entries.get(name) : undefined;
      if (child === undefined) return null;
      node = child;
    }
    return node;
  }

  #parent(path: string): { dir: DirNode; name: string } {
    const parts = partsOf(path);
    const name = parts.pop();
    const dir = this.#find(parts.join('/'));
    if (name === undefined || dir === null) throw failure('ENOENT', path);
    if (dir.kind !== 'directory') throw failure('ENOTDIR', path);
    return { dir, name };
  }
}

function partsOf(path: string): string[] {
  return path.split('/').filter((part) => part !== '' && part !== '.');
}

function failure(code: string, path: string): NodeJS.ErrnoException {
  return Object.assign(new Error(`${code}: '${path}'`), { code, path });
}

function crashDir(
  dir: DirNode,
  path: string,
  survives: (what: Unsynced) => boolean,
  blockBytes: number,
): void {
  if (dir.isDirty() && !survives({ kind: 'directory', path })) dir.entries = new Map(dir.durable);
  dir.durable = new Map(dir.entries);
  for (const [name, node] of dir.entries) {
    const at = `${path}/${name}`;
    if (node.kind === 'directory') crashDir(node, at, survives, blockBytes);
    else node.crash((block) => survives({ kind: 'block', path: at, block }), blockBytes);
  }
}

/** Opens a handle on `node`. `check` throws if the handle is invalid or a fault is injected. */
function memoryFile(
  node: FileNode,
  writable: boolean,
  check: (operation: DiskOperation) => void,
): MemoryFile {
  let isOpen = true;
  const enter = (operation: DiskOperation): void => {
    assert(isOpen, 'the file is open');
    check(operation);
  };
  const change = (operation: DiskOperation): void => {
    enter(operation);
    if (!writable) throw failure('EBADF', 'opened for reading');
  };
  const write = (offset: number, bytes: Uint8Array): void => {
    change('write');
    if (bytes.length === 0) return;
    node.remember(Math.min(offset, node.size), offset + bytes.length);
    node.put(offset, bytes);
  };
  const syncNow = (): void => {
    enter('sync');
    node.sync();
  };
  return {
    size: async () => {
      enter('read');
      return node.size;
    },
    read: async (offset, length) => {
      enter('read');
      return node.read(offset, offset + length);
    },
    readNow: (offset, target) => {
      enter('read');
      const bytes = node.read(offset, offset + target.length);
      target.set(bytes);
      return bytes.length;
    },
    write,
    writeLarge: async (offset, bytes) => write(offset, bytes),
    sync: async () => syncNow(),
    syncNow,
    failSync: () => node.failSync(),
    truncate: async (size) => {
      change('truncate');
      node.remember(Math.min(size, node.size), Math.max(size, node.size));
      node.extend(size);
      node.size = size;
    },
    allocate: async (size) => {
      change('allocate');
      if (size <= node.size) return;
      node.remember(node.size, size);
      node.extend(size);
    },
    close: async () => {
      isOpen = false;
    },
  };
}
