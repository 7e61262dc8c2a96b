/** The editor's text field. Copy, paste and undo keep the value's bytes. */

import { useContext, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { type Bytes, bytesOf } from './bytes.ts';
import { attachBytes, exactBytesIn, putOnClipboard } from './clipboard.ts';
import { BASE64, type Notation, notationOf } from './notation.ts';
import { Page } from './query.tsx';

/** Limit: the number of replacements that can be undone. */
const STEPS_MAX = 20;

export interface Draft {
  readonly notation: Notation;
  readonly text: string;
}

export function draftOf(value: Bytes, notation = notationOf(value)): Draft {
  return { notation, text: notation.write(value) };
}

interface Step {
  readonly from: Draft;
  readonly to: Draft;
}

export interface Editing {
  readonly draft: Draft;
  /** Takes the text that the user has typed, which the browser can undo. */
  type(text: string): void;
  /** Replaces the whole draft, which the browser cannot undo. */
  replace(next: Draft): void;
  /** Undoes or redoes a replacement, and returns whether that was the next thing to do. */
  travel(direction: 'undo' | 'redo'): boolean;
}

export function useEditing(first: Draft): Editing {
  const [draft, setDraft] = useState(first);
  const steps = useRef({ undo: [] as Step[], redo: [] as Step[] }).current;
  return {
    draft,
    type: (text) => setDraft({ ...draft, text }),
    replace(next) {
      // The browser forgets what was typed before, so that becomes one step.
      const untyped = steps.undo.at(-1)?.from ?? first;
      if (untyped.text !== draft.text) steps.undo.push({ from: draft, to: untyped });
      steps.undo = [...steps.undo, { from: next, to: draft }].slice(-STEPS_MAX);
      steps.redo = [];
      setDraft(next);
    },
    travel(direction) {
      const { from, to } = steps[direction].at(-1) ?? {};
      if (from?.text !== draft.text || from.notation !== draft.notation || !to) return false;
      steps[direction].pop();
      steps[direction === 'undo' ? 'redo' : 'undo'].push({ from: to, to: from });
      setDraft(to);
      return true;
    },
  };
}

interface ValueFieldProps {
  readonly editing: Editing;
  readonly isReadOnly: boolean;
  /** The field takes the focus whenever this changes, unless it is 0. */
  readonly focusCount: number;
}

export function ValueField({ editing, isReadOnly, focusCount }: ValueFieldProps) {
  const { notation, text } = editing.draft;
  const area = useRef<HTMLTextAreaElement>(null);
  const { isSuspended } = useContext(Page);
  useLayoutEffect(() => {
    if (focusCount > 0) area.current?.focus();
  }, [focusCount, isSuspended]);
  /** Returns the selected bytes. Base64 is plain text, and a part of it may not be decodable. */
  const selection = (): Bytes =>
    notation === BASE64
      ? ''
      : notation.read(text.slice(area.current?.selectionStart, area.current?.selectionEnd));
  const onCopy = (event: ClipboardEvent): void => {
    if (selection() === '') return;
    putOnClipboard(event, selection());
    // Unlike a change of the value, this command can be undone.
    if (event.type === 'cut') document.execCommand('delete');
  };
  /** Inserts bytes that the textarea or the notation would change, and picks a notation for them. */
  const insert = (event: Event, data: DataTransfer | null, place?: number): void => {
    if (area.current === null || data === null || isReadOnly) return;
    const plain = data.getData('text/plain');
    const exact = exactBytesIn(data);
    const given = exact ?? bytesOf(plain);
    const isKept =
      notation === BASE64 ? exact === null : notation.read(plain.replace(/\r\n?/g, '\n')) === given;
    if (isKept) return;
    event.preventDefault();
    const before = text.slice(0, place ?? area.current.selectionStart);
    const after = text.slice(place ?? area.current.selectionEnd);
    const [next, caret] = spliced(notation, before, given, after);
    area.current.value = next.text;
    area.current.setSelectionRange(caret, caret);
    editing.replace(next);
  };
  const onDrop = (event: DragEvent): void => {
    const place = document.caretPositionFromPoint(event.clientX, event.clientY)?.offset;
    insert(event, event.dataTransfer, place ?? text.length);
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    const key = event.ctrlKey || event.metaKey ? event.key.toLowerCase() : '';
    if (isReadOnly || (key !== 'z' && key !== 'y')) return;
    if (editing.travel(key === 'y' || event.shiftKey ? 'redo' : 'undo')) event.preventDefault();
  };
  return (
    <label>
      {notation.name}
      <textarea
        value={text}
        spellcheck={false}
        autocapitalize="none"
        autocorrect="off"
        readOnly={isReadOnly}
        ref={area}
        onInput={({ currentTarget }) => editing.type(currentTarget.value)}
        onKeyDown={onKeyDown}
        onCopy={onCopy}
        onCut={onCopy}
        onDragStart={({ dataTransfer }) => attachBytes(dataTransfer, selection())}
        onPaste={(event) => insert(event, event.clipboardData)}
        onDrop={onDrop}
      />
    </label>
  );
}

/** Puts bytes between two texts of a notation. Returns the draft, and the place after the bytes. */
function spliced(notation: Notation, before: string, given: Bytes, after: string): [Draft, number] {
  // A part of a base64 text may not be decodable.
  if (notation === BASE64 && before + after !== '') {
    const head = before + btoa(given);
    return [{ notation, text: head + after }, head.length];
  }
  const head = notation.read(before) + given;
  const next = draftOf(head + notation.read(after));
  return [next, next.notation.write(head).length];
}
