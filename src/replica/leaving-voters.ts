/**
 * Tracks the *leaving voters*: those that a membership change by joint consensus has removed from
 * the member table, but that the cluster still needs. They keep running, and the other members keep
 * their addresses and accept their messages.
 *
 * The entry that leaves the joint configuration needs a majority of the old voters too. Even after
 * it is committed, a new voter that does not know so still needs their votes to win an election.
 * The leaving voters are therefore released only by the next conf change, whose commit shows that a
 * quorum of the new voters knows that the joint configuration has ended. The leader appends an
 * empty conf change for that purpose.
 *
 * The list is stored in a row that is local to the member, and is sent in the `data` of Raft
 * snapshots. It is kept out of the replicated rows, so that those stay the same as on members that
 * run an earlier release without this list.
 */

import type { EngineSnapshot, RowWrite } from '../base/ports.ts';
import { hexId, type MemberId, type RowKey } from '../base/types.ts';
import type { ConfState } from '../raft/messages.ts';
import type { PeerAddress } from '../raft/peers.ts';
import type { Members } from './apply/members.ts';
import { type GetRow, storedText } from './apply/position.ts';

/**
 * The key of the row that holds the leaving voters, as a JSON object that maps each member ID to
 * its peer URLs.
 */
const LEAVING_ROW = '!leavingVoters' as RowKey;
const SNAPSHOT_FIELD = /^\{(?:"BackendHash":\d+,)?"LeavingVoters":"([^"]*)",/;
const SNAPSHOT_FIELD_BYTES_MAX = 1024 * 1024;

export class LeavingVoters {
  #list: readonly PeerAddress[];
  #isStored = true;

  /**
   * Loads from the backend the list of voters that were removed but whose votes the cluster still
   * needs. A removed member that is an outgoing voter of Raft's joint configuration may be missing
   * from the stored record, for example after an upgrade from a release that did not write it. Such
   * a voter is listed without peer URLs.
   */
  constructor(get: GetRow, members: Pick<Members, 'removed'>, { votersOutgoing }: ConfState) {
    const urls: Record<string, string[]> = JSON.parse(storedText(get, LEAVING_ROW) || '{}');
    this.#list = [...members.removed()]
      .filter((id) => hexId(id) in urls || votersOutgoing.includes(id))
      .map((id) => ({ id, peerUrls: urls[hexId(id)] ?? [] }));
  }

  get list(): readonly PeerAddress[] {
    return this.#list;
  }

  has(id: MemberId): boolean {
    return this.#list.some((voter) => voter.id === id);
  }

  set(list: readonly PeerAddress[]): void {
    if (list.length + this.#list.length > 0) this.#isStored = false;
    this.#list = list;
  }

  /**
   * Returns the write that brings the backend's record of this list up to date, or nothing if the
   * list has not changed since the last call. The caller must include it in the next batch that is
   * written to the backend.
   */
  takeRows(): readonly RowWrite[] {
    if (this.#isStored) return [];
    this.#isStored = true;
    if (this.#list.length === 0) return [{ key: LEAVING_ROW, value: null }];
    const urls = Object.fromEntries(this.#list.map(({ id, peerUrls }) => [hexId(id), peerUrls]));
    return [{ key: LEAVING_ROW, value: Buffer.from(JSON.stringify(urls)) }];
  }
}

/**
 * Adds the leaving voters (removed, but still needed for their votes) that are stored in the
 * backend image `view` to a Raft snapshot's `data`, which is a JSON object, as the extra field
 * `LeavingVoters`. Go's etcd ignores that field.
 */
export async function withLeavingVoters(
  data: Uint8Array,
  view: EngineSnapshot,
): Promise<Uint8Array> {
  const [row] = await view.scan({ from: LEAVING_ROW, to: `${LEAVING_ROW}\0` as RowKey, limit: 1 });
  if (row === undefined) return data;
  const field = `{"LeavingVoters":"${Buffer.from(row.value).toString('base64')}",`;
  return Buffer.concat([Buffer.from(field), data.subarray(1)]);
}

/**
 * Returns the row that stores the `LeavingVoters` field of a received snapshot's `data`, or nothing
 * if the field is absent.
 */
export function leavingVoterRows(data: Uint8Array): readonly RowWrite[] {
  const head = Buffer.from(data.subarray(0, SNAPSHOT_FIELD_BYTES_MAX)).toString('latin1');
  const text = SNAPSHOT_FIELD.exec(head)?.[1];
  return text === undefined ? [] : [{ key: LEAVING_ROW, value: Buffer.from(text, 'base64') }];
}
