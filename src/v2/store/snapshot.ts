/**
 * The v2 store in the `data` of a Raft snapshot, in the JSON format of etcd 3.4.
 *
 * etcd 3.6 panics on a snapshot with v2 keys. From cluster version 3.6 on, the store therefore goes
 * into the extra field `EtcdNode`, which Go ignores, and the usual fields hold only the members.
 */

import type { Steps } from '../../base/steps.ts';
import { lacksV2 } from '../../base/version.ts';
import type { Snapshot } from '../../raft/messages.ts';
import {
  clusterDirectory,
  type Membership,
  membershipStoreJson,
} from '../../replica/apply/members.ts';
import { v2Limits } from '../limits.ts';
import { History } from './history.ts';
import { formatTime, isBelow, KEYS, type KeyEvent, type Node, nameOf, parseTime } from './node.ts';
import { putMeta, putNode, type RowWriter } from './rows.ts';
import type { Contents } from './store.ts';

interface SavedNode {
  readonly Path: string;
  readonly CreatedIndex: number;
  readonly ModifiedIndex: number;
  readonly ExpireTime: string;
  readonly Value: string;
  readonly Children: Readonly<Record<string, SavedNode>> | null;
}

interface SavedStore {
  readonly Root?: SavedNode;
  readonly CurrentIndex?: number;
  readonly WatcherHub?: { readonly EventHistory: SavedHistory } | null;
  readonly EtcdNode?: SavedStore;
}

interface SavedHistory {
  readonly StartIndex: number;
  readonly Queue: { readonly Events: readonly (SavedEvent | null)[] };
}

type SavedEvent = KeyEvent & { readonly refresh?: boolean };

/** Yields the JSON text in small parts. An incomplete store saves the members only. */
export function* snapshotText(contents: Contents, members: Membership): Generator<string> {
  const membersOnly = Buffer.from(membershipStoreJson(members)).toString();
  if (contents.missedUpTo > 0) return yield membersOnly;
  const isHidden = lacksV2(members.clusterVersion);
  if (isHidden) yield `${membersOnly.slice(0, -1)},"EtcdNode":`;
  yield `{"Root":${nodeHead(contents.tree.root)}{"0":${JSON.stringify(clusterDirectory(members))}`;
  yield* descendantsText(contents.tree.root);
  yield `,"CurrentIndex":${contents.index},"CurrentVersion":2,"WatcherHub":{"EventHistory":`;
  yield* historyText(contents);
  yield isHidden ? '}}}' : '}}';
}

function nodeHead({ path, created, modified, expires, value }: Node): string {
  return (
    `{"Path":${JSON.stringify(path || '/')},"CreatedIndex":${created},` +
    `"ModifiedIndex":${modified},"ExpireTime":"${formatTime(expires)}",` +
    `"Value":${JSON.stringify(value)},"Children":`
  );
}

/**
 * Yields the JSON of the root's descendants. It avoids recursion, because Go members accept keys of
 * any depth.
 */
function* descendantsText(root: Node): Generator<string> {
  const open = [root.children?.values()];
  let separator = ',';
  while (open.length > 0) {
    const node = open.at(-1)?.next().value;
    if (node === undefined) {
      open.pop();
      yield '}}';
    } else {
      yield `${separator}${JSON.stringify(nameOf(node.path))}:${nodeHead(node)}`;
      yield node.children === null ? 'null}' : '{';
      if (node.children !== null) open.push(node.children.values());
    }
    separator = node?.children ? '' : ',';
  }
}

/**
 * Yields the event history as JSON. etcd finds events by their offset in a ring buffer, so an index
 * without an event gets a placeholder.
 */
function* historyText({ events, historyStart, index }: Contents): Generator<string> {
  const capacity = v2Limits.historyEventsMax;
  const size = index - historyStart + 1;
  const byIndex = new Map(events.map(({ event }) => [event.node.modifiedIndex, event]));
  yield `{"StartIndex":${historyStart},"LastIndex":${index},"Queue":{"Size":${size},"Front":0,`;
  yield `"Back":${size % capacity},"Capacity":${capacity},"Events":[`;
  for (let slot = 0; slot < capacity; slot++) {
    const modifiedIndex = historyStart + slot;
    const event = byIndex.get(modifiedIndex) ?? {
      action: 'set',
      node: { key: '/0', modifiedIndex, createdIndex: modifiedIndex },
    };
    yield (slot === 0 ? '' : ',') + JSON.stringify(slot < size ? withDefaults(event) : null);
  }
  yield ']}}';
}

/**
 * Fills in an event's optional fields. Go decodes a snapshot into its existing event objects, so an
 * omitted field would keep its old value.
 */
function withDefaults({ action, node, prevNode }: KeyEvent): object {
  const defaults = { value: null, dir: false, expiration: null, ttl: 0 };
  return {
    action,
    node: { ...defaults, ...node },
    prevNode: prevNode ? { ...defaults, ...prevNode } : null,
    refresh: false,
  };
}

function withoutDefaults({ action, node, prevNode }: SavedEvent): KeyEvent {
  const strip = (saved: KeyEvent['node']): KeyEvent['node'] => ({
    ...saved,
    value: saved.value ?? undefined,
    dir: saved.dir || undefined,
    expiration: saved.expiration ?? undefined,
    ttl: saved.ttl || undefined,
  });
  return { action, node: strip(node), prevNode: prevNode ? strip(prevNode) : undefined };
}

/** Stages the v2 store of a Raft snapshot as rows. Does nothing if the snapshot has no v2 store. */
export function* restoreRows(rows: RowWriter, { data }: Snapshot): Steps<void> {
  const outer: SavedStore = data.length === 0 ? {} : JSON.parse(Buffer.from(data).toString());
  const { Root, CurrentIndex: index = 0, WatcherHub } = outer.EtcdNode ?? outer;
  const { 0: cluster, ...directories } = Root?.Children ?? {};
  const version = cluster?.Children?.['version']?.Value ?? '';
  if (!WatcherHub || (outer.EtcdNode === undefined && lacksV2(version))) return;
  const pending = [directories];
  for (const children of pending) {
    for (const saved of Object.values(children)) {
      if (saved.Children !== null) pending.push(saved.Children);
      if (saved.Path !== KEYS) putNode(rows, nodeOf(saved));
      yield;
    }
  }
  const { StartIndex, Queue } = WatcherHub.EventHistory;
  const history = new History(rows, Math.max(1, StartIndex), []);
  const events = Queue.Events.filter((event) => event !== null)
    .filter(({ refresh, node }) => refresh !== true && isBelow(node.key, KEYS))
    .sort((a, b) => a.node.modifiedIndex - b.node.modifiedIndex);
  for (const event of events) {
    history.add(event.node.modifiedIndex, withoutDefaults(event));
    yield;
  }
  putMeta(rows, { index, historyStart: history.start, missedUpTo: 0 });
}

function nodeOf(saved: SavedNode): Node {
  return {
    path: saved.Path,
    value: saved.Value,
    children: saved.Children === null ? null : new Map(),
    created: saved.CreatedIndex,
    modified: saved.ModifiedIndex,
    expires: parseTime(saved.ExpireTime),
  };
}
