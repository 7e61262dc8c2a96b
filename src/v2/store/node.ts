/** Nodes and events of the v2 store, and their paths and timestamps. */

import { posix } from 'node:path';

/** etcd: the top-level directories for client keys and for users and roles. */
export const KEYS = '/1';
export const AUTH = '/2';
export const NS_PER_MS = 1_000_000n;

/**
 * A v2 file or directory. A write replaces the node instead of mutating it, so a reader may keep a
 * node while writes continue. Only `children` is mutated.
 */
export interface Node {
  readonly path: string;
  readonly value: string;
  /** A directory's children, keyed by full path. `null` for a file. */
  readonly children: Map<string, Node> | null;
  readonly created: number;
  readonly modified: number;
  /** The expiry time in Unix nanoseconds; 0 if the node has no TTL. */
  readonly expires: bigint;
}

/** A node as it appears in etcd's JSON events. `key` includes the internal prefix, such as `/1`. */
export interface EventNode {
  readonly key: string;
  readonly value?: string | undefined;
  readonly dir?: true | undefined;
  readonly expiration?: string | undefined;
  readonly ttl?: number | undefined;
  readonly modifiedIndex: number;
  readonly createdIndex: number;
}

export interface KeyEvent {
  readonly action:
    | 'set'
    | 'create'
    | 'update'
    | 'compareAndSwap'
    | 'delete'
    | 'compareAndDelete'
    | 'expire';
  readonly node: EventNode;
  readonly prevNode?: EventNode | undefined;
}

export function describe(node: Node, nowMs: number): EventNode {
  const { path, value, children, expires } = node;
  return {
    key: path,
    value: children === null ? value : undefined,
    dir: children === null ? undefined : true,
    expiration: expires === 0n ? undefined : formatTime(expires),
    ttl: expires === 0n ? undefined : Math.ceil((Number(expires / NS_PER_MS) - nowMs) / 1000),
    modifiedIndex: node.modified,
    createdIndex: node.created,
  };
}

/** Resolves dots and repeated slashes, and drops a trailing slash. */
export function cleanPath(path: string): string {
  return /^[^/]|\/[/.]|\/$|^$/.test(path) ? posix.resolve('/', path) : path;
}

/** Returns the parent's path, or '' for a top-level directory. */
export function parentOf(path: string): string {
  return path.slice(0, path.lastIndexOf('/'));
}

export function nameOf(path: string): string {
  return path.slice(path.lastIndexOf('/') + 1);
}

export function isBelow(path: string, directory: string): boolean {
  return path[directory.length] === '/' && path.startsWith(directory);
}

/** Go's zero time, which stands for no TTL. */
const NEVER = '0001-01-01T00:00:00Z';

/** RFC 3339 with nanoseconds and no trailing zeros, as Go prints it. */
export function formatTime(ns: bigint): string {
  if (ns === 0n) return NEVER;
  const rest = ((ns % NS_PER_MS) + NS_PER_MS) % NS_PER_MS;
  const upToMs = new Date(Number((ns - rest) / NS_PER_MS)).toISOString().slice(0, -1);
  return `${(upToMs + String(rest).padStart(6, '0')).replace(/\.?0+$/, '')}Z`;
}

export function parseTime(text: string): bigint {
  if (text === NEVER) return 0n;
  const [fraction = ''] = /\.\d+/.exec(text) ?? [];
  const ms = Date.parse(text.replace(fraction, ''));
  return BigInt(ms) * NS_PER_MS + BigInt(fraction.slice(1).padEnd(9, '0'));
}
