/** The watch view: a live list of events, newest first. It keeps watching under other tabs. */

import { useMemo, useRef, useState } from 'preact/hooks';
import { type Bytes, bytesOf, type Span, shown, spanOf, textOf, within } from './bytes.ts';
import { CHANGES_MAX, type Entry, Feed, type Snapshot } from './feed.ts';
import type { Gateway } from './gateway.ts';
import { type Ask, Progress, useQuery } from './query.tsx';

/** Limit: the number of prefixes whose changes are kept. */
const FEEDS_MAX = 5;

interface WatchViewProps {
  readonly gateway: Gateway;
  readonly isShown: boolean;
  readonly prefix: Bytes;
  readonly onPrefix: (prefix: Bytes) => void;
  readonly onSelect: (key: Bytes) => void;
}

/** Shows the entries once every range is watched, and at most once per frame. */
function followAll(feed: Feed, spans: readonly Span[] | null): Ask<Snapshot | null> {
  return async (show, signal) => {
    if (spans === null) return null;
    const pending = new Set(spans);
    let frame = 0;
    const draw = (): void => {
      frame = 0;
      show(feed.snapshot);
    };
    const follow = (span: Span): Promise<never> => {
      const onChange = (): void => {
        pending.delete(span);
        if (pending.size === 0) frame ||= requestAnimationFrame(draw);
      };
      return feed.follow(span, onChange, signal);
    };
    // Entries that await their frame must not be hidden by a failure.
    await Promise.all(spans.map(follow)).finally(() => frame !== 0 && draw());
    return feed.snapshot;
  };
}

/** Returns the feed of a prefix. A recent one continues, so that Back and Forward lose nothing. */
function useFeed(gateway: Gateway, prefix: Bytes): Feed {
  const recent = useRef<readonly { prefix: Bytes; feed: Feed }[]>([]);
  return useMemo(() => {
    const used = recent.current.filter(({ feed }) => feed.snapshot.entries.length > 0);
    const chosen = used.find((one) => one.prefix === prefix) ?? { prefix, feed: new Feed(gateway) };
    recent.current = [chosen, ...used.filter((one) => one !== chosen)].slice(0, FEEDS_MAX);
    return chosen.feed;
  }, [prefix]);
}

export function WatchView({ gateway, isShown, prefix, onPrefix, onSelect }: WatchViewProps) {
  const readable = useQuery(() => gateway.readable(), gateway);
  const spans = readable.data && within(readable.data, spanOf(prefix));
  const feed = useFeed(gateway, prefix);
  const query = useQuery(followAll(feed, spans), JSON.stringify([prefix, spans]));
  const [isPaused, setPaused] = useState(false);
  const latest = query.data ?? feed.snapshot;
  const atPause = useMemo(() => latest, [isPaused, feed]);
  if (!isShown) return null;
  const { entries, changes } = isPaused ? atPause : latest;
  const waiting = latest.changes - changes;
  const isWaiting = query.data?.entries.length === 0 && query.errorText === null;
  return (
    <section class="pane wide" aria-label="Watch">
      <header>
        <input
          type="search"
          placeholder="Key prefix…"
          aria-label="Key prefix"
          value={textOf(prefix) ?? shown(prefix)}
          spellcheck={false}
          autocapitalize="none"
          onInput={({ currentTarget }) => onPrefix(bytesOf(currentTarget.value))}
        />
        <button type="button" aria-pressed={isPaused} onClick={() => setPaused(!isPaused)}>
          {isPaused ? 'Resume' : 'Pause'}
        </button>
      </header>
      <Progress of={spans === null ? readable : query} />
      {spans?.length === 0 && <p class="empty">You do not have permission to read these keys.</p>}
      {isWaiting && spans?.length !== 0 && <p class="empty">Waiting for a change.</p>}
      {waiting > 0 && <p class="dim">{waiting.toLocaleString()} more since the pause.</p>}
      {latest.gaps > 0 && (
        <p class="trouble" role="status">
          This watch has {latest.gaps === 1 ? 'a gap' : `${latest.gaps} gaps`}, so the list may be
          incomplete.
        </p>
      )}
      <ol class="changes" aria-live="off">
        {entries.map((entry) => (
          <Row key={entry.id} entry={entry} onSelect={onSelect} />
        ))}
      </ol>
      {changes > CHANGES_MAX && (
        <p class="trouble">
          The list keeps the last {CHANGES_MAX} changes, and has dropped{' '}
          {(changes - CHANGES_MAX).toLocaleString()}.
        </p>
      )}
    </section>
  );
}

function Row({ entry, onSelect }: Pick<WatchViewProps, 'onSelect'> & { entry: Entry }) {
  if (!('key' in entry)) {
    return (
      <li>
        <span class="dim">{entry.time}</span>
        <span class={`note ${entry.kind === 'gap' ? 'bad' : 'dim'}`}>{entry.text}</span>
      </li>
    );
  }
  return (
    <li>
      <span class="dim" title={`revision ${entry.revision}`}>
        {entry.time}
      </span>
      <button type="button" class="link" onClick={() => onSelect(entry.key)}>
        {shown(entry.key)}
      </button>
      {entry.kind === 'delete' ? <span class="gone">deleted</span> : <code>{entry.text}</code>}
    </li>
  );
}
