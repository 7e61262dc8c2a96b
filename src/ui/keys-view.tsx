/** The keys view: a tree of the keys that the user may read, next to the selected key's pane. */

import { useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { type Bytes, bytesOf, type Span, shown, textOf } from './bytes.ts';
import { mayLeave } from './draft.ts';
import { Editor } from './editor.tsx';
import type { Gateway, Status } from './gateway.ts';
import { KeyPane } from './key-pane.tsx';
import { focused, useShortcuts } from './parts.tsx';
import { Progress, useQuery } from './query.tsx';
import { type Folder, type Leaf, Tree } from './tree.ts';
import { TreeView } from './tree-view.tsx';

/** The tree refreshes automatically up to this many rows. A larger one shows a reload button. */
const AUTO_REFRESH_ROWS_MAX = 2000;

interface KeysViewProps {
  readonly gateway: Gateway;
  /** The member's latest status. The tree is refreshed if it is of another revision. */
  readonly status: Status | null;
  readonly selected: Bytes | null;
  readonly onSelect: (key: Bytes | null) => void;
}

export function KeysView(props: KeysViewProps) {
  const spans = useQuery(() => props.gateway.readable(), props.gateway);
  return spans.data === null ? <Progress of={spans} /> : <Keys {...props} spans={spans.data} />;
}

/** Returns the tree of the keys that start with `prefix`, and keeps it current. */
function useTree({ gateway, status }: KeysViewProps, spans: readonly Span[], prefix: Bytes) {
  const tree = useMemo(
    () => new Tree((span, limit) => gateway.keys(span, limit), spans, prefix),
    [JSON.stringify(spans), prefix],
  );
  /** The signal of the latest load, which aborts when that load ends. */
  const loading = useRef<AbortSignal | null>(null);
  const query = useQuery(async (_show, signal) => {
    loading.current = signal;
    await (tree.root.revision === 0 ? tree.more(tree.root) : tree.refresh(signal));
    return tree;
  }, tree);
  const { revision } = tree.root;
  const isBehind = status !== null && revision !== 0 && status.revision !== revision;
  const isLarge = tree.rows.length > AUTO_REFRESH_ROWS_MAX;
  useEffect(() => {
    const isIdle = loading.current?.aborted === true && query.errorText === null;
    if (isBehind && !isLarge && isIdle) query.refetch();
  }, [status]);
  return { tree, query, isStale: isBehind && isLarge };
}

function Keys({ spans, ...props }: KeysViewProps & { spans: readonly Span[] }) {
  const { gateway, selected, onSelect } = props;
  const [filter, setFilter] = useState('');
  const { tree, query, isStale } = useTree(props, spans, bytesOf(filter));
  const [folder, setFolder] = useState<Bytes>('');
  const [isNew, setNew] = useState(false);
  useLayoutEffect(() => setNew(false), [selected]);
  const search = useRef<HTMLInputElement>(null);
  const [searches, setSearches] = useState(0);
  const beginNew = (): void => setNew(isNew || mayLeave());
  useShortcuts({ '/': () => search.current?.focus(), n: beginNew });
  const select = ({ kind, path }: Leaf | Folder): boolean => {
    if (kind === 'folder') setFolder(path);
    if (kind === 'folder' || (path === selected && !isNew)) return true;
    if (!mayLeave()) return false;
    setNew(false);
    onSelect(path);
    return true;
  };
  return (
    <div class={`split ${selected !== null || isNew ? 'with-pane' : ''}`}>
      <section class="list" aria-label="Keys">
        <header>
          <input
            ref={search}
            type="search"
            placeholder="Key prefix…  /"
            aria-label="Key prefix"
            value={filter}
            spellcheck={false}
            autocapitalize="none"
            onInput={({ currentTarget }) => setFilter(currentTarget.value)}
            onKeyDown={onEnter(() => setSearches(searches + 1))}
          />
          <button type="button" title="n" onClick={beginNew}>
            New
          </button>
        </header>
        {/* The tree has its own row for keys that are loading. */}
        <Progress of={{ ...query, data: tree }} />
        {isStale && (
          <button type="button" class="stale" onClick={query.refetch}>
            Keys have changed: reload
          </button>
        )}
        {tree.rows.length === 0 && <p class="empty">{emptyText(spans, filter, gateway.user)}</p>}
        <TreeView {...{ tree, selected, searches }} onError={query.refetch} onSelect={select} />
      </section>
      {isNew ? (
        <NewKey
          gateway={gateway}
          folder={folder}
          onDone={(key) => {
            setNew(false);
            if (key === null) return;
            onSelect(key);
            query.refetch();
          }}
        />
      ) : selected === null ? (
        <Hints />
      ) : (
        <KeyPane
          key={selected}
          gateway={gateway}
          path={selected}
          onChange={query.refetch}
          onClose={() => onSelect(null)}
        />
      )}
    </div>
  );
}

/** Returns a key handler. An Enter that ends the composition of a character does not count. */
function onEnter(action: () => void): (event: KeyboardEvent) => void {
  return (event) => {
    if (event.key !== 'Enter' || event.isComposing) return;
    event.preventDefault();
    action();
  };
}

function emptyText(spans: readonly Span[], filter: string, user: string | null): string {
  if (spans.length === 0) return 'You do not have permission to read any keys.';
  const keys = user === null ? 'keys' : 'keys that you may read';
  return `There are no ${keys}${filter === '' ? '' : ` with the prefix ${filter}`}.`;
}

const SHORTCUTS = [
  ['↑ ↓ ← →', 'navigate'],
  ['/', 'search by prefix'],
  ['n', 'new key'],
  ['v  h  e', 'value, history, edit'],
] as const;

function Hints() {
  return (
    <section class="empty" aria-label="Shortcuts">
      <p>Choose a key to see its value.</p>
      <dl class="shortcuts">
        {SHORTCUTS.map(([keys, effect]) => (
          <>
            <dt>{keys}</dt>
            <dd>{effect}</dd>
          </>
        ))}
      </dl>
    </section>
  );
}

interface NewKeyProps {
  readonly gateway: Gateway;
  /** The prefix with which the key field is prefilled. */
  readonly folder: Bytes;
  readonly onDone: (key: Bytes | null) => void;
}

function NewKey({ gateway, folder, onDone }: NewKeyProps) {
  // The field would hide a line break in the folder's name.
  const [key, setKey] = useState(textOf(folder) === shown(folder) ? shown(folder) : '');
  const [enters, setEnters] = useState(0);
  return (
    <section class="pane" aria-label="New key">
      <header>
        <h2>New key</h2>
      </header>
      <label>
        Key
        <input
          value={key}
          spellcheck={false}
          autocapitalize="none"
          ref={focused}
          onKeyDown={onEnter(() => setEnters(enters + 1))}
          onInput={({ currentTarget }) => setKey(currentTarget.value)}
        />
      </label>
      <Editor
        gateway={gateway}
        path={bytesOf(key)}
        current={null}
        deleted={null}
        focusCount={enters}
        onDone={(isChanged) => onDone(isChanged ? bytesOf(key) : null)}
      />
    </section>
  );
}
