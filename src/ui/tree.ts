/**
 * The key tree's model, independent of the network and the DOM. Keys are grouped into folders by
 * prefix and loaded in pages. If a page ends inside a subfolder, the next one skips the rest of it.
 */

import { type Bytes, isBefore, prefixEnd, type Span, spanOf, within } from './bytes.ts';

/** Reads the first `limit` keys of a span, the span's total key count and the store's revision. */
export type ReadKeys = (
  span: Span,
  limit: number,
) => Promise<{
  readonly keys: readonly Bytes[];
  readonly count: number;
  readonly revision: number;
}>;

export interface Leaf {
  readonly kind: 'key';
  /** The whole key. */
  readonly path: Bytes;
  readonly name: Bytes;
}

export interface Folder {
  readonly kind: 'folder';
  /** The prefix of all keys in the folder. */
  readonly path: Bytes;
  readonly name: Bytes;
  /** The number of keys in the folder, or null if unknown. */
  keys: number | null;
  isOpen: boolean;
  readonly children: (Leaf | Folder)[];
  /** The key ranges that have not been read yet. */
  rest: readonly Span[];
  limit: number;
  /**
   * The subfolder in which the last page ended. `upToIt` counts the keys from that subfolder to the
   * end of the range, so subtracting the next page's count gives the subfolder's size.
   */
  partial: { readonly folder: Folder; readonly upToIt: number } | null;
  reading: Promise<void> | null;
  /** The store's revision when the first page was read, or 0 before that. */
  revision: number;
  /** The last read failed. `refresh` retries it. */
  hasFailed: boolean;
}

/** A row of the tree. `isMore` marks the placeholder for an open folder's unread keys. */
export interface Row {
  readonly node: Leaf | Folder;
  readonly depth: number;
  readonly isMore: boolean;
}

const LIMIT_MIN = 50;
const LIMIT_MAX = 2000;
/** Limit: the additional pages that `reveal` reads in each folder on the path to a key. */
const REVEAL_READS_MAX = 20;

export class Tree {
  readonly #read: ReadKeys;
  readonly #spans: readonly Span[];
  readonly #prefix: Bytes;
  #root: Folder;
  #rows: readonly Row[] | null = null;
  /** How often a folder has been opened or closed. */
  #toggles = 0;

  /** `spans` are the sorted ranges that the user may read. Only keys with `prefix` are shown. */
  constructor(read: ReadKeys, spans: readonly Span[], prefix: Bytes = '') {
    this.#read = read;
    this.#spans = spans;
    this.#prefix = prefix;
    this.#root = this.#createRoot();
  }

  get root(): Folder {
    return this.#root;
  }

  get rows(): readonly Row[] {
    this.#rows ??= rowsOf(this.#root);
    return this.#rows;
  }

  async open(folder: Folder): Promise<void> {
    this.#setOpen(folder, true);
    if (folder.children.length === 0) await this.more(folder);
  }

  close(folder: Folder): void {
    this.#setOpen(folder, false);
  }

  #setOpen(folder: Folder, isOpen: boolean): void {
    folder.isOpen = isOpen;
    this.#toggles++;
    this.#rows = null;
  }

  /** Loads the folder's next page. Concurrent calls share one request. */
  async more(folder: Folder): Promise<void> {
    folder.hasFailed = false;
    folder.reading ??= this.#readPage(folder).finally(() => {
      folder.reading = null;
    });
    try {
      await folder.reading;
    } catch (error) {
      folder.hasFailed = true;
      throw error;
    }
  }

  /** Opens the folders that contain `key`, and loads pages up to it, within `REVEAL_READS_MAX`. */
  async reveal(key: Bytes): Promise<void> {
    const root = this.#root;
    let folder: Folder | undefined = root;
    while (folder !== undefined) {
      await this.open(folder);
      for (let i = 0; i < REVEAL_READS_MAX && isAhead(folder, key); i++) await this.more(folder);
      folder = folder.children.find(
        (child): child is Folder => child.kind === 'folder' && key.startsWith(child.path),
      );
    }
    // A refresh has replaced the folders meanwhile.
    if (root !== this.#root) await this.reveal(key);
  }

  /** Reloads the tree, keeping open folders open. `rows` shows the old tree until it is done. */
  async refresh(signal?: AbortSignal): Promise<void> {
    const root = this.#createRoot();
    // The user may open and close folders of the old tree meanwhile. A further pass reads only those.
    for (let toggles = -1; toggles !== this.#toggles; signal?.throwIfAborted()) {
      toggles = this.#toggles;
      await this.#reload(this.#root, root);
    }
    this.#root = root;
    this.#rows = null;
  }

  async #reload(old: Folder, folder: Folder): Promise<void> {
    const wanted = old.children.length + (old.hasFailed ? 1 : 0);
    while (folder.rest.length > 0 && (folder.revision === 0 || folder.children.length < wanted)) {
      await this.more(folder);
    }
    const open = new Map<Bytes, Folder>();
    for (const child of old.children) {
      if (child.kind === 'folder' && child.isOpen) open.set(child.path, child);
    }
    for (const child of folder.children) {
      if (child.kind !== 'folder') continue;
      const before = open.get(child.path);
      child.isOpen = before !== undefined;
      if (before !== undefined) await this.#reload(before, child);
    }
  }

  /** Creates the root folder. Its path is the prefix up to and including the last slash. */
  #createRoot(): Folder {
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
      revision: 0,
      hasFailed: false,
    };
  }

  async #readPage(folder: Folder): Promise<void> {
    const [span, ...others] = folder.rest;
    if (span === undefined) return;
    const { keys, count, revision } = await this.#read(span, folder.limit);
    folder.revision ||= revision;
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
      from = isInFolder ? prefixEnd(last.path) : `${lastKey}\0`;
      if (isInFolder) {
        const upToIt = count - keys.length + (last.keys ?? 0);
        folder.partial = { folder: last, upToIt };
      }
      // One key is enough to list a subfolder, and reading its other keys is wasted. So request
      // fewer keys next time if the last subfolder filled most of this page.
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
    // A name with a trailing slash is a folder, unless it consists only of slashes. The prefix of a
    // folder "/" would also match the keys of a sibling such as "/a/".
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

/** Returns the path segment at `from`, including its leading slashes and one trailing slash. */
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
