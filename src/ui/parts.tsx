/** Small components, hooks and formats that the views share. */

import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useState } from 'preact/hooks';
import type { Action } from './query.tsx';

/** A `ref` callback that focuses the element when it mounts. */
export function focused(element: HTMLElement | null): void {
  element?.focus();
}

/** Registers keyboard shortcuts. They are ignored while an input field has the focus. */
export function useShortcuts(shortcuts: Readonly<Record<string, () => void>>): void {
  // An ordinary effect runs after the paint, and would miss a key pressed in between.
  useLayoutEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      const isTyping = event.target instanceof Element && event.target.matches('input, textarea');
      if (isTyping || event.ctrlKey || event.altKey || event.metaKey) return;
      const action = shortcuts[event.key];
      if (action === undefined) return;
      event.preventDefault();
      action();
    };
    document.addEventListener('keydown', onKey);
    return () => document.removeEventListener('keydown', onKey);
  });
}

/** Formats a decimal lease ID as etcdctl does, with Go's %016x. */
export function leaseText(id: string): string {
  const sign = id.startsWith('-') ? '-' : '';
  const digits = BigInt(id.slice(sign.length)).toString(16);
  return sign + digits.padStart(16 - sign.length, '0');
}

/** An error that is always shown, such as the failure of the user's own action. */
export function Alert({ text }: { text: string | null }) {
  return text === null ? null : (
    <p class="trouble" role="alert">
      {text}
    </p>
  );
}

/** A name and its value in a `dl` list. */
export function Fact({ name, children }: { name: string; children: ComponentChildren }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  );
}

interface ConfirmButtonProps<T> {
  /** What the action applies to. It is fixed when the question appears. */
  readonly subject: T;
  readonly question: (subject: T) => string;
  readonly action: Action;
  readonly onConfirm: (subject: T) => Promise<void>;
  readonly children: ComponentChildren;
}

/** A button that asks for confirmation. */
export function ConfirmButton<T>(props: ConfirmButtonProps<T>) {
  const { subject, question, action, onConfirm, children } = props;
  const [asked, setAsked] = useState<T | null>(null);
  if (asked === null) {
    return (
      <button type="button" onClick={() => setAsked(subject)}>
        {children}
      </button>
    );
  }
  const confirm = ({ detail: clicks }: MouseEvent): void => {
    // The second half of a double click is no answer to the question.
    if (clicks < 2) action.run(() => onConfirm(asked).finally(() => setAsked(null)));
  };
  return (
    <fieldset class="sure" disabled={action.isBusy}>
      {question(asked)}{' '}
      <button type="button" class="danger" onClick={confirm}>
        {children}
        {action.isBusy && '…'}
      </button>{' '}
      <button type="button" onClick={() => setAsked(null)}>
        Cancel
      </button>
    </fieldset>
  );
}
