/**
 * The records that describe a database: its digests, and a head record with their total and the
 * state of the value files. They change in the same batch as the rows.
 */

import { crc32c } from '../base/bytes.ts';
import { type Digest, Digests, decodeDigest, encodeDigest } from './digests.ts';
import { corrupt } from './errors.ts';
import type { Level } from './level.ts';
import { encodeRecord, Keys, latin1, payloadOf, verifyRecord } from './record.ts';
import { ValueFiles, type ValueFilesState } from './value-files.ts';

export interface Metadata {
  readonly digests: Digests;
  readonly values: ValueFiles;
}

interface Head extends ValueFilesState {
  readonly total: number;
}

export async function readMetadata(level: Level, syncs: boolean): Promise<Metadata> {
  const list: Digest[] = [];
  let head: Head | null = null;
  for await (const entries of level.entries(latin1(Keys.DIGEST), latin1(Keys.BATCH))) {
    for (const [key, record] of entries) {
      verifyRecord(level.path, crc32c(key), record);
      const name = key.toString('latin1');
      if (name === Keys.HEAD) head = JSON.parse(payloadOf(record).toString());
      else list.push(decodeDigest(name.slice(1), payloadOf(record)));
    }
  }
  const digests = new Digests(list);
  if (head?.total !== digests.total) throw corrupt(level.path, 'a digest is missing or outdated');
  return { digests, values: new ValueFiles(level.path, syncs, head) };
}

/** LevelDB keys and their records; `null` deletes one. */
export function* metadataChanges({
  digests,
  values,
}: Metadata): Generator<readonly [Buffer, Buffer | null]> {
  for (const [from, digest] of digests.takeChanges()) {
    const key = latin1(Keys.DIGEST + from);
    yield [key, digest === null ? null : encodeRecord(crc32c(key), encodeDigest(digest))];
  }
  const head: Head = { total: digests.total, ...values.state };
  const key = latin1(Keys.HEAD);
  yield [key, encodeRecord(crc32c(key), Buffer.from(JSON.stringify(head)))];
}
