// Derives from a recording what a power loss can leave, and looks for an outcome that loses data.
// A file's content is durable once the file is synced, and a creation, rename or removal once its
// directories are. Of the other changes, none, all, any one, or all but any one survive.
import { createHash } from 'node:crypto';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Image, writeImage } from '../crash-model.ts';
import { type Entry, Recorder, type Sync, type Tree } from './recorder.ts';

export interface Scenario {
  /** Makes the files that are durable at the beginning. */
  prepare?(root: string): Promise<unknown>;
  /** Its end counts as an acknowledgement. */
  run(root: string, recorder: Recorder): Promise<unknown>;
  /** Recovers from the files, and returns the data that must not be lost. */
  recover(root: string): Promise<unknown>;
}

interface Change {
  readonly at: number;
  readonly inode: number;
  /** The inodes that must be synced to make the change durable. */
  readonly needs: readonly number[];
  readonly effect: { readonly content: Buffer } | { readonly place: Entry | null };
}

export async function record(scenario: Scenario): Promise<Recorder> {
  return inScratch(async (root) => {
    await scenario.prepare?.(root);
    const recorder = new Recorder(root);
    try {
      await scenario.run(root, recorder);
      recorder.acknowledge();
    } finally {
      recorder.stop();
    }
    return recorder;
  });
}

/** `use` may also write beside its directory. */
async function inScratch<T>(use: (root: string) => Promise<T>): Promise<T> {
  const parent = mkdtempSync(join(tmpdir(), 'etcd-syncs-'));
  mkdirSync(join(parent, 'root'), { mode: 0o700 });
  return use(join(parent, 'root')).finally(() => rmSync(parent, { recursive: true }));
}

export class Losses {
  readonly #scenario: Scenario;
  readonly #recording: Recorder;
  readonly #changes: readonly Change[];
  readonly #states = new Map<string, Promise<string>>();

  constructor(scenario: Scenario, recording: Recorder) {
    this.#scenario = scenario;
    this.#recording = recording;
    this.#changes = recording.moments.flatMap(({ tree }, at, all) => [
      ...changesBetween(all[at - 1]?.tree ?? new Map(), tree, at),
    ]);
  }

  /**
   * Describes a power loss after which the data is neither that of the last acknowledgement nor
   * that of the next, or returns `null`. The syncs that `isOmitted` selects have no effect.
   */
  async first(isOmitted: (sync: Sync) => boolean = () => false): Promise<string | null> {
    const synced = new Map<number, number>();
    for (const [now, { kind, sync }] of this.#recording.moments.entries()) {
      const loss = kind === 'native' ? null : await this.#lossAt(now, synced);
      if (loss !== null) return loss;
      if (sync === undefined || isOmitted(sync)) continue;
      for (const inode of sync.inodes)
        synced.set(inode, Math.max(sync.since, synced.get(inode) ?? 0));
    }
    return null;
  }

  async #lossAt(now: number, synced: ReadonlyMap<number, number>): Promise<string | null> {
    const { moments } = this.#recording;
    const upTo = (end: number) => this.#changes.filter(({ at }) => at <= end);
    const last = moments.findLastIndex(({ kind }, at) => kind === 'acknowledged' && at <= now);
    const next = moments.findIndex(({ kind }, at) => kind === 'acknowledged' && at >= now);
    const allowed: string[] = [];
    for (const at of [last, next]) allowed.push(await this.#state(this.#image(upTo(at))));
    const made = upTo(now);
    const unsynced = made.filter(({ at, needs }) => needs.some((id) => (synced.get(id) ?? 0) < at));
    const choices = unsynced.flatMap((one) => [[one], unsynced.filter((other) => other !== one)]);
    for (const lost of [unsynced, [], ...choices]) {
      const image = this.#image(made.filter((change) => !lost.includes(change)));
      const state = await this.#state(image).catch(String);
      if (!allowed.includes(state))
        return `${state} instead of ${allowed.join(' or ')}, from ${[...image.keys()].join(' ')}`;
    }
    return null;
  }

  #image(changes: readonly Change[]): Image {
    const places = new Map<number, Entry>();
    const contents = new Map<number, Buffer>();
    for (const { inode, effect } of changes) {
      if ('content' in effect) contents.set(inode, effect.content);
      else if (effect.place === null) places.delete(inode);
      else {
        for (const [other, place] of places)
          if (isSamePlace(place, effect.place)) places.delete(other);
        places.set(inode, effect.place);
      }
    }
    const image: Image = new Map();
    const visit = (directory: number, prefix: string): void => {
      for (const [inode, { parent, name, content }] of places) {
        if (parent !== directory) continue;
        image.set(prefix + name, content && (contents.get(inode) ?? Buffer.alloc(0)));
        if (content === null) visit(inode, `${prefix}${name}/`);
      }
    };
    visit(this.#recording.rootInode, '');
    return image;
  }

  #state(image: Image): Promise<string> {
    const id = [...image]
      .map(([name, content]) => `${name} ${content && idOf(content)}`)
      .sort()
      .join();
    const state =
      this.#states.get(id) ??
      inScratch(async (root) => {
        writeImage(root, image);
        return JSON.stringify(await this.#scenario.recover(root));
      });
    this.#states.set(id, state);
    return state;
  }
}

function* changesBetween(before: Tree, after: Tree, at: number): Generator<Change> {
  for (const [inode, old] of before) {
    const goesWithParent = before.has(old.parent) && !after.has(old.parent);
    if (after.has(inode) || goesWithParent) continue;
    // A rename removes its target in the same step.
    const isTarget = [...after].some(([id, entry]) => before.has(id) && isSamePlace(entry, old));
    if (!isTarget) yield { at, inode, needs: [old.parent], effect: { place: null } };
  }
  for (const [inode, place] of after) {
    const old = before.get(inode);
    if (old === undefined || !isSamePlace(old, place))
      yield { at, inode, needs: [place.parent, (old ?? place).parent], effect: { place } };
    const { content } = place;
    if (content !== null && content !== old?.content)
      yield { at, inode, needs: [inode], effect: { content } };
  }
}

function isSamePlace(a: Entry, b: Entry): boolean {
  return a.parent === b.parent && a.name === b.name;
}

const ids = new WeakMap<Buffer, string>();

function idOf(content: Buffer): string {
  const id = ids.get(content) ?? createHash('sha1').update(content).digest('hex');
  ids.set(content, id);
  return id;
}
