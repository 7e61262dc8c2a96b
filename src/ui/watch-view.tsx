/** The watch view: a live list of events, newest first. */

import { useEffect, useRef, useState } from 'preact/hooks';
import { type Bytes, bytesOf, type Span, shown, spanOf, within } from './bytes.ts';
import type { Change, Gateway } from './gateway.ts';
import { ErrorMessage, useQuery } from './parts.tsx';

/** Limit: the number of events kept. */
const CHANGES_MAX = 300;
const VALUE_SHOWN_MAX = 200;

interface TimedChange extends Change {
  readonly time: string;
}

interface WatchViewProps {
  readonly gateway: Gateway;
  readonly onSelect: (key: Bytes) => void;
}

export function WatchView({ gateway, onSelect }: WatchViewProps) {
  const { data: spans, errorText } = useQuery(() => gateway.readable(), gateway);
  const [prefix, setPrefix] = useState('');
  const [isPaused, setPaused] = useState(false);
  const watched = within(spans ?? [], spanOf(bytesOf(prefix)));
  return (
    <section class="pane wide" aria-label="Watch">
      <header>
        <input
          type="search"
          placeholder="Key prefix…"
          aria-label="Key prefix"
          value={prefix}
          spellcheck={false}
          autocapitalize="none"
          onInput={({ currentTarget }) => setPrefix(currentTarget.value)}
        />
        <button type="button" aria-pressed={isPaused} onClick={() => setPaused(!isPaused)}>
          {isPaused ? 'Resume' : 'Pause'}
        </button>
      </header>
      <ErrorMessage text={errorText} />
      {spans !== null && (
        <Changes
          key={prefix}
          gateway={gateway}
          spans={watched}
          isPaused={isPaused}
          onSelect={onSelect}
        />
      )}
    </section>
  );
}

interface ChangesProps extends WatchViewProps {
  readonly spans: readonly Span[];
  readonly isPaused: boolean;
}

function Changes({ gateway, spans, isPaused, onSelect }: ChangesProps) {
  const [shownOnes, setShown] = useState<readonly TimedChange[]>([]);
  const [trouble, setErrorText] = useState<string | null>(null);
  const [isWatching, setWatching] = useState(spans.length === 0);
  const latest = useRef<readonly TimedChange[]>([]);
  const paused = useRef(isPaused);
  useEffect(() => {
    paused.current = isPaused;
    if (!isPaused) setShown(latest.current);
  }, [isPaused]);
  useEffect(() => {
    let frame = 0;
    const draw = (): void => {
      frame = 0;
      if (!paused.current) setShown(latest.current);
    };
    const changes = (more: readonly Change[]): void => {
      const time = new Date().toLocaleTimeString();
      const received = more.slice(-CHANGES_MAX).map((change) => ({ ...change, time }));
      latest.current = [...received.reverse(), ...latest.current].slice(0, CHANGES_MAX);
      // Render at most once per frame, however many events arrive.
      if (frame === 0) frame = requestAnimationFrame(draw);
    };
    const pending = new Set(spans);
    const ends = spans.map((span) => {
      const created = (): void => {
        pending.delete(span);
        setWatching(pending.size === 0);
      };
      return gateway.watch(span, 0, { changes, created, onError: setErrorText });
    });
    return () => {
      for (const end of ends) end();
      cancelAnimationFrame(frame);
    };
  }, []);
  return (
    <>
      <ErrorMessage text={trouble} />
      {shownOnes.length === 0 && (
        <p class="empty">{isWatching ? 'Waiting for a change.' : 'Connecting…'}</p>
      )}
      <ol class="changes" aria-live="off">
        {shownOnes.map(({ kind, at, time }) => (
          <li key={`${at.revision} ${at.key}`}>
            <span class="dim" title={`revision ${at.revision}`}>
              {time}
            </span>
            <button type="button" class="link" onClick={() => onSelect(at.key)}>
              {shown(at.key)}
            </button>
            {kind === 'delete' ? (
              <span class="gone">deleted</span>
            ) : (
              <code>{shown(at.value.slice(0, VALUE_SHOWN_MAX))}</code>
            )}
          </li>
        ))}
      </ol>
    </>
  );
}
