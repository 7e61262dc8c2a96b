/**
 * The rows of the v2 store, all within `V2_ROWS`. Their values are JSON.
 *
 *   vh<index mod 1000>   an event of the history
 *   vm                   [index, historyStart, missedUpTo]
 *   vn<path>             [value, or null for a directory; created; modified; expires]
 *
 * A directory sorts before its children, so the tree is rebuilt in one pass.
 */

import type { Rows, RuntimePorts } from '../../base/ports.ts';
import type { Index, RowKey } from '../../base/types.ts';
import { V2_ROWS } from '../../replica/apply/v2-port.ts';
import { v2Limits } from '../limits.ts';
import type { KeyEvent, Node } from './node.ts';

export type RowWriter = Pick<Rows, 'put' | 'delete'>;

export interface Meta {
  /** The store's current index, which responses report as `X-Etcd-Index`. */
  readonly index: number;
  /** The oldest index that `waitIndex` accepts. */
  readonly historyStart: number;
  /** The Raft index up to which this member may have missed v2 entries; 0 if it missed none. */
  readonly missedUpTo: Index;
}

export interface RowReader {
  node(node: Node): void;
  event(event: KeyEvent, bytes: number): void;
}

const META_ROW = 'vm' as RowKey;

function nodeRow(path: string): RowKey {
  return `vn${Buffer.from(path).toString('latin1')}` as RowKey;
}

export function eventRow({ node }: KeyEvent): RowKey {
  return `vh${node.modifiedIndex % v2Limits.historyEventsMax}` as RowKey;
}

export function putMeta(rows: RowWriter, { index, historyStart, missedUpTo }: Meta): void {
  rows.put(META_ROW, Buffer.from(`[${index},${historyStart},${missedUpTo}]`));
}

function nodeJson({ value, children, created, modified, expires }: Node): string {
  return JSON.stringify([children === null ? value : null, created, modified, String(expires)]);
}

export function putNode(rows: RowWriter, node: Node): void {
  rows.put(nodeRow(node.path), Buffer.from(nodeJson(node)));
}

/**
 * Deletes a node's row. It passes the row's size along, which saves one backend read per key when a
 * directory is deleted.
 */
export function deleteNode(rows: RowWriter, node: Node): void {
  rows.delete(nodeRow(node.path), Buffer.byteLength(nodeJson(node)));
}

/** Stages an event's row, and returns the row's size. */
export function putEvent(rows: RowWriter, event: KeyEvent): number {
  const value = Buffer.from(JSON.stringify(event));
  rows.put(eventRow(event), value);
  return value.length;
}

/** Loads the v2 store's contents from the rows, or resolves with `null` if there is no store. */
export async function readRows(
  rows: Pick<Rows, 'walk'>,
  reader: RowReader,
  yieldToLoop: RuntimePorts['yieldToLoop'],
): Promise<Meta | null> {
  let meta: Meta | null = null;
  for await (const page of rows.walk(V2_ROWS)) {
    for (const row of page) {
      const json: unknown = JSON.parse(Buffer.from(row.value).toString());
      if (row.key === META_ROW) {
        const [index, historyStart, missedUpTo] = json as [number, number, Index];
        meta = { index, historyStart, missedUpTo };
      } else if (row.key.startsWith('vh')) {
        reader.event(json as KeyEvent, row.value.length);
      } else {
        const [value, created, modified, expires] = json as [string | null, number, number, string];
        const path = Buffer.from(row.key.slice(2), 'latin1').toString();
        const children = value === null ? new Map() : null;
        reader.node({
          path,
          value: value ?? '',
          children,
          created,
          modified,
          expires: BigInt(expires),
        });
      }
    }
    await yieldToLoop();
  }
  return meta;
}
