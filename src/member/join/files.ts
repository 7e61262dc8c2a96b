/**
 * Everything that `--ext-join` reads and writes in the data directory:
 *
 * - The join record (`member/joining`), which lets an interrupted join or replacement continue.
 * - The bootstrap token (`member/founding`), a random value on which the initial members agree
 *   before they bootstrap a cluster (`bootstrap-agreement.ts`).
 * - The cluster ID and member ID that can still be read from a damaged WAL or backend.
 * - The `set-aside-N` directories, into which a member that replaces itself moves its old data.
 */

import { bucketRange, buckets, keyInBucket } from '../../base/buckets.ts';
import { closing } from '../../base/closing.ts';
import { crc32c } from '../../base/crc32c.ts';
import { errorCode } from '../../base/errors.ts';
import type { Disk } from '../../base/ports.ts';
import { type ClusterId, hexId, type MemberId } from '../../base/types.ts';
import { decodeWalMetadata, type WalMetadata } from '../../codec/walpb.ts';
import { DecodeError } from '../../codec/wire.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';
import { type Member, memberOf } from '../../replica/apply/members.ts';
import { decodeRecord, frameAt, RecordType } from '../../wal/record.ts';
import { listSegments } from '../../wal/scan.ts';
import type { Backends } from '../ports.ts';
import { BOOTSTRAP_TOKEN } from './bootstrap-agreement.ts';

/**
 * The *join record*: the contents of the file `member/joining`, which marks a join as unfinished
 * across restarts. The file is written just before this member's first membership change, and is
 * deleted once the member is a voter.
 */
export interface JoinRecord {
  readonly clusterId: ClusterId;
  /**
   * Set while this member gives up its unusable data and its old ID, in order to rejoin the cluster
   * under a new ID. It is set just before the old ID, `memberId`, is removed from the cluster. It
   * is cleared once the old data has been moved into the directory named `aside`.
   */
  readonly replacing: { readonly memberId: MemberId; readonly aside: string } | null;
}

const TOKEN = 'founding';
const RECORD = 'joining';
const RECORD_FORMAT = /^cluster ([\da-f]{1,16})(?: replacing ([\da-f]{1,16}) (set-aside-\d+))?\n$/;
const ASIDE = /^set-aside-(\d+)$/;
/**
 * How many bytes are read from the start of a file. This is enough for the whole file
 * `member/joining`, and for the first two frames of a WAL segment, the second of which holds the
 * cluster and member IDs.
 */
const HEAD_BYTES = 256;

export class JoinFiles {
  readonly #disk: Disk;
  readonly #config: Settings;
  readonly #memberDir: string;

  constructor(disk: Disk, config: Settings) {
    this.#disk = disk;
    this.#config = config;
    this.#memberDir = effective(config).memberDir;
  }

