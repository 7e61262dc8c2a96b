/** Hooks and small components that the views share: data fetching, shortcuts and error display. */

import { type ComponentChildren, createContext } from 'preact';
import { useCallback, useContext, useEffect, useLayoutEffect, useState } from 'preact/hooks';

interface QueryResult<T> {
  readonly data: T | null;
  readonly errorText: string | null;
  readonly refetch: () => void;
}

/** The delay before a failed request is retried, if there is no polling interval. */
const RETRY_MS = 3000;

/** Calls `ask` on mount, when `queryKey` changes, after an error, and every `everyMs` if not 0. */
export function useQuery<T>(ask: () => Promise<T>, queryKey: unknown, everyMs = 0): QueryResult<T> {
  const [state, setState] = useState<{
    data: T | null;
    errorText: string | null;
    queryKey: unknown;
  }>({
    data: null,
    errorText: null,
    queryKey,
  });
  const [round, setRound] = useState(0);
  const refetch = useCallback(() => setRound((last) => last + 1), []);
  useEffect(() => {
    let isCurrent = true;
    let timer = 0;
    const run = async (): Promise<void> => {
      let waitMs = everyMs;
      try {
        // Skip polling while the tab is hidden.
        const data = document.hidden && everyMs > 0 ? null : await ask();
        if (isCurrent && data !== null) setState({ data, errorText: null, queryKey });
      } catch (error) {
        waitMs ||= RETRY_MS;
        if (isCurrent) setState((last) => ({ ...last, errorText: textOfError(error) }));
      }
      if (isCurrent && waitMs > 0) timer = window.setTimeout(run, waitMs);
    };
    void run();
    return () => {
      isCurrent = false;
      window.clearTimeout(timer);
    };
  }, [queryKey, round]);
  return state.queryKey === queryKey
    ? { ...state, refetch }
    : { data: null, errorText: null, refetch };
}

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

export function textOfError(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  if (error.name === 'TimeoutError') return 'request timed out';
  return error.name === 'TypeError' ? 'cannot reach the member' : error.message;
}

/** Whether the top of the page already says that the member is down or has no quorum. */
export const IsOutageShown = createContext(false);

/** The error of a read. It is hidden during an outage, in which every read fails. */
export function ErrorMessage({ text }: { text: string | null }) {
  return useContext(IsOutageShown) ? null : <Alert text={text} />;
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

interface ConfirmButtonProps {
  readonly question: string;
  readonly onConfirm: () => void;
  readonly children: ComponentChildren;
}

/** A button that asks for confirmation. */
export function ConfirmButton({ question, onConfirm, children }: ConfirmButtonProps) {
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
      <button type="button" class="danger" onClick={onConfirm}>
        {children}
      </button>{' '}
      <button type="button" onClick={() => setAsked(false)}>
        Cancel
      </button>
    </span>
  );
}
