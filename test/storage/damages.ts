// The kinds of file in a data directory, and what a failing disk does to one.
import type { Random } from '../../src/base/ports.ts';

export const KINDS = {
  FORMAT: /FORMAT$/,
  CURRENT: /db\/.*CURRENT$/,
  MANIFEST: /db\/.*MANIFEST/,
  'LAST-BATCH': /LAST-BATCH$/,
  log: /db\/.*\.log$/,
  table: /db\/.*\.ldb$/,
  'value file': /large\//,
  WAL: /\.wal$/,
};
export type Files = Map<string, Buffer>;

export const pick = <T>(items: readonly T[], random: Random) =>
  items[random.below(items.length)] as T;
/** The length of a file without the WAL's preallocated zeros. */
const used = (content: Buffer) => content.findLastIndex((byte) => byte !== 0) + 1;

export const DAMAGES: Record<
  string,
  (content: Buffer, random: Random, stale: Buffer[]) => Buffer | null
> = {
  flip(content, random) {
    const [copy, at] = [Buffer.from(content), random.below(used(content))];
    copy.writeUInt8(copy.readUInt8(at) ^ (1 << random.below(8)), at);
    return copy;
  },
  truncate: (content, random) =>
    content.subarray(0, random.below(3) === 0 ? used(content) - 1 : random.below(used(content))),
  delete: () => null,
  'stale copy': (_, random, stale) => pick(stale, random),
};

/** Earlier contents of the file or, if it never changes, of others of its kind. */
export function staleCopies(
  earlier: readonly Files[],
  name: string,
  content: Buffer,
  kind: RegExp,
): Buffer[] {
  const all = earlier
    .flatMap((files) => [...files])
    .filter(([other, old]) => kind.test(other) && !old.equals(content));
  const same = all.filter(([other]) => other === name);
  return (same.length > 0 ? same : all).map(([, old]) => old);
}
