/** All keys that the user may read, and beside them the one that is looked at. */

import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { type Bytes, bytesOf, type Span, textOf } from './bytes.ts';
import type { Gateway } from './gateway.ts';
import { Editor, KeyPane } from './key-pane.tsx';
import { Trouble, textOfError, useAnswer, useShortcuts } from './parts.tsx';
import { type Folder, type ReadKeys, Tree } from './tree.ts';
import { TreeView } from './tree-view.tsx';

/** Up to here the tree follows changes by itself; beyond it somebody has to ask. */
const ROWS_FOLLOWED_MAX = 2000;

interface KeysViewProps {
  readonly gateway: Gateway;
  /** Of the member; the tree is read anew when it grows. */
  readonly revision: number;
  readonly selected: Bytes | null;
  readonly onSelect: (key: Bytes | null) => void;
}

export function KeysView(props: KeysViewProps) {
  const { answer: spans, trouble } = useAnswer(() => props.gateway.readable(), props.gateway);
  if (spans === null) return <Trouble text={trouble} />;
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
    // The tree is as old as its oldest read, which may precede the first status.
    setReadAt((last) => Math.min(last || read.revision, read.revision));
    return read;
  };
  const [tree, setTree] = useState(() => new Tree(readKeys, spans));
  const [, redraw] = useState({});
  const [trouble, setTrouble] = useState<string | null>(null);
  const [folder, setFolder] = useState<Bytes>('');
  const [isNew, setNew] = useState(false);
  const search = useRef<HTMLInputElement>(null);
  const isReading = useRef(false);

  const refresh = async (): Promise<void> => {
    if (isReading.current) return;
    isReading.current = true;
    try {
      await tree.refresh();
      setTrouble(null);
    } catch (error) {
      setTrouble(textOfError(error));
    }
    isReading.current = false;
    setReadAt(revision);
    redraw({});
  };
  useEffect(() => {
    if (revision === 0) return;
    if (readAt === 0) setReadAt((last) => last || revision);
    else if (revision !== readAt && tree.rows.length <= ROWS_FOLLOWED_MAX) void refresh();
    // It may have grown while the tree was read.
  }, [revision, readAt]);
  useShortcuts({ '/': () => search.current?.focus(), n: () => setNew(true) });
  const isStale = readAt !== 0 && revision > readAt && tree.rows.length > ROWS_FOLLOWED_MAX;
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
        <Trouble text={trouble} />
        {(isStale || trouble !== null) && (
          <button type="button" class="stale" onClick={refresh}>
            {isStale ? 'Keys have changed: reload' : 'Try again'}
          </button>
        )}
        <TreeView
          tree={tree}
          selected={selected}
          onTrouble={(error) => setTrouble(textOfError(error))}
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
  /** Where it is proposed to be. */
  readonly folder: Bytes;
  readonly onDone: (key: Bytes | null) => void;
}

function NewKey({ gateway, folder, onDone }: NewKeyProps) {
  const [key, setKey] = useState(textOf(folder) ?? '');
  const input = useRef<HTMLInputElement>(null);
  // After the editor, which takes the focus for itself.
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
