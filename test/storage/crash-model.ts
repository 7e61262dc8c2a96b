// A model of a file system that loses power, driven by the system calls that strace recorded of a
// real process. LevelDB's own threads are included that way.
//
// File data is durable once the file is synced, and a change of a directory once the directory is.
// Any subset of the other changes may survive, with one exception that LevelDB needs: its rename
// of CURRENT survives if a later change of that directory does.
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, dirname, join, relative } from 'node:path';

const CALLS = '(open|mkdir|unlink|rename|link)(at2?)?|p?write(v|64)?|f(data)?sync|f?truncate|rmdir';
export const STRACE = [
  ...['-f', '--seccomp-bpf', '-qq', '-z', '-y', '-xx', '-s', '40000000', '-e', 'signal=none', '-e'],
  `trace=/^(${CALLS})$`,
];

interface File {
  /** The initial content, followed by the content after each write. */
  readonly versions: Buffer[];
}
interface Directory {
  readonly changes: Change[];
  readonly entries: Map<string, Node>;
}
type Node = File | Directory;
interface Change {
  readonly removed?: string;
  readonly added?: readonly [string, Node];
}

export type Event =
  | { readonly kind: 'change'; readonly node: Node }
  | { readonly kind: 'sync'; readonly node: Node; readonly path: string }
  /** A line that the process wrote to the file `progress` beside the root. */
  | { readonly kind: 'progress'; readonly text: string };

/** Decides which unsynced directory changes and file data survive a power loss. */
export interface Policy {
  keeps(change: Change, isLast: boolean): boolean;
  data(synced: Buffer, written: Buffer): Buffer;
}

/** Contents by relative path; `null` for a directory. */
export type Image = Map<string, Buffer | null>;

export class Recording {
  readonly events: Event[] = [];
  readonly #path: string;
  readonly #root: Directory;
  /** For each directory that existed at the start, how many of its changes were durable then. */
  readonly #initial = new Map<Node, number>();
  readonly #open = new Map<string, { node: Node; offset: number }>();

  /** Treats the current contents of `path` as durable. */
  constructor(path: string) {
    this.#path = path;
    this.#root = this.#load(path);
  }

