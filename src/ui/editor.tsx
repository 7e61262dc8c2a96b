/** The editor of a value. It saves with a compare-and-swap, so it overwrites only on request. */

import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { type Bytes, bytesOf } from './bytes.ts';
import { dropDraft, mayLeave, useDraft } from './draft.ts';
import type { Gateway, KeyValue } from './gateway.ts';
import { indented } from './json.ts';
import { BASE64, type Notation, notationOf } from './notation.ts';
import { Alert } from './parts.tsx';
import { useAction, useQuery } from './query.tsx';

interface EditorProps {
  readonly gateway: Gateway;
  readonly path: Bytes;
  /** Null if the key does not exist. */
  readonly current: KeyValue | null;
  readonly onDone: (isChanged: boolean) => void;
}

interface Draft {
  readonly notation: Notation;
  readonly text: string;
}

function draftOf(value: Bytes, notation = notationOf(value)): Draft {
  return { notation, text: notation.write(value) };
}

export function Editor({ gateway, path, current, onDone }: EditorProps) {
  const [seen] = useState(current);
  const [first] = useState(() => draftOf(seen?.value ?? ''));
  const [{ notation, text }, setDraft] = useState(first);
  // A key that had a lease must not come back without one, unless the user types the 0.
  const [ttl, setTtl] = useState(seen === null || seen.lease === '0' ? '0' : '');
  const { run, isBusy, errorText } = useAction();
  const form = useRef<HTMLFormElement>(null);
  const area = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => area.current?.focus(), []);
  useDraft(text !== first.text || (text !== '' && notation !== first.notation));

  const save = (replaced: KeyValue | null): void => {
    if (form.current?.reportValidity() !== true) return;
    run(async () => {
      const value = notation.read(text);
      if (replaced === null) await gateway.create(path, value, Number(ttl));
      else await gateway.update(replaced, value);
      // The user may have left for another key meanwhile.
      if (form.current === null) return;
      dropDraft();
      onDone(true);
    });
  };
  const convert = (): void =>
    run(async () => {
      const next = draftOf(notation.read(text), notation === BASE64 ? undefined : BASE64);
      if (next.notation === notation) throw new Error('the value is not text');
      setDraft(next);
    });
  /** Inserts text that the textarea or the notation would change, and picks a notation for it. */
  const insert = (event: Event, data: DataTransfer | null): void => {
    const given = data?.getData('text/plain') ?? '';
    if (area.current === null || notation === BASE64 || isBusy) return;
    if (notation.read(given.replace(/\r\n?/g, '\n')) === bytesOf(given)) return;
    event.preventDefault();
    const head = notation.read(text.slice(0, area.current.selectionStart)) + bytesOf(given);
    const next = draftOf(head + notation.read(text.slice(area.current.selectionEnd)));
    const caret = next.notation.write(head).length;
    area.current.value = next.text;
    area.current.setSelectionRange(caret, caret);
    setDraft(next);
  };
  const pretty = useMemo(() => (notation === BASE64 ? null : indented(text)), [notation, text]);
  return (
    <form
      class="editor"
      ref={form}
      noValidate
      onSubmit={(event) => {
        event.preventDefault();
        save(seen);
      }}
      onKeyDown={(event) => {
        if (event.key === 'Escape' && !isBusy && mayLeave()) onDone(false);
        if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) save(seen);
      }}
    >
      <label>
        {notation.name}
        <textarea
          value={text}
          spellcheck={false}
          readOnly={isBusy}
          ref={area}
          onInput={({ currentTarget }) => setDraft({ notation, text: currentTarget.value })}
          onPaste={(event) => insert(event, event.clipboardData)}
          onDrop={(event) => insert(event, event.dataTransfer)}
        />
      </label>
      {current === null && (
        <label class="inline">
          Expires after{' '}
          <input
            type="number"
            min="0"
            required
            value={ttl}
            onInput={({ currentTarget }) => setTtl(currentTarget.value)}
          />{' '}
          seconds (0 = never)
        </label>
      )}
      <Alert text={errorText} />
      {current?.revision !== seen?.revision && !isBusy && (
        <p class="trouble">
          <Conflict gateway={gateway} seen={seen} current={current} />{' '}
          <button type="button" onClick={() => save(current)}>
            {current === null ? 'Create again' : 'Overwrite'}
          </button>
        </p>
      )}
      <fieldset class="buttons" disabled={isBusy}>
        <button type="submit" class="main" title="Ctrl+Enter">
          {isBusy ? 'Saving…' : 'Save'}
        </button>
        <button type="button" onClick={() => onDone(false)} title="Escape">
          Cancel
        </button>
        <button type="button" aria-pressed={notation === BASE64} onClick={convert}>
          base64
        </button>
        {pretty !== null && pretty !== text && (
          <button type="button" onClick={() => setDraft({ notation, text: pretty })}>
            Indent
          </button>
        )}
      </fieldset>
    </form>
  );
}

interface ConflictProps extends Pick<EditorProps, 'gateway' | 'current'> {
  /** The key when the edit began. */
  readonly seen: KeyValue | null;
}

/** Says what has happened to the key and its lease since the edit began. */
function Conflict({ gateway, seen, current }: ConflictProps) {
  const lease = seen?.lease ?? '0';
  const { data: isLeaseGone } = useQuery(
    async () => current === null && lease !== '0' && (await gateway.lease(lease, false)).left < 0,
    current === null,
  );
  if (isLeaseGone) return <>The key and its lease are gone.</>;
  if (current === null) return <>The key was deleted while you were editing.</>;
  return (
    <>
      The key was modified while you were editing.
      {current.lease !== lease && ` It now has ${current.lease === '0' ? 'no' : 'a new'} lease.`}
    </>
  );
}
