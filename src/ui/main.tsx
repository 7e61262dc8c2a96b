/**
 * The page at /ui/: looks at a cluster by way of one member, with the rights of whoever logs in. It
 * knows etcd's JSON gateway, and nothing of the server that it comes from.
 */

import { render } from 'preact';
import { useEffect, useLayoutEffect, useState } from 'preact/hooks';
import type { Bytes } from './bytes.ts';
import { ClusterView, ratesOf, SAMPLES_MAX, type Sample } from './cluster-view.tsx';
import { type Alarm, Gateway } from './gateway.ts';
import { KeysView } from './keys-view.tsx';
import { LeasesView } from './leases-view.tsx';
import { Login } from './login.tsx';
import { Trouble, useAnswer } from './parts.tsx';
import { sizeOf } from './value.tsx';
import { WatchView } from './watch-view.tsx';

const VIEWS = ['keys', 'watch', 'leases', 'cluster'] as const;
type View = (typeof VIEWS)[number];
const EVERY_MS = 1000;

/** The address says what is looked at, so that the browser's own buttons work. */
interface Place {
  readonly view: View;
  readonly key: Bytes | null;
}

function placeOf(hash: string): Place {
  const [, name = '', key = ''] = /^#(\w*)(?:\/(.*))?$/.exec(hash) ?? [];
  const view = VIEWS.find((one) => one === name) ?? 'keys';
  try {
    return { view, key: key === '' ? null : decodeURIComponent(key) };
  } catch {
    // Somebody has typed it.
    return { view, key: null };
  }
}

function goTo(view: View, key: Bytes | null = null): void {
  location.hash = key === null ? view : `${view}/${encodeURIComponent(key)}`;
}

function usePlace(): Place {
  const [place, setPlace] = useState(() => placeOf(location.hash));
  useLayoutEffect(() => {
    const follow = (): void => setPlace(placeOf(location.hash));
    window.addEventListener('hashchange', follow);
    return () => window.removeEventListener('hashchange', follow);
  }, []);
  return place;
}

function App({ gateway }: { gateway: Gateway }) {
  const [isStranger, setStranger] = useState<boolean | null>(null);
  const { answer: needsLogin, trouble } = useAnswer(() => gateway.needsLogin(), gateway);
  useEffect(() => {
    gateway.onStranger = () => setStranger(true);
  }, [gateway]);
  if (needsLogin === null) return <Trouble text={trouble} />;
  if (isStranger ?? needsLogin) {
    return <Login gateway={gateway} onDone={() => setStranger(false)} />;
  }
  return <Cluster gateway={gateway} />;
}

function Cluster({ gateway }: { gateway: Gateway }) {
  const place = usePlace();
  const [samples, setSamples] = useState<readonly Sample[]>([]);
  const ask = async (): Promise<readonly Alarm[]> => {
    const status = await gateway.status();
    setSamples((last) => [...last, { atMs: performance.now(), status }].slice(-SAMPLES_MAX));
    return gateway.alarms();
  };
  const { answer: alarms, trouble } = useAnswer(ask, gateway, EVERY_MS);
  const status = samples.at(-1)?.status;
  const problem = problemOf(status?.leader !== '0', trouble === null, alarms ?? []);
  const open = (key: Bytes): void => goTo('keys', key);
  return (
    <>
      <header class="top">
        <b>etcd</b>
        <nav aria-label="Views">
          {VIEWS.map((view) => (
            <a href={`#${view}`} aria-current={view === place.view ? 'page' : undefined}>
              {view}
            </a>
          ))}
        </nav>
        {status !== undefined && (
          <p class="state">
            {problem === null ? <b class="good">healthy</b> : <b class="bad">{problem}</b>}
            <span title="Revision">rev {status.revision.toLocaleString()}</span>
            <span>{Math.round(ratesOf(samples).at(-1) ?? 0).toLocaleString()} writes/s</span>
            <span title="Database size">{sizeOf(status.bytes)}</span>
          </p>
        )}
        {gateway.user !== null && (
          <button type="button" onClick={() => gateway.logout()}>
            Log out {gateway.user}
          </button>
        )}
      </header>
      {alarms?.map(({ kind, memberId }) => (
        <p class="alarm" role="alert">
          Alarm {kind} on member {BigInt(memberId).toString(16)}
        </p>
      ))}
      <Trouble text={trouble} />
      <main>
        {place.view === 'keys' && (
          <KeysView
            gateway={gateway}
            revision={status?.revision ?? 0}
            selected={place.key}
            onSelect={(key) => goTo('keys', key)}
          />
        )}
        {place.view === 'watch' && <WatchView gateway={gateway} onSelect={open} />}
        {place.view === 'leases' && <LeasesView gateway={gateway} onSelect={open} />}
        {place.view === 'cluster' && <ClusterView gateway={gateway} samples={samples} />}
      </main>
    </>
  );
}

/** The worst of what is wrong; `null`: nothing. */
function problemOf(
  hasLeader: boolean,
  hasAnswer: boolean,
  alarms: readonly Alarm[],
): string | null {
  if (!hasLeader) return 'no leader';
  if (!hasAnswer) return 'unreachable';
  return alarms.length > 0 ? 'alarm' : null;
}

render(<App gateway={new Gateway()} />, document.body);
