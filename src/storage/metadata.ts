/**
 * Reads and writes a database's metadata: the digests, and a head record with the digests' total
 * and the state of the value files. The metadata changes in the same batch as the rows.
 */

import { crc32c } from '../base/crc32c.ts';
import { Digests, decodeDigest, encodeContent, encodeDigest } from './digests.ts';
import { corrupt } from './errors.ts';
import type { Level } from './level.ts';
import { encodeRecord, Keys, latin1, payloadOf, verifyRecord } from './record.ts';
import { ValueFiles, type ValueFilesState } from './value-files.ts';

export interface Metadata {
  readonly digests: Digests;
  readonly values: ValueFiles;
}

export type StoredRecord = readonly [key: string, record: Buffer];

interface Head extends ValueFilesState {
  readonly total: number;
}

export async function readMetadata(level: Level, syncs: boolean): Promise<Metadata> {
  const records: StoredRecord[] = [];
  for await (const entries of level.entries(latin1(Keys.DIGEST), latin1(Keys.END))) {
    for (const [key, record] of entries) {
      const name = key.toString('latin1');
      if (name === Keys.BATCH) continue;
      verifyRecord(level.path, crc32c(key), record);
      records.push([name, record]);
    }
  }
  const parsed = parseMetadata(records);
  if (parsed === null) throw corrupt(level.path, 'a digest is missing or outdated');
  return { digests: parsed.digests, values: new ValueFiles(level.path, syncs, parsed.head) };
}

/** Parses intact records in key order. Returns `null` if a digest is missing or outdated. */
export function parseMetadata(
  records: readonly StoredRecord[],
): { readonly digests: Digests; readonly head: Head } | null {
  const under = (prefix: string): Map<string, Buffer> =>
    new Map(
      records
        .filter(([key]) => key.startsWith(prefix))
        .map(([key, record]) => [key.slice(prefix.length), payloadOf(record)]),
    );
  const stored = under(Keys.DIGEST);
  const contents = under(Keys.CONTENT);
  const digests = new Digests(
    [...stored].map(([from, bytes]) => decodeDigest(from, bytes, contents.get(from))),
    [...contents.keys()].filter((from) => !stored.has(from)),
  );
  const head: Head | null = JSON.parse(under(Keys.HEAD).get('')?.toString() ?? 'null');
  return head?.total === digests.total ? { digests, head } : null;
}

/** Yields the metadata writes for the next batch. A `null` record deletes its key. */
export function* metadataChanges({
  digests,
  values,
}: Metadata): Generator<readonly [Buffer, Buffer | null]> {
  for (const [from, digest] of digests.takeChanges()) {
    yield change(Keys.DIGEST + from, digest && encodeDigest(digest));
    yield change(Keys.CONTENT + from, digest && encodeContent(digest));
  }
  const head: Head = { total: digests.total, ...values.state };
  yield change(Keys.HEAD, Buffer.from(JSON.stringify(head)));
}

function change(name: string, payload: Buffer | null): readonly [Buffer, Buffer | null] {
  const key = latin1(name);
  return [key, payload && encodeRecord(crc32c(key), payload)];
}