  /**
   * Reads the file `member/joining`, which records that this member has begun to join a cluster and
   * is not a voter yet. Returns `null` if the file does not exist or cannot be parsed.
   */
  async readRecord(): Promise<JoinRecord | null> {
    const [, cluster, member, aside] = RECORD_FORMAT.exec(await this.#read(RECORD)) ?? [];
    if (cluster === undefined) return null;
    return {
      clusterId: BigInt(`0x${cluster}`) as ClusterId,
      replacing:
        aside === undefined ? null : { memberId: BigInt(`0x${member}`) as MemberId, aside },
    };
  }

  writeRecord(record: JoinRecord | null): Promise<void> {
    const old = record?.replacing;
    const rest = old ? ` replacing ${hexId(old.memberId)} ${old.aside}` : '';
    return this.#write(RECORD, record && `cluster ${hexId(record.clusterId)}${rest}\n`);
  }

  /**
   * Reads the bootstrap token, the random value from which the initial members derive a new
   * cluster's IDs. Returns `null` if its file does not exist or cannot be parsed.
   */
  async readToken(): Promise<string | null> {
    return BOOTSTRAP_TOKEN.exec(await this.#read(TOKEN))?.[0] ?? null;
  }

  writeToken(token: string | null): Promise<void> {
    return this.#write(TOKEN, token);
  }

  async #read(name: string): Promise<string> {
    if (!(await this.#disk.list(this.#memberDir)).includes(name)) return '';
    return (await this.#head(`${this.#memberDir}/${name}`)).toString();
  }

  /**
   * Replaces a file in the member directory atomically and durably. A `text` of `null` deletes it.
   */
  async #write(name: string, text: string | null): Promise<void> {
    const path = `${this.#memberDir}/${name}`;
    if (text === null) await this.#disk.remove(path);
    else {
      await this.#disk.remove(`${path}.tmp`);
      {
        await using file = closing(await this.#disk.open(`${path}.tmp`, 'create'));
        file.write(0, Buffer.from(text));
        await file.sync();
      }
      await this.#disk.rename(`${path}.tmp`, path);
    }
    await this.#disk.syncDir(this.#memberDir);
  }

  /**
   * Returns the cluster ID and member ID from the newest WAL segment whose header is intact, or
   * `null` if there is no such segment.
   */
  async walIdentity(): Promise<WalMetadata | null> {
    const { walDir } = effective(this.#config);
    for (const { file } of (await listSegments(this.#disk, walDir)).toReversed()) {
      const metadata = metadataIn(await this.#head(`${walDir}/${file}`));
      if (metadata !== null) return metadata;
    }
    return null;
  }

  /** Returns those entries of the member list that can still be read from a damaged backend. */
  async backendMembers(backends: Backends): Promise<readonly Member[]> {
    const backend = await backends.openDamaged(`${effective(this.#config).snapDir}/db`);
    const members: Member[] = [];
    for await (const row of backend?.rows(bucketRange(buckets.members)) ?? []) {
      const value = await backend?.valueOf(row);
      const id = BigInt(`0x${keyInBucket(row.key)}`) as MemberId;
      if (value) members.push(memberOf(value.toString(), id));
    }
    return members;
  }

  /**
   * Each time that this member rejoins its cluster under a new ID, it moves its old data into a
   * directory `set-aside-N`. Returns the names of the existing ones (`kept`), and the name to use
   * the next time (`next`).
   */
  async asides(): Promise<{ readonly kept: readonly string[]; readonly next: string }> {
    const kept = (await this.#disk.list(this.#config.dataDir)).filter((name) => ASIDE.test(name));
    const last = Math.max(0, ...kept.map((name) => Number(ASIDE.exec(name)?.[1])));
    return { kept, next: `set-aside-${last + 1}` };
  }

  /**
   * Moves the member's WAL, backend and other files into the subdirectory `aside` of the data
   * directory. That subdirectory gets the layout of a data directory, so that etcdutl can read it.
   * After an interruption, calling this again moves the remaining files. Only the contents of the
   * member, WAL and snapshot directories are moved, because those directories may be mount points
   * or symbolic links. Returns the paths of the directories that now hold the old data.
   */
  async setAside(aside: string): Promise<readonly string[]> {
    const { dataDir } = this.#config;
    const { snapDir, walDir } = effective(this.#config);
    const root = `${dataDir}/${aside}`;
    const target = `${root}/member`;
    const made = [root, target, `${target}/wal`, `${target}/snap`];
    for (const dir of made) await this.#disk.makeDir(dir);
    for (const dir of [dataDir, root, target]) await this.#disk.syncDir(dir);
    const stays = (name: string): boolean =>
      ['lock', 'snap', 'wal', RECORD].includes(name) ||
      `${walDir}/`.startsWith(`${this.#memberDir}/${name}/`);
    const elsewhere = [
      await this.#move(walDir, `${target}/wal`, aside, (name) => /\.(wal|tmp|broken)$/.test(name)),
      await this.#move(snapDir, `${target}/snap`, aside, () => true),
      await this.#move(this.#memberDir, target, aside, (name) => !stays(name)),
    ];
    return [root, ...elsewhere.flat()];
  }

  /**
   * Moves the files that `isData` selects from the directory `from` to the directory `to`. A rename
   * cannot cross file systems, so if `to` is on another one, the files go into the subdirectory
   * `aside` of `from` instead. Returns a list with the path of that subdirectory if it was used,
   * and otherwise an empty list.
   */
  async #move(from: string, to: string, aside: string, isData: (name: string) => boolean) {
    const names = (await this.#disk.list(from)).filter(
      (name) => isData(name) && name !== 'lost+found' && !ASIDE.test(name),
    );
    const moveAll = async (dir: string): Promise<void> => {
      const taken = await this.#disk.list(dir);
      for (const name of names) {
        let unused = name;
        for (let number = 2; taken.includes(unused); number++) unused = `${name}.${number}`;
        await this.#disk.rename(`${from}/${name}`, `${dir}/${unused}`);
      }
      for (const changed of [dir, from]) await this.#disk.syncDir(changed);
    };
    try {
      if (names.length > 0) await moveAll(to);
      return [];
    } catch (error) {
      if (errorCode(error) !== 'EXDEV') throw error;
      await this.#disk.makeDir(`${from}/${aside}`);
      await this.#disk.syncDir(from);
      await moveAll(`${from}/${aside}`);
      return [`${from}/${aside}`];
    }
  }

  async #head(path: string): Promise<Buffer> {
    const file = await this.#disk.open(path, 'read');
    return Buffer.from(await file.read(0, HEAD_BYTES).finally(() => file.close()));
  }
}

/**
 * Decodes the cluster ID and member ID from the first bytes of a WAL segment, or returns `null` if
 * those bytes are damaged. A segment's first record holds the running CRC of the earlier segments,
 * and its second record holds the metadata with the IDs.
 */
function metadataIn(head: Buffer): WalMetadata | null {
  const first = frameAt(head, 0);
  const second = first.kind === 'frame' ? frameAt(head, first.end) : first;
  if (first.kind !== 'frame' || second.kind !== 'frame') return null;
  try {
    const { type, crc, data } = decodeRecord(second.record);
    const isIntact = crc === crc32c(data, decodeRecord(first.record).crc);
    return type === RecordType.METADATA && isIntact ? decodeWalMetadata(data) : null;
  } catch (error) {
    if (error instanceof DecodeError) return null;
    throw error;
  }
}
