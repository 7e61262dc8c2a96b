/**
 * The voters that a joint change has removed from the member table, but that the cluster still
 * needs. They keep running, and the others keep their addresses and accept their messages.
 *
 * Leaving the joint configuration takes a majority of the old voters. A new voter asks for their
 * votes even after that, until it knows that the leaving entry is committed. So they are released
 * only by the next conf change, which tells that to a quorum. The leader appends an empty one.
 *
 * The list is in a member-local row and in the `data` of snapshots, so that the replicated rows are
 * those of releases that do not have it.
 */

import type { EngineSnapshot, RowWrite } from '../base/ports.ts';
import { hexId, type MemberId, type RowKey } from '../base/types.ts';
import type { ConfState } from '../raft/messages.ts';
import type { PeerAddress } from '../raft/peers.ts';
import type { Members } from './apply/members.ts';
import { type GetRow, storedText } from './apply/position.ts';

/** Holds a JSON object with the peer URLs by member ID. */
const LEAVING_ROW = '!leavingVoters' as RowKey;
const SNAPSHOT_FIELD = /^\{(?:"BackendHash":\d+,)?"LeavingVoters":"([^"]*)",/;
const SNAPSHOT_FIELD_BYTES_MAX = 1024 * 1024;

export class LeavingVoters {
  #list: readonly PeerAddress[];
  #isStored = true;

  /** An outgoing voter that the row lacks, as after an upgrade, is listed without URLs. */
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

  /** Returns the row to write with the next flush, if the list has changed since the last call. */
  takeRows(): readonly RowWrite[] {
    if (this.#isStored) return [];
    this.#isStored = true;
    if (this.#list.length === 0) return [{ key: LEAVING_ROW, value: null }];
    const urls = Object.fromEntries(this.#list.map(({ id, peerUrls }) => [hexId(id), peerUrls]));
    return [{ key: LEAVING_ROW, value: Buffer.from(JSON.stringify(urls)) }];
  }
}

/** Adds the view's row to the JSON object that is a snapshot's `data`. Other readers skip it. */
export async function withLeavingVoters(
  data: Uint8Array,
  view: EngineSnapshot,
): Promise<Uint8Array> {
  const [row] = await view.scan({ from: LEAVING_ROW, to: `${LEAVING_ROW}\0` as RowKey, limit: 1 });
  if (row === undefined) return data;
  const field = `{"LeavingVoters":"${Buffer.from(row.value).toString('base64')}",`;
  return Buffer.concat([Buffer.from(field), data.subarray(1)]);
}

/** Returns the row that a snapshot's `data` carries, if any. */
export function leavingVoterRows(data: Uint8Array): readonly RowWrite[] {
  const head = Buffer.from(data.subarray(0, SNAPSHOT_FIELD_BYTES_MAX)).toString('latin1');
  const text = SNAPSHOT_FIELD.exec(head)?.[1];
  return text === undefined ? [] : [{ key: LEAVING_ROW, value: Buffer.from(text, 'base64') }];
}
