/** The pane for one key: its current value, its history and an editor. */

import { useState } from 'preact/hooks';
import { type Bytes, only, shown } from './bytes.ts';
import { Editor } from './editor.tsx';
import type { Change, Gateway, KeyValue } from './gateway.ts';
import { History } from './history.tsx';
import { Alert, ConfirmButton, Fact, leaseText, useShortcuts } from './parts.tsx';
import { type Ask, Progress, useAction, useQuery } from './query.tsx';
import { Forms, sizeOf } from './value.tsx';

const LEASE_EVERY_MS = 1000;

interface KeyPaneProps {
  readonly gateway: Gateway;
  readonly path: Bytes;
  /** Called after the key was saved or deleted in this pane. */
  readonly onChange: () => void;
  readonly onClose: () => void;
}

const VIEWS = [
  ['value', 'Value', 'v'],
  ['history', 'History', 'h'],
  ['edit', 'Edit', 'e'],
] as const;
type View = (typeof VIEWS)[number][0];

interface Followed {
  readonly current: KeyValue | null;
  /** The last version before a deletion. It is null if changes may have been missed. */
  readonly deleted: KeyValue | null;
}

/** Reads the key and follows its changes. After a compaction or a failure, it reads it again. */
function followKey(gateway: Gateway, path: Bytes): Ask<Followed> {
  return async (show, signal) => {
    for (;;) {
      const { found, revision } = await gateway.get(path);
      let last = found;
      const changes = (all: readonly Change[]): void => {
        last = all.findLast(({ kind }) => kind === 'put')?.at ?? last;
        const exists = all.at(-1)?.kind === 'put';
        show(exists ? { current: last, deleted: null } : { current: null, deleted: last });
      };
      show({ current: found, deleted: null });
      await gateway.watch(only(path), revision + 1, { changes }, signal);
    }
  };
}

export function KeyPane({ gateway, path, onChange, onClose }: KeyPaneProps) {
  const key = useQuery(followKey(gateway, path), path);
  const { current = null, deleted = null } = key.data ?? {};
  const isMissing = key.data !== null && current === null;
  const deletion = useAction();
  const [view, setView] = useState<View>('value');
  /**
   * How often the user has turned to the editor. It stays mounted until it is done, so that a draft
   * survives a switch to the value or history tab.
   */
  const [edits, setEdits] = useState(0);
  /** The revision that the user has chosen in the history. Null stands for the latest. */
  const [chosen, setChosen] = useState<number | null>(null);
  const see = (next: View): void => {
    setView(next);
    if (next === 'edit') setEdits(edits + 1);
    if (next !== 'history') setChosen(null);
  };
  const question = ({ key, revision }: KeyValue): string => {
    const text = `Delete the key ${shown(key)}?`;
    if (chosen === null || chosen >= revision) return text;
    return `${text} It has a newer version than the one shown: revision ${revision.toLocaleString()}.`;
  };
  useShortcuts(Object.fromEntries(VIEWS.map(([name, , shortcut]) => [shortcut, () => see(name)])));
  return (
    <section class="pane" aria-label="Key">
      <header>
        <button type="button" class="back" onClick={onClose} aria-label="Back to the keys">
          ‹
        </button>
        <h2>{shown(path)}</h2>
      </header>
      <nav class="tabs" aria-label="View">
        <span class="choice">
          {VIEWS.map(([name, title, shortcut]) => (
            <button
              type="button"
              aria-pressed={view === name}
              title={shortcut}
              onClick={() => see(name)}
            >
              {isMissing && name === 'edit' ? 'Create' : title}
            </button>
          ))}
        </span>
        {current !== null && (
          <ConfirmButton
            key={view}
            subject={current}
            question={question}
            action={deletion}
            onConfirm={(seen) => gateway.remove(seen).then(onChange)}
          >
            Delete
          </ConfirmButton>
        )}
      </nav>
      <Progress of={key} />
      <Alert text={deletion.errorText} />
      {current !== null && <Facts gateway={gateway} at={current} />}
      {isMissing && <p class="dim">This key does not exist.</p>}
      {view === 'value' && current !== null && <Forms value={current.value} />}
      {view === 'history' && key.data !== null && (
        <History {...{ gateway, path, current, chosen }} onChoose={setChosen} />
      )}
      {edits > 0 && key.data !== null && (
        <div hidden={view !== 'edit'}>
          <Editor
            gateway={gateway}
            path={path}
            current={current}
            deleted={deleted}
            focusCount={edits}
            onDone={(isChanged) => {
              setView('value');
              setEdits(0);
              deletion.clearError();
              document.querySelector<HTMLElement>('.tree')?.focus();
              if (isChanged) onChange();
            }}
          />
        </div>
      )}
    </section>
  );
}

function Facts({ gateway, at }: { gateway: Gateway; at: KeyValue }) {
  return (
    <dl class="facts">
      <Fact name="revision">{at.revision.toLocaleString()}</Fact>
      <Fact name="created at">{at.created.toLocaleString()}</Fact>
      <Fact name="version">{at.version.toLocaleString()}</Fact>
      <Fact name="size">{sizeOf(at.value.length)}</Fact>
      {at.lease !== '0' && <LeaseFact key={at.lease} gateway={gateway} id={at.lease} />}
    </dl>
  );
}

function LeaseFact({ gateway, id }: { gateway: Gateway; id: string }) {
  const { data, errorText } = useQuery(() => gateway.lease(id, false), id, LEASE_EVERY_MS);
  const left = errorText === null ? data?.left : undefined;
  const end = left === undefined ? '' : `, expires in ${Math.max(0, left)} s`;
  return <Fact name="lease">{leaseText(id) + end}</Fact>;
}
