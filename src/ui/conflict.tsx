/** Shows what has happened to a key since its edit began, and offers to save all the same. */

import { useRef, useState } from 'preact/hooks';
import { type Gateway, isSameVersion, type KeyValue } from './gateway.ts';
import { Alert, isFirstPress } from './parts.tsx';
import { type Action, useQuery } from './query.tsx';
import { Difference } from './value.tsx';

interface ConflictProps {
  readonly gateway: Gateway;
  /** The key when the edit began. Null stands for a key that does not exist. */
  readonly seen: KeyValue | null;
  readonly current: KeyValue | null;
  /** The version that was deleted, if it is known. */
  readonly deleted: KeyValue | null;
  readonly action: Action;
  readonly onSave: (replaced: KeyValue | null, ttl: number) => void;
}

export function Conflict(props: ConflictProps) {
  const { seen, current, action, onSave } = props;
  // Only the user moves on to a later version, so that Overwrite erases nothing unseen.
  const [shown, setShown] = useState(current);
  const banner = useRef<HTMLElement>(null);
  const showLatest = (): void => {
    setShown(current);
    action.clearError();
    banner.current?.focus();
  };
  if (current === null) return <Deleted {...props} />;
  const isLatest = isSameVersion(shown, current);
  return (
    // The editor's own write arrives here too, before its response.
    <section
      class="conflict"
      aria-label="Conflict"
      hidden={action.isBusy}
      ref={banner}
      tabIndex={-1}
    >
      <Alert text={isLatest ? changeText(seen, shown) : 'The key has changed again.'} />
      {!isLatest && (
        <button type="button" onClick={showLatest}>
          Show the latest change
        </button>
      )}
      {shown !== null && (
        <>
          <Difference key={shown.revision} before={seen?.value ?? null} after={shown.value} />
          <button
            type="button"
            class="danger"
            disabled={!isLatest}
            onClick={(event) => isFirstPress(event) && onSave(shown, 0)}
          >
            Overwrite
          </button>
        </>
      )}
    </section>
  );
}

function changeText(seen: KeyValue | null, shown: KeyValue | null): string {
  if (shown === null) return 'The key was deleted while you were editing.';
  const lease = shown.lease === '0' ? 'no' : 'a new';
  if (seen === null) {
    return `The key was created while you were editing. It has ${lease} lease, and Overwrite does not change that.`;
  }
  const text = 'The key was modified while you were editing.';
  return shown.lease === seen.lease ? text : `${text} It now has ${lease} lease.`;
}

function Deleted({ gateway, seen, deleted, action, onSave }: ConflictProps) {
  const lease = (deleted ?? seen)?.lease ?? '0';
  const { data: isLeaseGone } = useQuery(
    async () => lease !== '0' && (await gateway.lease(lease, false)).left < 0,
    lease,
  );
  const [typed, setTyped] = useState<string | null>(null);
  // A key that may have had a lease must not come back without one, unless the user types the 0.
  const ttl = typed ?? (seen?.lease === '0' && deleted?.lease === '0' ? '0' : '');
  return (
    <form
      class="conflict"
      aria-label="Conflict"
      hidden={action.isBusy}
      onSubmit={(event) => {
        event.preventDefault();
        onSave(null, Number(ttl));
      }}
    >
      <Alert text={isLeaseGone ? 'The key and its lease are gone.' : changeText(seen, null)} />
      <TtlField ttl={ttl} onInput={setTyped} />
      <button type="submit">Create again</button>
    </form>
  );
}

export function TtlField({ ttl, onInput }: { ttl: string; onInput: (ttl: string) => void }) {
  return (
    <label class="inline">
      Expires after{' '}
      <input
        type="number"
        min="0"
        required
        value={ttl}
        onInput={({ currentTarget }) => onInput(currentTarget.value)}
      />{' '}
      seconds (0 = never)
    </label>
  );
}
