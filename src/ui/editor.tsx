/** The editor of a value. It saves with a compare-and-swap, so it overwrites only on request. */

import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import type { Bytes } from './bytes.ts';
import { Conflict, TtlField } from './conflict.tsx';
import { dropDraft, mayLeave, useDraft } from './draft.ts';
import { type Gateway, isSameVersion, type KeyValue } from './gateway.ts';
import { indented } from './json.ts';
import { BASE64 } from './notation.ts';
import { Alert } from './parts.tsx';
import { useAction } from './query.tsx';
import { type Draft, draftOf, useEditing, ValueField } from './value-field.tsx';

interface EditorProps {
  readonly gateway: Gateway;
  readonly path: Bytes;
  /** Null if the key does not exist. */
  readonly current: KeyValue | null;
  /** The version that was deleted, if it is known. */
  readonly deleted: KeyValue | null;
  /** The text takes the focus whenever this changes, unless it is 0. */
  readonly focusCount: number;
  readonly onDone: (isChanged: boolean) => void;
}

export function Editor({ gateway, path, current, deleted, focusCount, onDone }: EditorProps) {
  const [seen] = useState(current);
  const [first] = useState(() => draftOf(seen?.value ?? ''));
  const editing = useEditing(first);
  const { notation, text } = editing.draft;
  const [ttl, setTtl] = useState('0');
  const action = useAction();
  const { run, isBusy } = action;
  useLayoutEffect(action.clearError, [editing.draft, path]);
  const form = useRef<HTMLFormElement>(null);
  useDraft(text !== first.text || (text !== '' && notation !== first.notation));

  const save = (replaced: KeyValue | null, seconds: number): void =>
    run(async () => {
      const value = notation.read(text);
      if (replaced === null) await gateway.create(path, value, seconds);
      else await gateway.update(replaced, value);
      // The user may have left for another key meanwhile.
      if (form.current === null) return;
      dropDraft();
      onDone(true);
    });
  const cancel = (): void => {
    if (!isBusy && mayLeave()) onDone(false);
  };
  const [rewrites, setRewrites] = useState(0);
  const rewrite = (next: Draft): void => {
    editing.replace(next);
    setRewrites(rewrites + 1);
  };
  const convert = (): void =>
    run(async () => {
      const next = draftOf(notation.read(text), notation === BASE64 ? undefined : BASE64);
      if (next.notation === notation) throw new Error('the value is not text');
      rewrite(next);
    });
  const pretty = useMemo(() => (notation === BASE64 ? null : indented(text)), [notation, text]);
  return (
    <div class="editor">
      <form
        ref={form}
        onSubmit={(event) => {
          event.preventDefault();
          save(seen, Number(ttl));
        }}
        onKeyDown={({ key, ctrlKey, metaKey }) => {
          if (key === 'Escape') cancel();
          if (key === 'Enter' && (ctrlKey || metaKey)) form.current?.requestSubmit();
        }}
      >
        <ValueField editing={editing} isReadOnly={isBusy} focusCount={focusCount + rewrites} />
        {seen === null && <TtlField ttl={ttl} onInput={setTtl} />}
        {/* A disabled button would lose the focus, and the next Tab could then reach Overwrite. */}
        <fieldset class="buttons" aria-busy={isBusy}>
          <button type="submit" class="main" title="Ctrl+Enter">
            {isBusy ? 'Saving…' : 'Save'}
          </button>
          <button type="button" onClick={cancel} title="Escape">
            Cancel
          </button>
          <button type="button" aria-pressed={notation === BASE64} onClick={convert}>
            base64
          </button>
          {pretty !== null && pretty !== text && (
            <button
              type="button"
              disabled={isBusy}
              onClick={() => rewrite({ notation, text: pretty })}
            >
              Indent
            </button>
          )}
        </fieldset>
      </form>
      {/* Whatever appears later follows Save, so that it never gets a click or key meant for Save. */}
      <Alert text={action.errorText} isScrolledTo />
      {!isSameVersion(current, seen) && (
        <Conflict {...{ gateway, seen, current, deleted, action }} onSave={save} />
      )}
    </div>
  );
}
