/**
 * The keys as folders, read piece by piece: of a folder that is not open little is read but that it
 * is there, since reading goes on behind its last possible key. It knows no wire, no screen.
 */

import { type Bytes, behind, isBefore, type Span, spanOf, within } from './bytes.ts';

/** The first keys of a span, and how many there are in all of it. */
export type ReadKeys = (
  span: Span,
  limit: number,
) => Promise<{ readonly keys: readonly Bytes[]; readonly count: number }>;

export interface Leaf {
  readonly kind: 'key';
  /** The whole key. */
  readonly path: Bytes;
  readonly name: Bytes;
}

export interface Folder {
  readonly kind: 'folder';
  /** What all keys in it begin with. */
  readonly path: Bytes;
  readonly name: Bytes;
  /** `null` until it is known. */
  keys: number | null;
  isOpen: boolean;
  readonly children: (Leaf | Folder)[];
  /** Where keys may be that were not read. */
  rest: readonly Span[];
  limit: number;
  /** The last one that was read in part: its number of keys follows from the next answer. */
  partial: { readonly folder: Folder; readonly upToIt: number } | null;
  reading: Promise<void> | null;
  /** Somebody has to ask again. */
  hasFailed: boolean;
}

/** A line of the tree; `more` stands for what an open folder has beyond what was read. */
export interface Row {
  readonly node: Leaf | Folder;
  readonly depth: number;
  readonly isMore: boolean;
}

const LIMIT_MIN = 50;
const LIMIT_MAX = 2000;
/** Limit: of each folder on the way to a key. */
const REVEAL_READS_MAX = 20;

export class Tree {
  readonly #read: ReadKeys;
  readonly #spans: readonly Span[];
  readonly #prefix: Bytes;
  #root: Folder;
  #rows: readonly Row[] | null = null;

  /** `spans` are what the user may read, in order; of that, what begins with `prefix` is shown. */
  constructor(read: ReadKeys, spans: readonly Span[], prefix: Bytes = '') {
    this.#read = read;
    this.#spans = spans;
    this.#prefix = prefix;
    this.#root = this.#top();
  }

  get root(): Folder {
    return this.#root;
  }

  get rows(): readonly Row[] {
    this.#rows ??= rowsOf(this.#root);
    return this.#rows;
  }

  async open(folder: Folder): Promise<void> {
    folder.isOpen = true;
    this.#rows = null;
    if (folder.children.length === 0) await this.more(folder);
  }

  close(folder: Folder): void {
    folder.isOpen = false;
    this.#rows = null;
  }

