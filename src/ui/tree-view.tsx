/**
 * Renders the key tree as a virtual list: only rows near the viewport are drawn, and more keys are
 * loaded when their placeholder row scrolls into view.
 */

import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { type Bytes, shown } from './bytes.ts';
import type { Folder, Leaf, Row, Tree } from './tree.ts';

/** Must match the row height in style.css. */
const ROW_PX = window.matchMedia('(pointer: coarse)').matches ? 44 : 26;
const OVERSCAN_ROWS = 8;
/** Matches if an open key hides the tree, as in style.css. */
const NARROW = window.matchMedia('(max-width: 720px)');

interface TreeViewProps {
  readonly tree: Tree;
  /** The key that is shown beside the tree. */
  readonly selected: Bytes | null;
  /** Returns false if the user has chosen to stay where they are. */
  readonly onSelect: (node: Leaf | Folder) => boolean;
  readonly onError: () => void;
  /** The tree takes the focus whenever this changes, and chooses its first row. */
  readonly searches: number;
}

export function TreeView({ tree, selected, onSelect, onError, searches }: TreeViewProps) {
  const box = useRef<HTMLDivElement>(null);
  const [, redraw] = useState({});
  const [view, setView] = useState({ top: 0, height: 800 });
  const [cursor, setCursor] = useState<Cursor | null>(null);
  const { rows } = tree;
  const first = Math.max(0, Math.floor(view.top / ROW_PX) - OVERSCAN_ROWS);
  const drawn = rows.slice(first, Math.ceil((view.top + view.height) / ROW_PX) + OVERSCAN_ROWS);
  const at = rows.findIndex(({ node, isMore }) => !isMore && isAt(node, cursor));

  useEffect(() => {
    if (selected === null) return;
    const key: Cursor = { kind: 'key', path: selected };
    if (isAt(key, cursor)) return;
    setCursor(key);
    const showIt = (): void => {
      redraw({});
      bringIntoView(tree.rows.findIndex(({ node }) => isAt(node, key)));
    };
    tree.reveal(selected).then(showIt, onError);
  }, [selected]);
  const bringIntoView = (index: number): void => {
    if (index < 0 || box.current === null) return;
    const top = index * ROW_PX;
    const { scrollTop, clientHeight } = box.current;
    if (top < scrollTop) box.current.scrollTop = top;
    if (top + ROW_PX > scrollTop + clientHeight) {
      // Wait a frame, because the list may not have been rendered at its new height yet.
      requestAnimationFrame(() => box.current?.scrollTo({ top: top + ROW_PX - clientHeight }));
    }
  };
  const measure = (): void => {
    const { scrollTop = 0, clientHeight = 0 } = box.current ?? {};
    setView({ top: scrollTop, height: clientHeight });
  };
  useLayoutEffect(() => {
    const observer = new ResizeObserver(measure);
    if (box.current !== null) observer.observe(box.current);
    return () => observer.disconnect();
  }, []);
  useEffect(() => {
    const missing = drawn.filter(({ isMore }) => isMore).map(({ node }) => node);
    for (const folder of missing) {
      if (folder.kind === 'folder' && folder.reading === null && !folder.hasFailed) {
        tree.more(folder).then(() => redraw({}), onError);
      }
    }
  });

  const toggle = (folder: Folder): void => {
    if (folder.isOpen) tree.close(folder);
    else tree.open(folder).then(() => redraw({}), onError);
    redraw({});
  };
  const choose = (node: Leaf | Folder): void => {
    if (onSelect(node)) setCursor(node);
  };
  const moveTo = (index: number): void => {
    const to = Math.max(0, Math.min(rows.length - 1, index));
    const row = rows[to];
    if (row === undefined) return;
    bringIntoView(to);
    if (row.isMore) return;
    if (NARROW.matches && row.node.kind === 'key') setCursor(row.node);
    else choose(row.node);
  };
  const answered = useRef(searches);
  useLayoutEffect(() => {
    const [row] = rows;
    if (answered.current === searches || row?.isMore) return;
    answered.current = searches;
    if (row === undefined) return;
    box.current?.focus();
    moveTo(0);
  });
  const wasHidden = useRef(false);
  useLayoutEffect(() => {
    if (wasHidden.current && selected === null) box.current?.focus();
    wasHidden.current = selected !== null && NARROW.matches;
  }, [selected]);
  const onClick = ({ target }: MouseEvent): void => {
    const line = target instanceof Element ? target.closest('[role=treeitem]') : null;
    const row = rows[Number(line?.id.replace('row-', '') ?? -1)];
    if (row === undefined) return;
    choose(row.node);
    if (row.node.kind === 'folder') toggle(row.node);
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    const row = rows[at];
    const folder = row?.node.kind === 'folder' ? row.node : null;
    const page = Math.max(1, Math.floor(view.height / ROW_PX) - 1);
    const moves: Record<string, () => void> = {
      ArrowDown: () => moveTo(at + 1),
      ArrowUp: () => moveTo(at - 1),
      PageDown: () => moveTo(at + page),
      PageUp: () => moveTo(at - page),
      Home: () => moveTo(0),
      End: () => moveTo(rows.length - 1),
      Enter: () => (folder === null ? row && choose(row.node) : toggle(folder)),
      ArrowRight: () => (folder === null || folder.isOpen ? moveTo(at + 1) : toggle(folder)),
      ArrowLeft: () => (folder?.isOpen === true ? toggle(folder) : moveTo(parentOf(rows, at))),
    };
    const move = moves[event.key];
    if (move === undefined || event.ctrlKey || event.altKey || event.metaKey) return;
    event.preventDefault();
    move();
  };
  return (
    <div
      ref={box}
      class="tree"
      role="tree"
      aria-label="Keys"
      aria-activedescendant={at < 0 ? undefined : `row-${at}`}
      tabIndex={0}
      onScroll={measure}
      onClick={onClick}
      onKeyDown={onKeyDown}
    >
      <div class="rows" style={{ height: `${rows.length * ROW_PX}px` }}>
        {drawn.map((row, i) => (
          <TreeRow
            key={`${row.isMore} ${row.node.kind} ${row.node.path}`}
            row={row}
            index={first + i}
            isSelected={first + i === at}
          />
        ))}
      </div>
    </div>
  );
}

