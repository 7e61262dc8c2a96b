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

/** Reads the key and follows its changes. After a compaction or a failure, it reads it again. */
function followKey(gateway: Gateway, path: Bytes): Ask<KeyValue | 'gone'> {
  return async (show, signal) => {
    const changes = (all: readonly Change[]): void => {
      const last = all.at(-1);
      show(last?.kind === 'put' ? last.at : 'gone');
    };
    for (;;) {
      const { found, revision } = await gateway.get(path);
      show(found ?? 'gone');
      await gateway.watch(only(path), revision + 1, { changes }, signal);
    }
  };
}

export function KeyPane({ gateway, path, onChange, onClose }: KeyPaneProps) {
  const key = useQuery(followKey(gateway, path), path);
  const current = key.data === 'gone' ? null : key.data;
  const deletion = useAction();
  const [view, setView] = useState<View>('value');
  /** Keeps the editor mounted, so that a draft survives a switch to the value or history tab. */
  const [isEdited, setEdited] = useState(false);
  const see = (next: View): void => {
    setView(next);
    if (next === 'edit') setEdited(true);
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
              {key.data === 'gone' && name === 'edit' ? 'Create' : title}
            </button>
          ))}
        </span>
        {current !== null && (
          <ConfirmButton
            subject={current}
            question={(seen) => `Delete the key ${shown(seen.key)}?`}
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
      {key.data === 'gone' && <p class="dim">This key does not exist.</p>}
      {view === 'value' && current !== null && <Forms value={current.value} />}
      {view === 'history' && key.data !== null && (
        <History gateway={gateway} path={path} current={current} />
      )}
      {isEdited && key.data !== null && (
        <div hidden={view !== 'edit'}>
          <Editor
            gateway={gateway}
            path={path}
            current={current}
            onDone={(isChanged) => {
              setView('value');
              setEdited(false);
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