  /** Reads on in a folder. Who asks while it is read waits for the same answer. */
  async more(folder: Folder): Promise<void> {
    folder.hasFailed = false;
    folder.reading ??= this.#readOn(folder).finally(() => {
      folder.reading = null;
    });
    try {
      await folder.reading;
    } catch (error) {
      folder.hasFailed = true;
      throw error;
    }
  }

  /** Opens the folders that a key lies in, and reads up to it unless that is far. */
  async reveal(key: Bytes): Promise<void> {
    let folder: Folder | undefined = this.#root;
    while (folder !== undefined) {
      await this.open(folder);
      for (let i = 0; i < REVEAL_READS_MAX && isAhead(folder, key); i++) await this.more(folder);
      folder = folder.children.find(
        (child): child is Folder => child.kind === 'folder' && key.startsWith(child.path),
      );
    }
  }

  /** Reads again what was read; what was open stays so. Until then the rows are those of before. */
  async refresh(): Promise<void> {
    this.#root = await this.#again(this.#root, this.#top());
    this.#rows = null;
  }

  async #again(old: Folder, folder: Folder): Promise<Folder> {
    folder.isOpen = true;
    do {
      await this.more(folder);
    } while (folder.rest.length > 0 && folder.children.length < old.children.length);
    const open = new Map<Bytes, Folder>();
    for (const child of old.children) {
      if (child.kind === 'folder' && child.isOpen) open.set(child.path, child);
    }
    for (const child of folder.children) {
      const before = child.kind === 'folder' ? open.get(child.path) : undefined;
      if (before !== undefined && child.kind === 'folder') await this.#again(before, child);
    }
    return folder;
  }

  /** Of a prefix that ends within a name, the folder is what is there up to that name. */
  #top(): Folder {
    const path = this.#prefix.slice(0, this.#prefix.lastIndexOf('/') + 1);
    const rest = within(this.#spans, spanOf(this.#prefix));
    return { ...this.#folder(path, path), rest, isOpen: true };
  }

  #folder(path: Bytes, name: Bytes): Folder {
    return {
      kind: 'folder',
      path,
      name,
      keys: null,
      isOpen: false,
      children: [],
      rest: within(this.#spans, spanOf(path)),
      limit: LIMIT_MIN,
      partial: null,
      reading: null,
      hasFailed: false,
    };
  }

  async #readOn(folder: Folder): Promise<void> {
    const [span, ...others] = folder.rest;
    if (span === undefined) return;
    const { keys, count } = await this.#read(span, folder.limit);
    if (folder.partial !== null) {
      folder.partial.folder.keys = Math.max(1, folder.partial.upToIt - count);
      folder.partial = null;
    }
    for (const key of keys) this.#add(folder, key);
    const last = folder.children.at(-1);
    const lastKey = keys.at(-1);
    let from = span.to;
    if (lastKey !== undefined && count > keys.length) {
      const isInFolder = last?.kind === 'folder';
      from = isInFolder ? behind(last.path) : `${lastKey}\0`;
      if (isInFolder) {
        const upToIt = count - keys.length + (last.keys ?? 0);
        folder.partial = { folder: last, upToIt };
      }
      // What is known of the last folder but its first key was asked for in vain.
      const isWasteful = isInFolder && (last.keys ?? 0) > keys.length / 2;
      folder.limit = isWasteful
        ? Math.max(LIMIT_MIN, Math.floor(folder.limit / 4))
        : Math.min(LIMIT_MAX, folder.limit * 4);
    }
    const isOver = from === span.to || from === '\0' || !isBefore(from, span.to);
    folder.rest = isOver ? others : [{ from, to: span.to }, ...others];
    if (isOver && folder.partial !== null) {
      folder.partial.folder.keys = folder.partial.upToIt;
      folder.partial = null;
    }
    this.#rows = null;
  }

  #add(folder: Folder, key: Bytes): void {
    const name = nameIn(key, folder.path.length);
    // Nothing but slashes is the name of a key, or all others would lie in that folder too.
    if (!/[^/]\/$/.test(name)) {
      folder.children.push({ kind: 'key', path: key, name });
      return;
    }
    const last = folder.children.at(-1);
    if (last?.kind === 'folder' && last.name === name) {
      last.keys = (last.keys ?? 0) + 1;
      return;
    }
    const inner = this.#folder(folder.path + name, name);
    inner.keys = 1;
    folder.children.push(inner);
  }
}

function isAhead({ rest: [next] }: Folder, key: Bytes): boolean {
  return next !== undefined && next.from <= key;
}

/** Up to the next slash and with it; slashes at the beginning belong to the name. */
function nameIn(key: Bytes, from: number): Bytes {
  let at = from;
  while (key[at] === '/') at++;
  const slash = key.indexOf('/', at);
  return slash < 0 ? key.slice(from) : key.slice(from, slash + 1);
}

function rowsOf(root: Folder): readonly Row[] {
  const rows: Row[] = [];
  const visit = (folder: Folder, depth: number): void => {
    for (const node of folder.children) {
      rows.push({ node, depth, isMore: false });
      if (node.kind === 'folder' && node.isOpen) visit(node, depth + 1);
    }
    if (folder.rest.length > 0) rows.push({ node: folder, depth, isMore: true });
  };
  visit(root, 0);
  return rows;
}
