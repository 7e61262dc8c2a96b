/** The one way in which the views read and write: how they wait, retry and show a failure. */

import { createContext } from 'preact';
import { useCallback, useContext, useEffect, useRef, useState } from 'preact/hooks';
import { Code, hasCode, textOfError } from './failure.ts';

const RETRY_MS = 2000;

interface PageState {
  /** Every query starts over when this changes: after an outage, a login or "Try again". */
  readonly epoch: number;
  readonly startOver: () => void;
  /** Whether the page waits behind the login form. It keeps its data, and sends nothing. */
  readonly isSuspended: boolean;
  /** Whether the top of the page already says that the member is down or has no quorum. */
  readonly isOutageShown: boolean;
}

export const Page = createContext<PageState>({
  epoch: 0,
  startOver: () => undefined,
  isSuspended: false,
  isOutageShown: false,
});

/** Reads data. One that follows a watch calls `show` for each change, until `signal` aborts. */
export type Ask<T> = (show: (data: T) => void, signal: AbortSignal) => Promise<T>;

export interface Query<T> {
  /** The latest result, which is kept after a failure. */
  readonly data: T | null;
  readonly errorText: string | null;
  readonly refetch: () => void;
}

/**
 * Calls `ask` on mount, when `key` changes, and every `everyMs` if that is not 0. A failure is
 * retried, except for a lack of permission, which would only fill the member's log.
 */
export function useQuery<T>(ask: Ask<T>, key: unknown, everyMs = 0): Query<T> {
  const { epoch, isSuspended } = useContext(Page);
  const empty = { data: null as T | null, errorText: null as string | null, key };
  const [state, setState] = useState(empty);
  const [round, setRound] = useState(0);
  const refetch = useCallback(() => setRound((last) => last + 1), []);
  useEffect(() => {
    if (isSuspended) return setState((last) => ({ ...last, errorText: null }));
    let isOver = false;
    let attempt = new AbortController();
    let timer = 0;
    const run = async (): Promise<void> => {
      attempt = new AbortController();
      const { signal } = attempt;
      const show = (data: T): void => {
        if (!signal.aborted) setState({ data, errorText: null, key });
      };
      let waitMs = everyMs;
      try {
        // A hidden tab does not poll.
        if (!document.hidden || everyMs === 0) show(await ask(show, signal));
      } catch (error) {
        if (!hasCode(error, Code.DENIED)) waitMs ||= RETRY_MS;
        const errorText = textOfError(error);
        if (!isOver) setState((last) => ({ ...(last.key === key ? last : empty), errorText }));
      }
      attempt.abort();
      if (!isOver && waitMs > 0) timer = window.setTimeout(run, waitMs);
    };
    void run();
    return () => {
      isOver = true;
      attempt.abort();
      window.clearTimeout(timer);
    };
  }, [key, round, epoch, isSuspended]);
  return { ...(state.key === key ? state : empty), refetch };
}

export function Loading() {
  return <p class="empty">Loading…</p>;
}

/** Says that a query is still loading, or why its data is missing or out of date. */
export function Progress({ of: { data, errorText } }: { of: Query<unknown> }) {
  const { isOutageShown, startOver } = useContext(Page);
  // Every read fails during an outage, and the page explains that once.
  if (errorText === null || isOutageShown) return data === null ? <Loading /> : null;
  return (
    <p class="trouble">
      <span role="alert">{errorText}</span>{' '}
      <button type="button" onClick={startOver}>
        Try again
      </button>
    </p>
  );
}

export interface Action {
  /** Runs `work`, unless earlier work is still running. It is never retried. */
  readonly run: (work: () => Promise<void>) => void;
  readonly isBusy: boolean;
  readonly errorText: string | null;
  readonly clearError: () => void;
}

/** Tracks something that the user has asked for, such as a save. */
export function useAction(): Action {
  const [state, setState] = useState({ isBusy: false, errorText: null as string | null });
  // A second click can arrive before the new state is rendered.
  const isRunning = useRef(false);
  const run = async (work: () => Promise<void>): Promise<void> => {
    if (isRunning.current) return;
    isRunning.current = true;
    setState({ isBusy: true, errorText: null });
    const errorText = await work().then(() => null, textOfError);
    isRunning.current = false;
    setState({ isBusy: false, errorText });
  };
  const clearError = (): void =>
    setState((last) => (last.errorText === null ? last : { ...last, errorText: null }));
  // The login form has explained the refusal of a token.
  useEffect(clearError, [useContext(Page).isSuspended]);
  return { ...state, run, clearError };
}
