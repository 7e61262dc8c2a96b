/** Small components, hooks and formats that the views share. */

import type { ComponentChildren } from 'preact';
import { useContext, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { type Action, Page } from './query.tsx';

/** A `ref` callback that focuses the element when it mounts. */
export function focused(element: HTMLElement | null): void {
  element?.focus();
}

/** Registers keyboard shortcuts. They are ignored while an input field has the focus. */
export function useShortcuts(shortcuts: Readonly<Record<string, () => void>>): void {
  const { isSuspended } = useContext(Page);
  // An ordinary effect runs after the paint, and would miss a key pressed in between.
  useLayoutEffect(() => {
    if (isSuspended) return;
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

interface AlertProps {
  readonly text: string | null;
  readonly isScrolledTo?: boolean;
}

/** An error that is always shown, such as the failure of the user's own action. */
export function Alert({ text, isScrolledTo = false }: AlertProps) {
  return text === null ? null : (
    <p class="trouble" role="alert" ref={isScrolledTo ? scrolledTo : null}>
      {text}
    </p>
  );
}

function scrolledTo(element: HTMLElement | null): void {
  element?.scrollIntoView({ block: 'nearest' });
}

/** The second half of a double click is no answer to what the first half has brought up. */
export function isFirstPress({ detail: clicks }: MouseEvent): boolean {
  return clicks < 2;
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

/** A button that asks for confirmation. The focus goes to Cancel, and then back to the button. */
export function ConfirmButton<T>(props: ConfirmButtonProps<T>) {
  const { subject, question, action, onConfirm, children } = props;
  const [asked, setAsked] = useState<T | null>(null);
  const wasAsked = useRef(false);
  if (asked === null) {
    const ask = (): void => {
      wasAsked.current = true;
      action.clearError();
      setAsked(subject);
    };
    return (
      <button type="button" ref={wasAsked.current ? refocused : null} onClick={ask}>
        {children}
      </button>
    );
  }
  const confirm = (event: MouseEvent): void => {
    if (isFirstPress(event)) action.run(() => onConfirm(asked).finally(() => setAsked(null)));
  };
  return (
    <fieldset
      class="sure"
      tabIndex={-1}
      aria-label={question(asked)}
      disabled={action.isBusy}
      onKeyDown={({ key }) => key === 'Escape' && setAsked(null)}
    >
      {question(asked)}{' '}
      <button type="button" class="danger" onClick={confirm}>
        {children}
        {action.isBusy && '…'}
      </button>{' '}
      <button type="button" ref={focused} onClick={() => setAsked(null)}>
        Cancel
      </button>
    </fieldset>
  );
}

/** Like `focused`, unless the user has moved the focus elsewhere. */
function refocused(element: HTMLElement | null): void {
  if (document.activeElement === document.body) element?.focus();
}
