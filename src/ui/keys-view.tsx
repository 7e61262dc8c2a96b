/** The keys view: a tree of the keys that the user may read, next to the selected key's pane. */

import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { type Bytes, bytesOf, type Span, textOf } from './bytes.ts';
import type { Gateway } from './gateway.ts';
import { Editor, KeyPane } from './key-pane.tsx';
import { ErrorMessage, textOfError, useQuery, useShortcuts } from './parts.tsx';
import { type Folder, type ReadKeys, Tree } from './tree.ts';
import { TreeView } from './tree-view.tsx';

/** The tree refreshes automatically up to this many rows. A larger one shows a reload button. */
const AUTO_REFRESH_ROWS_MAX = 2000;

interface KeysViewProps {
  readonly gateway: Gateway;
  /** The member's current revision. A change triggers a refresh of the tree. */
  readonly revision: number;
  readonly selected: Bytes | null;
  readonly onSelect: (key: Bytes | null) => void;
}

export function KeysView(props: KeysViewProps) {
  const { data: spans, errorText } = useQuery(() => props.gateway.readable(), props.gateway);
  if (spans === null) return <ErrorMessage text={errorText} />;
  if (spans.length === 0) return <p class="empty">You do not have permission to read any keys.</p>;
  return <Keys {...props} spans={spans} />;
}

function Keys({
  gateway,
  revision,
  selected,
  onSelect,
  spans,
}: KeysViewProps & { spans: readonly Span[] }) {
  const [filter, setFilter] = useState('');
  const [readAt, setReadAt] = useState(revision);
  const readKeys: ReadKeys = async (span, limit) => {
    const read = await gateway.keys(span, limit);
    // Keep `readAt` at the oldest revision at which any part of the tree was read. It starts at 0
    // if the member has not reported its revision yet.
    setReadAt((last) => Math.min(last || read.revision, read.revision));
    return read;
  };
  const [tree, setTree] = useState(() => new Tree(readKeys, spans));
  const [, redraw] = useState({});
  const [trouble, setErrorText] = useState<string | null>(null);
  const [folder, setFolder] = useState<Bytes>('');
  const [isNew, setNew] = useState(false);
  const search = useRef<HTMLInputElement>(null);
  const isReading = useRef(false);

  const refresh = async (): Promise<void> => {
    if (isReading.current) return;
    isReading.current = true;
    try {
      await tree.refresh();
      setErrorText(null);
    } catch (error) {
      setErrorText(textOfError(error));
    }
    isReading.current = false;
    setReadAt(revision);
    redraw({});
  };
  useEffect(() => {
    if (revision === 0) return;
    if (readAt === 0) setReadAt((last) => last || revision);
    else if (revision !== readAt && tree.rows.length <= AUTO_REFRESH_ROWS_MAX) void refresh();
    // Run again when a refresh sets `readAt`, because the revision may have advanced meanwhile.
  }, [revision, readAt]);
  useShortcuts({ '/': () => search.current?.focus(), n: () => setNew(true) });
  const isStale = readAt !== 0 && revision > readAt && tree.rows.length > AUTO_REFRESH_ROWS_MAX;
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
            onInput={({ currentTarget: { value } }) => {
              setFilter(value);
              setTree(new Tree(readKeys, spans, bytesOf(value)));
            }}
          />
          <button type="button" title="n" onClick={() => setNew(true)}>
            New
          </button>
        </header>
        <ErrorMessage text={trouble} />
        {(isStale || trouble !== null) && (
          <button type="button" class="stale" onClick={refresh}>
            {isStale ? 'Keys have changed: reload' : 'Try again'}
          </button>
        )}
        <TreeView
          tree={tree}
          selected={selected}
          onError={(error) => setErrorText(textOfError(error))}
          onSelect={(node) => {
            if (node.kind === 'folder') return setFolder((node as Folder).path);
            setNew(false);
            onSelect(node.path);
          }}
        />
      </section>
      {isNew ? (
        <NewKey
          gateway={gateway}
          folder={folder}
          onDone={(key) => {
            setNew(false);
            if (key === null) return;
            onSelect(key);
            void refresh();
          }}
        />
      ) : selected === null ? (
        <Hints />
      ) : (
        <KeyPane
          key={selected}
          gateway={gateway}
          path={selected}
          onChange={refresh}
          onClose={() => onSelect(null)}
        />
      )}
    </div>
  );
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
  const [key, setKey] = useState(textOf(folder) ?? '');
  const input = useRef<HTMLInputElement>(null);
  // This runs after the editor has focused itself, so the key field ends up with the focus.
  useLayoutEffect(() => input.current?.focus(), []);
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
          ref={input}
          onInput={({ currentTarget }) => setKey(currentTarget.value)}
        />
      </label>
      <Editor
        gateway={gateway}
        path={bytesOf(key)}
        current={null}
        onDone={(isChanged) => onDone(isChanged ? bytesOf(key) : null)}
      />
    </section>
  );
}
