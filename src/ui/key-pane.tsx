/** The pane for one key: its current value, its history and an editor. */

import { useEffect, useMemo, useState } from 'preact/hooks';
import { type Bytes, bytesOf, only, shown, textOf } from './bytes.ts';
import type { Change, Gateway, KeyValue, Lookup } from './gateway.ts';
import { indented } from './json.ts';
import {
  Alert,
  ConfirmButton,
  ErrorMessage,
  Fact,
  focused,
  textOfError,
  useQuery,
  useShortcuts,
} from './parts.tsx';
import { Difference, type Form, formsOf, sizeOf, Value } from './value.tsx';

/** Limit: the number of versions kept in the history view. */
const VERSIONS_MAX = 1000;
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

type Current = KeyValue | 'reading' | 'gone';

export function KeyPane({ gateway, path, onChange, onClose }: KeyPaneProps) {
  const [current, setCurrent] = useState<Current>('reading');
  const [trouble, setErrorText] = useState<string | null>(null);
  const [deleteErrorText, setDeleteErrorText] = useState<string | null>(null);
  const [view, setView] = useState<View>('value');
  /** Keeps the editor mounted, so that a draft survives a switch to the value or history tab. */
  const [isEdited, setEdited] = useState(false);
  const see = (next: View): void => {
    setView(next);
    if (next === 'edit') setEdited(true);
  };
  useEffect(() => {
    let stop = (): void => undefined;
    let isOver = false;
    const begin = (): void => {
      stop();
      gateway.get(path).then(follow, (error) => setErrorText(textOfError(error)));
    };
    const changes = (all: readonly Change[]): void => {
      const last = all.at(-1);
      if (last !== undefined) setCurrent(last.kind === 'put' ? last.at : 'gone');
    };
    const follow = ({ found, revision }: Lookup): void => {
      if (isOver) return;
      setCurrent(found ?? 'gone');
      const next = revision + 1;
      stop = gateway.watch(only(path), next, {
        changes,
        onError: setErrorText,
        onCompacted: begin,
      });
    };
    begin();
    return () => {
      isOver = true;
      stop();
    };
  }, [path]);

  useShortcuts(Object.fromEntries(VIEWS.map(([name, , shortcut]) => [shortcut, () => see(name)])));
  const remove = async (): Promise<void> => {
    if (typeof current === 'string') return;
    try {
      const isDone = await gateway.remove(path, current.revision);
      setDeleteErrorText(isDone ? null : 'not deleted: the key was just modified');
      if (isDone) onChange();
    } catch (error) {
      setDeleteErrorText(textOfError(error));
    }
  };
  const isThere = typeof current !== 'string';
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
              {current === 'gone' && name === 'edit' ? 'Create' : title}
            </button>
          ))}
        </span>
        {isThere && (
          <ConfirmButton question="Really?" onConfirm={remove}>
            Delete
          </ConfirmButton>
        )}
      </nav>
      <ErrorMessage text={trouble} />
      <Alert text={deleteErrorText} />
      {isThere && <Facts gateway={gateway} at={current} />}
      {current === 'gone' && <p class="dim">This key does not exist.</p>}
      {view === 'value' && isThere && <Forms value={current.value} />}
      {view === 'history' && <History gateway={gateway} path={path} current={current} />}
      {isEdited && current !== 'reading' && (
        <div hidden={view !== 'edit'}>
          <Editor
            gateway={gateway}
            path={path}
            current={current === 'gone' ? null : current}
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
  const { data: lease } = useQuery(() => gateway.lease(id), id, LEASE_EVERY_MS);
  const end = lease === null ? '' : `, expires in ${lease.left} s`;
  return <Fact name="lease">{`${hexOf(id)}${end}`}</Fact>;
}

/** Formats a decimal ID in hexadecimal, the base that etcdctl uses. */
export function hexOf(id: string): string {
  return BigInt.asUintN(64, BigInt(id)).toString(16);
}

function Forms({ value }: { value: Bytes }) {
  const forms = useMemo(() => formsOf(value), [value]);
  const [wanted, setWanted] = useState<Form | null>(null);
  const form = wanted !== null && forms.includes(wanted) ? wanted : (forms[0] ?? 'text');
  return (
    <>
      {forms.length > 1 && (
        <nav class="forms" aria-label="Format">
          {forms.map((one) => (
            <button type="button" aria-pressed={one === form} onClick={() => setWanted(one)}>
              {one}
            </button>
          ))}
        </nav>
      )}
      <Value value={value} form={form} />
    </>
  );
}

/** Lists the key's uncompacted versions, newest first, with a diff for the selected one. */
function History({ gateway, path, current }: { gateway: Gateway; path: Bytes; current: Current }) {
  const [past, setPast] = useState<readonly Change[]>([]);
  const [chosen, setChosen] = useState<number | null>(null);
  const [trouble, setErrorText] = useState<string | null>(null);
  useEffect(
    () =>
      gateway.watch(only(path), 1, {
        changes: (more) => setPast((last) => [...last, ...more].slice(-VERSIONS_MAX)),
        onError: setErrorText,
      }),
    [path],
  );
  const isOlder =
    typeof current !== 'string' && past.every(({ at }) => at.revision > current.revision);
  const all: readonly Change[] = isOlder ? [{ kind: 'put', at: current }, ...past] : past;
  const index = all.findIndex(({ at }) => at.revision === chosen);
  const [before, after] = index < 0 ? all.slice(-2) : all.slice(Math.max(0, index - 1), index + 1);
  const [from, to] = after === undefined || index === 0 ? [undefined, before] : [before, after];
  return (
    <>
      <ErrorMessage text={trouble} />
      <ol class="versions">
        {all.toReversed().map(({ kind, at }) => (
          <li key={at.revision}>
            <button
              type="button"
              aria-pressed={at.revision === to?.at.revision}
              onClick={() => setChosen(at.revision)}
            >
              <b>revision {at.revision.toLocaleString()}</b>
              {' · '}
              {kind === 'delete' ? <span class="gone">deleted</span> : sizeOf(at.value.length)}
            </button>
          </li>
        ))}
      </ol>
      {to !== undefined && <Difference before={from?.at.value ?? ''} after={to.at.value} />}
    </>
  );
}

interface EditorProps {
  readonly gateway: Gateway;
  readonly path: Bytes;
  /** Null if the key does not exist. */
  readonly current: KeyValue | null;
  readonly onDone: (isChanged: boolean) => void;
}

/**
 * Converts a value to and from editor text. A textarea normalizes line breaks to LF, so CRLF is
 * restored on saving, and a value with mixed line breaks is edited as base64.
 */
interface Notation {
  readonly name: string;
  readonly write: (value: Bytes) => string;
  readonly read: (text: string) => Bytes;
}

const LINES: Notation = {
  name: 'Value',
  write: (value) => textOf(value) ?? '',
  read: bytesOf,
};
const DOS_LINES: Notation = {
  name: 'Value (CRLF line endings)',
  write: (value) => LINES.write(value).replaceAll('\r\n', '\n'),
  read: (text) => bytesOf(text.replaceAll('\n', '\r\n')),
};
const BASE64: Notation = {
  name: 'Value (base64)',
  write: (value) => btoa(value),
  read: (text) => atob(text),
};

function notationOf(value: Bytes): Notation {
  if (textOf(value) === null) return BASE64;
  if (!value.includes('\r')) return LINES;
  return DOS_LINES.read(DOS_LINES.write(value)) === value ? DOS_LINES : BASE64;
}

/** Saves with a compare-and-swap, so a concurrent change is overwritten only after confirmation. */
export function Editor({ gateway, path, current, onDone }: EditorProps) {
  const [seen, setSeen] = useState(current);
  const [notation] = useState(() => notationOf(current?.value ?? ''));
  const [text, setText] = useState(() => notation.write(current?.value ?? ''));
  const [ttl, setTtl] = useState(0);
  const [trouble, setErrorText] = useState<string | null>(null);
  const hasConflict = (current?.revision ?? 0) !== (seen?.revision ?? 0);
  const save = async (): Promise<void> => {
    try {
      const isDone = await gateway.put(path, notation.read(text), seen?.revision ?? 0, ttl);
      if (isDone) return onDone(true);
      setErrorText(
        `not saved: ${seen === null ? 'the key already exists' : 'the key was modified'}`,
      );
    } catch (error) {
      setErrorText(textOfError(error));
    }
  };
  const pretty = useMemo(() => (notation === BASE64 ? null : indented(text)), [notation, text]);
  return (
    <form
      class="editor"
      onSubmit={(event) => {
        event.preventDefault();
        void save();
      }}
      onKeyDown={(event) => {
        if (event.key === 'Escape') onDone(false);
        if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) void save();
      }}
    >
      <label>
        {notation.name}
        <textarea
          value={text}
          spellcheck={false}
          ref={focused}
          onInput={({ currentTarget }) => setText(currentTarget.value)}
        />
      </label>
      {seen === null && (
        <label class="inline">
          Expires after{' '}
          <input
            type="number"
            min="0"
            value={ttl}
            onInput={({ currentTarget }) => setTtl(Number(currentTarget.value))}
          />{' '}
          seconds (0 = never)
        </label>
      )}
      <Alert text={trouble} />
      {hasConflict && (
        <p class="trouble">
          The key was modified while you were editing.{' '}
          <button type="button" onClick={() => setSeen(current)}>
            Overwrite
          </button>
        </p>
      )}
      <div class="buttons">
        <button type="submit" class="main" title="Ctrl+Enter">
          Save
        </button>
        <button type="button" onClick={() => onDone(false)} title="Escape">
          Cancel
        </button>
        {pretty !== null && pretty !== text && (
          <button type="button" onClick={() => setText(pretty)}>
            Indent
          </button>
        )}
      </div>
    </form>
  );
}
