/** A key's uncompacted versions, newest first, with the diff or contents of the selected one. */

import { useState } from 'preact/hooks';
import { type Bytes, only } from './bytes.ts';
import type { Change, Gateway, KeyValue } from './gateway.ts';
import { type Ask, Progress, useQuery } from './query.tsx';
import { Difference, Forms, sizeOf } from './value.tsx';

/** Limit: the number of versions kept. */
const VERSIONS_MAX = 1000;

interface Versions {
  /** Oldest first. */
  readonly all: readonly Change[];
  /** Says why there may be earlier versions than these. */
  readonly missing: string | null;
}

function followVersions(gateway: Gateway, path: Bytes): Ask<Versions> {
  return async (show, signal) => {
    let all: readonly Change[] = [];
    let missing: string | null = null;
    const changes = (more: readonly Change[]): void => {
      const last = all.at(-1)?.at.revision ?? 0;
      all = [...all, ...more.filter(({ at }) => at.revision > last)];
      if (all.length > VERSIONS_MAX) missing = `Only the last ${VERSIONS_MAX} versions are shown.`;
      all = all.slice(-VERSIONS_MAX);
      show({ all, missing });
    };
    for (let from = 1; ;) {
      from = await gateway.watch(only(path), from, { changes, created: () => changes([]) }, signal);
      // A compaction keeps the version that was current then, but a watch does not return it.
      const { found } = await gateway.get(path, from);
      all = found === null ? [] : [{ kind: 'put', at: found }];
      missing = `Any earlier versions were compacted at revision ${from.toLocaleString()}.`;
    }
  };
}

interface HistoryProps {
  readonly gateway: Gateway;
  readonly path: Bytes;
  readonly current: KeyValue | null;
  /** The selected revision. Null stands for the latest. */
  readonly chosen: number | null;
  readonly onChoose: (revision: number) => void;
}

export function History({ gateway, path, current, chosen, onChoose }: HistoryProps) {
  const versions = useQuery(followVersions(gateway, path), path);
  const { all = [], missing = null } = versions.data ?? {};
  const found = all.findIndex(({ at }) => at.revision === chosen);
  const index = found < 0 ? all.length - 1 : found;
  const isBehind = (all.at(-1)?.at.revision ?? 0) < (current?.revision ?? 0);
  return (
    <>
      <Progress of={isBehind ? { ...versions, data: null } : versions} />
      <ol class="versions">
        {all.toReversed().map(({ kind, at }) => (
          <li key={at.revision}>
            <button
              type="button"
              aria-pressed={at.revision === all[index]?.at.revision}
              onClick={() => onChoose(at.revision)}
            >
              <b>revision {at.revision.toLocaleString()}</b>
              {' · '}
              {kind === 'delete' ? <span class="gone">deleted</span> : sizeOf(at.value.length)}
            </button>
          </li>
        ))}
      </ol>
      {missing !== null && <p class="dim">{missing}</p>}
      <Version before={all[index - 1]} after={all[index]} />
    </>
  );
}

function Version({ before, after }: Record<'before' | 'after', Change | undefined>) {
  const [wantsContents, setWantsContents] = useState(false);
  if (after === undefined) return null;
  const [old = null, value = null] = [before, after].map((change) =>
    change?.kind === 'put' ? change.at.value : null,
  );
  // Without the version before it, a diff would show the key as new.
  const hasDifference = before !== undefined || after.at.version === 1;
  const showsContents = value !== null && (wantsContents || !hasDifference);
  return (
    <>
      {hasDifference && value !== null && (
        <nav class="forms" aria-label="Version">
          {[false, true].map((one) => (
            <button
              type="button"
              aria-pressed={one === wantsContents}
              onClick={() => setWantsContents(one)}
            >
              {one ? 'Contents' : 'Difference'}
            </button>
          ))}
        </nav>
      )}
      {showsContents && <Forms value={value} />}
      {hasDifference && !showsContents && (
        <Difference key={after.at.revision} before={old} after={value} />
      )}
    </>
  );
}