/** Identifies a row. It includes `kind` because a key and a folder may have the same path. */
type Cursor = Pick<Leaf | Folder, 'kind' | 'path'>;

function isAt({ kind, path }: Cursor, cursor: Cursor | null): boolean {
  return path === cursor?.path && kind === cursor.kind;
}

function parentOf(rows: readonly Row[], at: number): number {
  const depth = rows[at]?.depth ?? 0;
  for (let i = at; i > 0; i--) if ((rows[i]?.depth ?? 0) < depth) return i;
  return Math.max(0, at);
}

interface TreeRowProps {
  readonly row: Row;
  readonly index: number;
  readonly isSelected: boolean;
}

function TreeRow({ row: { node, depth, isMore }, index, isSelected }: TreeRowProps) {
  const place = { top: `${index * ROW_PX}px`, paddingLeft: `${8 + depth * 16}px` };
  if (isMore) {
    return (
      <div class="row dim" style={place}>
        {node.kind === 'folder' && node.hasFailed ? 'failed to load' : 'loading…'}
      </div>
    );
  }
  const isFolder = node.kind === 'folder';
  return (
    <div
      id={`row-${index}`}
      class="row"
      role="treeitem"
      tabIndex={-1}
      aria-level={depth + 1}
      aria-selected={isSelected}
      aria-expanded={isFolder ? node.isOpen : undefined}
      title={shown(node.path)}
      style={place}
    >
      <span class="fold">{isFolder ? (node.isOpen ? '▾' : '▸') : ''}</span>
      <span class="name">{shown(node.name) || '(the prefix itself)'}</span>
      {isFolder && node.keys !== null && <span class="count">{node.keys.toLocaleString()}</span>}
    </div>
  );
}
