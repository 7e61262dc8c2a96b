/** The page after the login: the state of the cluster, the tabs, and the view of the chosen one. */

import { useContext, useEffect, useRef } from 'preact/hooks';
import type { Bytes } from './bytes.ts';
import { ClusterView } from './cluster-view.tsx';
import { mayLeave } from './draft.ts';
import type { Gateway } from './gateway.ts';
import { type Health, useHealth } from './health.ts';
import { KeysView } from './keys-view.tsx';
import { LeasesView } from './leases-view.tsx';
import { Alert } from './parts.tsx';
import { Loading, Page, type Query } from './query.tsx';
import { namesOf } from './reach.ts';
import { hashOf, openKey, useRoute, VIEWS } from './route.ts';
import { sizeOf } from './value.tsx';
import { WatchView } from './watch-view.tsx';

interface TabsProps {
  readonly gateway: Gateway;
  /** The keys and watch views wait for it, because the user decides which ranges they read. */
  readonly needsLogin: Query<boolean>;
}

export function Tabs({ gateway, needsLogin }: TabsProps) {
  const page = useContext(Page);
  const [{ view, path }, replaceRoute] = useRoute();
  const health = useHealth(gateway);
  const { status, outage, servers } = health;
  const isOutageShown = outage !== null;
  // A watch may hang on a connection that broke without notice, so all start over after an outage.
  useEffect(() => (isOutageShown ? page.startOver : undefined), [isOutageShown]);
  const isUserKnown = needsLogin.data !== null;
  /** The prefix of the watch, which runs from the first visit of its tab. */
  const watched = useRef<Bytes | null>(null);
  if (view === 'watch') watched.current = path;
  return (
    <>
      <header class="top">
        <b>etcd</b>
        <nav aria-label="Views">
          {VIEWS.map((one) => (
            <a
              href={hashOf(one, one === 'watch' ? (watched.current ?? '') : '')}
              aria-current={one === view ? 'page' : undefined}
            >
              {one}
            </a>
          ))}
        </nav>
        <State health={health} />
        {gateway.user !== null && (
          <button type="button" onClick={() => mayLeave() && gateway.logout('requested')}>
            Log out {gateway.user}
          </button>
        )}
      </header>
      {servers.length > 1 && (
        <p class="notice">Several members have responded at this address: {namesOf(servers)}.</p>
      )}
      {status?.alarms.map((text) => (
        <p class="alarm" role="alert">
          {text}
        </p>
      ))}
      <Alert text={outage ?? needsLogin.errorText ?? health.errorText} />
      <Page.Provider value={{ ...page, isOutageShown }}>
        <main>
          {!isUserKnown && ['keys', 'watch'].includes(view) && <Loading />}
          {view === 'keys' && isUserKnown && (
            <KeysView
              gateway={gateway}
              status={status}
              selected={path || null}
              onSelect={openKey}
            />
          )}
          {watched.current !== null && isUserKnown && (
            <WatchView
              gateway={gateway}
              isShown={view === 'watch'}
              prefix={watched.current}
              onPrefix={(prefix) => replaceRoute({ view: 'watch', path: prefix })}
              onSelect={openKey}
            />
          )}
          {view === 'leases' && <LeasesView gateway={gateway} onSelect={openKey} />}
          {view === 'cluster' && <ClusterView gateway={gateway} health={health} />}
        </main>
      </Page.Provider>
    </>
  );
}

function State({ health: { status, state, rates, isReachable } }: { health: Health }) {
  if (status === null) return null;
  return (
    <p class="state">
      <b class={state === 'healthy' ? 'good' : state === 'unknown' ? 'dim' : 'bad'}>{state}</b>
      {isReachable && (
        <>
          <span title="Revision">rev {status.revision.toLocaleString()}</span>
          <span>{Math.round(rates.at(-1) ?? 0).toLocaleString()} writes/s</span>
          <span title="Database size">{sizeOf(status.bytes)}</span>
        </>
      )}
    </p>
  );
}
