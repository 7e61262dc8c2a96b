/** The watch view: a live list of events, newest first. */

import { useMemo, useState } from 'preact/hooks';
import { type Bytes, bytesOf, type Span, shown, spanOf, within } from './bytes.ts';
import { type Entry, Feed } from './feed.ts';
import type { Gateway } from './gateway.ts';
import { type Ask, Progress, useQuery } from './query.tsx';

interface WatchViewProps {
  readonly gateway: Gateway;
  readonly onSelect: (key: Bytes) => void;
}

export function WatchView({ gateway, onSelect }: WatchViewProps) {
  const spans = useQuery(() => gateway.readable(), gateway);
  const [prefix, setPrefix] = useState('');
  const [isPaused, setPaused] = useState(false);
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
      {spans.data === null ? (
        <Progress of={spans} />
      ) : (
        <Changes
          key={prefix}
          gateway={gateway}
          spans={within(spans.data, spanOf(bytesOf(prefix)))}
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

/** Shows the entries once every range is watched, and at most once per frame. */
function followAll(feed: Feed, spans: readonly Span[]): Ask<readonly Entry[]> {
  return async (show, signal) => {
    const pending = new Set(spans);
    let frame = 0;
    const draw = (): void => {
      frame = 0;
      show(feed.entries);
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
    return feed.entries;
  };
}

function Changes({ gateway, spans, isPaused, onSelect }: ChangesProps) {
  const [feed] = useState(() => new Feed(gateway));
  const query = useQuery(followAll(feed, spans), JSON.stringify(spans));
  const latest = query.data ?? [];
  const atPause = useMemo(() => latest, [isPaused]);
  const entries = isPaused ? atPause : latest;
  const waiting = (latest[0]?.id ?? -1) - (entries[0]?.id ?? -1);
  const dropped = entries.at(-1)?.id ?? 0;
  const isWaiting = query.data?.length === 0 && query.errorText === null && spans.length > 0;
  return (
    <>
      <Progress of={query} />
      {spans.length === 0 && <p class="empty">You do not have permission to read these keys.</p>}
      {isWaiting && <p class="empty">Waiting for a change.</p>}
      {waiting > 0 && <p class="dim">{waiting.toLocaleString()} more since the pause.</p>}
      <ol class="changes" aria-live="off">
        {entries.map((entry) => (
          <Row key={entry.id} entry={entry} onSelect={onSelect} />
        ))}
      </ol>
      {dropped > 0 && (
        <p class="trouble">
          The list keeps the last {entries.length} entries, and has dropped{' '}
          {dropped.toLocaleString()}.
        </p>
      )}
    </>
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
