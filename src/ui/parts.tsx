/** Small things that all views have: answers that are awaited, and what to do about a refusal. */

import type { ComponentChildren } from 'preact';
import { useCallback, useEffect, useLayoutEffect, useState } from 'preact/hooks';

export interface Asked<T> {
  readonly answer: T | null;
  readonly trouble: string | null;
  readonly again: () => void;
}

/** Between an error and the next try, where nothing else says when to ask again. */
const RETRY_MS = 3000;

/** Asks when it appears, when `about` changes, after an error, and every so often. */
export function useAnswer<T>(ask: () => Promise<T>, about: unknown, everyMs = 0): Asked<T> {
  const [state, setState] = useState<{ answer: T | null; trouble: string | null; about: unknown }>({
    answer: null,
    trouble: null,
    about,
  });
  const [round, setRound] = useState(0);
  const again = useCallback(() => setRound((last) => last + 1), []);
  useEffect(() => {
    let isCurrent = true;
    let timer = 0;
    const run = async (): Promise<void> => {
      let waitMs = everyMs;
      try {
        // Nobody looks at a page in the background.
        const answer = document.hidden && everyMs > 0 ? null : await ask();
        if (isCurrent && answer !== null) setState({ answer, trouble: null, about });
      } catch (error) {
        waitMs ||= RETRY_MS;
        if (isCurrent) setState((last) => ({ ...last, trouble: textOfError(error) }));
      }
      if (isCurrent && waitMs > 0) timer = window.setTimeout(run, waitMs);
    };
    void run();
    return () => {
      isCurrent = false;
      window.clearTimeout(timer);
    };
  }, [about, round]);
  return state.about === about ? { ...state, again } : { answer: null, trouble: null, again };
}

/** As `ref` of what somebody wants to write into as soon as it is there. */
export function focused(element: HTMLElement | null): void {
  element?.focus();
}

/** Keys that do something while nobody types. */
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

export function textOfError(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  if (error.name === 'TimeoutError') return 'request timed out';
  return error.name === 'TypeError' ? 'cannot reach the member' : error.message;
}

export function Trouble({ text }: { text: string | null }) {
  return text === null ? null : (
    <p class="trouble" role="alert">
      {text}
    </p>
  );
}

/** One of several in a `dl`. */
export function Fact({ name, children }: { name: string; children: ComponentChildren }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  );
}

interface SureProps {
  readonly question: string;
  readonly onSure: () => void;
  readonly children: ComponentChildren;
}

/** A button that asks once more. */
export function Sure({ question, onSure, children }: SureProps) {
  const [isAsked, setAsked] = useState(false);
  if (!isAsked) {
    return (
      <button type="button" onClick={() => setAsked(true)}>
        {children}
      </button>
    );
  }
  return (
    <span class="sure">
      {question}{' '}
      <button type="button" class="danger" onClick={onSure}>
        {children}
      </button>{' '}
      <button type="button" onClick={() => setAsked(false)}>
        Cancel
      </button>
    </span>
  );
}