  #load(path: string): Directory {
    const entries = new Map<string, Node>();
    for (const entry of readdirSync(path, { withFileTypes: true })) {
      const child = join(path, entry.name);
      entries.set(
        entry.name,
        entry.isFile() ? { versions: [readFileSync(child)] } : this.#load(child),
      );
    }
    const directory = { entries, changes: [...entries].map((added) => ({ added })) };
    this.#initial.set(directory, entries.size);
    return directory;
  }

  read(trace: string): void {
    const decode = (hex = '') => Buffer.from(hex.replaceAll('\\x', ''), 'hex');
    for (const line of trace.replace(/ <unfinished \.\.\.>\n/g, '').split('\n')) {
      if (line === '') continue;
      const [, call, args = '', result = ''] = /^\d+ +(\w+)\((.*)\) += (\d+)/.exec(line) ?? [];
      if (call === undefined) throw new Error(`cannot parse: ${line.slice(0, 200)}`);
      const strings = [...args.matchAll(/"([^"]*)"/g)].map(([, hex]) => decode(hex));
      const [, fd, target] = /^(\d+)<([^>]*)>/.exec(args) ?? [];
      const path = String(fd === undefined ? strings[0] : decode(target));
      if (path === join(this.#path, '../progress') && call === 'write') {
        this.events.push({ kind: 'progress', text: String(strings[0]) });
      } else if (path.startsWith(this.#path) && !/\/LOG(\.old)?$/.test(path)) {
        if (fd === undefined) this.#onPath(call, args, strings.map(String), result);
        else this.#onDescriptor(call, args, fd, path, Buffer.concat(strings));
      }
    }
  }

  #onPath(call: string, args: string, [path = '', to = '']: string[], fd: string): void {
    const name = basename(path);
    const existing = this.#find(path);
    if (call.startsWith('open')) {
      const node = existing ?? { versions: [Buffer.alloc(0)] };
      if (existing === undefined) this.#change(path, { added: [name, node] });
      else if (args.includes('O_TRUNC')) this.#write(node as File, Buffer.alloc(0));
      this.#open.set(fd, { node, offset: 0 });
    } else if (call.startsWith('mkdir')) {
      this.#change(path, { added: [name, { changes: [], entries: new Map() }] });
    } else if (call.startsWith('rename') && dirname(path) === dirname(to)) {
      this.#change(path, { removed: name, added: [basename(to), existing as Node] });
    } else if (/^(unlink|rmdir)/.test(call)) this.#change(path, { removed: name });
    else throw new Error(`not modelled: ${call} ${path} ${to}`);
  }

  #onDescriptor(call: string, args: string, fd: string, path: string, data: Buffer): void {
    const open = this.#open.get(fd);
    if (open === undefined) throw new Error(`not open: ${path}`);
    if (call.endsWith('sync')) {
      this.events.push({ kind: 'sync', node: open.node, path: relative(this.#path, path) || '.' });
      return;
    }
    const file = open.node as File;
    const old = file.versions.at(-1) as Buffer;
    const last = Number(args.slice(args.lastIndexOf(' ')));
    const offset = call.startsWith('write') ? open.offset : last;
    if (call.startsWith('write')) open.offset += data.length;
    const size = call === 'ftruncate' ? last : Math.max(old.length, offset + data.length);
    const next = Buffer.concat([old], size);
    data.copy(next, offset);
    this.#write(file, next);
  }

  #find(path: string): Node | undefined {
    const names = relative(this.#path, path).split('/').filter(Boolean);
    return names.reduce<Node | undefined>(
      (at, name) => (at as Directory).entries.get(name),
      this.#root,
    );
  }

  #write(node: File, content: Buffer): void {
    node.versions.push(content);
    this.events.push({ kind: 'change', node });
  }

  #change(path: string, change: Change): void {
    const node = this.#find(dirname(path)) as Directory;
    node.changes.push(change);
    apply(node.entries, change);
    this.events.push({ kind: 'change', node });
  }

  /** The files after a power loss that follows `count` events. The sync `without` is ignored. */
  image(count: number, policy: Policy, without?: Event): Image {
    const [written, synced] = [new Map(this.#initial), new Map(this.#initial)];
    for (const event of this.events.slice(0, count)) {
      if (event.kind === 'progress' || event === without) continue;
      const changes = written.get(event.node) ?? 0;
      if (event.kind === 'change') written.set(event.node, changes + 1);
      else synced.set(event.node, changes);
    }
    const image: Image = new Map();
    const visit = (path: string, node: Node): void => {
      const [from, to] = [synced.get(node) ?? 0, written.get(node) ?? 0];
      if ('versions' in node) {
        const [old, now] = [node.versions[from] as Buffer, node.versions[to] as Buffer];
        image.set(path, from === to ? old : policy.data(old, now));
        return;
      }
      image.set(path, null);
      const changes = node.changes.slice(0, to);
      const kept = changes.map((change, i) => i < from || policy.keeps(change, i === to - 1));
      const entries = new Map<string, Node>();
      changes.forEach((change, i) => {
        const isOrdered = change.removed?.endsWith('.dbtmp') && kept.includes(true, i);
        if (kept[i] || isOrdered) apply(entries, change);
      });
      for (const [name, child] of entries) visit(join(path, name), child);
    };
    visit('.', this.#root);
    return image;
  }
}

function apply(entries: Map<string, Node>, { removed, added }: Change): void {
  if (removed !== undefined) entries.delete(removed);
  if (added !== undefined) entries.set(...added);
}

export function writeImage(root: string, image: ReadonlyMap<string, Buffer | null>): void {
  for (const [name, content] of image) {
    const path = join(root, name);
    mkdirSync(content === null ? path : dirname(path), { recursive: true, mode: 0o700 });
    if (content !== null) writeFileSync(path, content);
  }
}
