/**
 * Reads and encodes the backend's *applied position*: the index and term of the last applied entry
 * (etcd's consistent index and term), and Raft's configuration at that entry. Each of the three is
 * one row. They are written in the same batch as the data that they describe, so after a crash they
 * show exactly which entries the backend contains.
 *
 * The cluster's downgrade status and the index of the last received snapshot are also encoded here.
 */

import { assert } from '../../base/assert.ts';
import { buckets, metaRows, rowKey } from '../../base/buckets.ts';
import { readU64BE, u64Key } from '../../base/bytes.ts';
import type { DurableRows, RowWrite } from '../../base/ports.ts';
import { EMPTY_BYTES, type Index, type MemberId, type RowKey } from '../../base/types.ts';
import { goJson } from '../../go-forms/json-text.ts';
import { EMPTY_CONF_STATE } from '../../raft/membership.ts';
import type { ConfState, SnapshotMetadata } from '../../raft/messages.ts';

export type GetRow = DurableRows['get'];

export function positionRows({ index, term, confState }: SnapshotMetadata): readonly RowWrite[] {
  return [
    { key: metaRows.consistentIndex, value: Buffer.from(u64Key(index), 'latin1') },
    { key: metaRows.term, value: Buffer.from(u64Key(term), 'latin1') },
    { key: metaRows.confState, value: Buffer.from(confStateJson(confState)) },
  ];
}

/**
 * Reads the index and term of the last applied entry from the backend, and Raft's configuration at
 * that entry. The index is 0 if nothing was ever applied.
 */
export function storedPosition(get: GetRow): SnapshotMetadata {
  const index = storedNumber(get, metaRows.consistentIndex);
  if (index === 0) return { index, term: 0, confState: EMPTY_CONF_STATE };
  return { index, term: storedNumber(get, metaRows.term), confState: storedConfState(get) };
}

export function storedNumber(get: GetRow, key: RowKey): number {
  const bytes = get(key);
  return bytes === null ? 0 : readU64BE(Buffer.from(bytes).toString('latin1'), 0);
}

export function storedText(get: GetRow, key: RowKey): string {
  return Buffer.from(get(key) ?? EMPTY_BYTES).toString('utf8');
}

/**
 * Returns the index of the last snapshot that this member received from a peer, or 0 if there was
 * none. A snapshot is installed in the backend before its record is written to the WAL. So if this
 * index equals the applied index, the member may have crashed in between, and the WAL may lack that
 * record.
 */
export function receivedIndex(get: GetRow): Index {
  return storedNumber(get, RECEIVED_ROW);
}

export function receivedRow(index: Index): RowWrite {
  return { key: RECEIVED_ROW, value: Buffer.from(u64Key(index), 'latin1') };
}

/**
 * The backend key under which the index of the last received snapshot is stored. It is local to
 * this member: the `!` sorts before all of etcd's buckets, so the record is not sent in snapshots,
 * and does not count towards the backend's stored record count and size.
 */
const RECEIVED_ROW = '!receivedIndex' as RowKey;

/** Encodes the configuration in etcd's JSON format. */
function confStateJson(state: ConfState): string {
  const ids = (list: ConfState['voters']): string => `[${list.join(',')}]`;
  const parts = [`"voters":${ids(state.voters)}`];
  if (state.learners.length > 0) parts.push(`"learners":${ids(state.learners)}`);
  if (state.votersOutgoing.length > 0) parts.push(`"voters_outgoing":${ids(state.votersOutgoing)}`);
  if (state.learnersNext.length > 0) parts.push(`"learners_next":${ids(state.learnersNext)}`);
  parts.push(`"auto_leave":${state.autoLeave}`);
  return `{${parts.join(',')}}`;
}

/**
 * Parses Raft's configuration from its JSON in the `meta` bucket. It uses regular expressions,
 * because `JSON.parse` would round member IDs above 2^53.
 */
function storedConfState(get: GetRow): ConfState {
  const text = storedText(get, metaRows.confState);
  assert(text !== '', 'a database that has applied entries knows its configuration');
  const ids = (name: string): MemberId[] => {
    const list = new RegExp(`"${name}":\\[([0-9,]*)\\]`).exec(text)?.[1] ?? '';
    return list === '' ? [] : list.split(',').map((id) => BigInt(id) as MemberId);
  };
  return {
    voters: ids('voters'),
    learners: ids('learners'),
    votersOutgoing: ids('voters_outgoing'),
    learnersNext: ids('learners_next'),
    autoLeave: text.includes('"auto_leave":true'),
  };
}

/** The cluster's downgrade status, stored as etcd's JSON in the `cluster` bucket. */
export interface DowngradeInfo {
  readonly enabled: boolean;
  /** A version such as `3.6.0`, or empty if no downgrade is enabled. */
  readonly targetVersion: string;
}

export const NO_DOWNGRADE: DowngradeInfo = { enabled: false, targetVersion: '' };

export const downgradeRow = rowKey(buckets.cluster, 'downgrade');

export function downgradeJson({ enabled, targetVersion }: DowngradeInfo): string {
  return `{"target-version":${goJson(targetVersion)},"enabled":${enabled}}`;
}

/** Reads the downgrade status from the backend. Throws if the stored JSON is malformed. */
export function storedDowngrade(get: GetRow): DowngradeInfo {
  const text = storedText(get, downgradeRow);
  if (text === '') return NO_DOWNGRADE;
  const { enabled, 'target-version': targetVersion = '' } = JSON.parse(text) as {
    readonly enabled?: unknown;
    readonly 'target-version'?: unknown;
  };
  assert(typeof targetVersion === 'string', 'a downgrade has a target');
  return { enabled: enabled === true, targetVersion };
}
