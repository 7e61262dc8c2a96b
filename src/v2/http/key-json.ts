/** Renders v2 events, errors and directory listings as etcd's JSON. */

import { sorted } from '../../base/steps.ts';
import type { KeyError } from '../store/errors.ts';
import { describe, type EventNode, KEYS, type KeyEvent, type Node } from '../store/node.ts';
import { toJson } from './call.ts';
import type { KeyRequest } from './key-request.ts';

/** Estimated JSON size of a listed node, excluding its key and value. */
const NODE_TEXT_BYTES = 100;

export function eventJson({ action, node, prevNode }: KeyEvent): string {
  const previous = prevNode === undefined ? '' : `,"prevNode":${head(prevNode)}${tail(prevNode)}`;
  return `{"action":"${action}","node":${head(node)}${tail(node)}${previous}}\n`;
}

export function errorJson({ errorCode, message, cause, index }: KeyError): string {
  const shown = cause.startsWith(KEYS) ? cause.slice(KEYS.length) : cause;
  return `${toJson({ errorCode, message, cause: shown || undefined, index })}\n`;
}

/** Renders a node's JSON fields that precede its `nodes` array. */
function head({ key, value, dir, expiration, ttl }: EventNode): string {
  let text = key === KEYS ? '{' : `{"key":${toJson(key.slice(KEYS.length))}`;
  if (value !== undefined) text += `,"value":${toJson(value)}`;
  if (dir) text += key === KEYS ? '"dir":true' : ',"dir":true';
  if (expiration !== undefined) text += `,"expiration":"${expiration}"`;
  return ttl ? `${text},"ttl":${ttl}` : text;
}

function tail({ modifiedIndex, createdIndex }: EventNode): string {
  return modifiedIndex === 0
    ? '}'
    : `,"modifiedIndex":${modifiedIndex},"createdIndex":${createdIndex}}`;
}

/** Estimates the size of a listing. It stops counting beyond `bytesMax`. */
export function listingBytes(top: Node, recursive: boolean, bytesMax: number): number {
  let bytes = top.value.length;
  const directories = [top];
  for (const { children } of directories) {
    for (const child of children?.values() ?? []) {
      bytes += NODE_TEXT_BYTES + child.path.length + child.value.length;
      if (bytes > bytesMax) return bytes;
      if (recursive && child.children !== null) directories.push(child);
    }
  }
  return bytes;
}

/**
 * Yields the JSON response to a GET in small parts. During sorting it yields empty strings, so that
 * the caller can pause.
 */
export function* listingJson(
  top: Node,
  request: Pick<KeyRequest, 'recursive' | 'sorted'>,
  nowMs: number,
  childrenOf: (node: Node) => readonly Node[],
): Generator<string> {
  const open = [{ nodes: [top].values(), end: '}\n' }];
  let before = '{"action":"get","node":';
  for (let level = open.at(-1); level !== undefined; level = open.at(-1)) {
    const node = level.nodes.next().value;
    if (node === undefined) {
      open.pop();
      yield level.end;
      continue;
    }
    const shown = describe(node, nowMs);
    const all = request.recursive || node === top ? childrenOf(node) : [];
    const visible = all.filter(({ path }) => path[node.path.length + 1] !== '_');
    yield before + head(shown) + (visible.length === 0 ? tail(shown) : '');
    before = visible.length === 0 ? ',' : ',"nodes":[';
    if (visible.length === 0) continue;
    const nodes = request.sorted && visible.length > 1 ? yield* sortByPath(visible) : visible;
    open.push({ nodes: nodes.values(), end: `]${tail(shown)}` });
  }
}

function* sortByPath(nodes: readonly Node[]): Generator<string, readonly Node[]> {
  const steps = sorted(nodes, (a, b) => compareUtf8(a.path, b.path));
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
    yield '';
  }
}

/**
 * Compares strings in UTF-8 byte order. JavaScript's UTF-16 order differs from that only if both
 * strings have code units of 0xD800 or above.
 */
function compareUtf8(a: string, b: string): number {
  const high = /[\ud800-\uffff]/;
  if (high.test(a) && high.test(b)) return Buffer.compare(Buffer.from(a), Buffer.from(b));
  return a < b ? -1 : 1;
}
