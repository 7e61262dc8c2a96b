/**
 * Entry point of the web UI at /ui/. It accesses the cluster through one member's JSON gateway,
 * with the logged-in user's permissions, and does not depend on the server's internals.
 */

import { render } from 'preact';
import { useEffect, useLayoutEffect, useState } from 'preact/hooks';
import type { Bytes } from './bytes.ts';
import { ClusterView, ratesOf, SAMPLES_MAX, type Sample } from './cluster-view.tsx';
import { type Alarm, Gateway, type Status } from './gateway.ts';
import { KeysView } from './keys-view.tsx';
import { LeasesView } from './leases-view.tsx';
import { Login } from './login.tsx';
import { Alert, IsOutageShown, useQuery } from './parts.tsx';
import { failuresTolerated, outageText, type ReachedMember } from './reach.ts';
import { sizeOf } from './value.tsx';
import { WatchView } from './watch-view.tsx';

const VIEWS = ['keys', 'watch', 'leases', 'cluster'] as const;
type View = (typeof VIEWS)[number];
const EVERY_MS = 1000;
const MEMBERS_EVERY_MS = 2000;

/** The current view and key. They are kept in the URL fragment so that Back and Forward work. */
interface Route {
  readonly view: View;
  readonly key: Bytes | null;
}

function routeOf(hash: string): Route {
  const [, name = '', key = ''] = /^#(\w*)(?:\/(.*))?$/.exec(hash) ?? [];
  const view = VIEWS.find((one) => one === name) ?? 'keys';
  try {
    return { view, key: key === '' ? null : decodeURIComponent(key) };
  } catch {
    // A hand-edited URL may have invalid percent-encoding.
    return { view, key: null };
  }
}

function goTo(view: View, key: Bytes | null = null): void {
  location.hash = key === null ? view : `${view}/${encodeURIComponent(key)}`;
}

function useRoute(): Route {
  const [route, setRoute] = useState(() => routeOf(location.hash));
  useLayoutEffect(() => {
    const follow = (): void => setRoute(routeOf(location.hash));
    window.addEventListener('hashchange', follow);
    return () => window.removeEventListener('hashchange', follow);
  }, []);
  return route;
}

function App({ gateway }: { gateway: Gateway }) {
  const [isLoggedOut, setLoggedOut] = useState<boolean | null>(null);
  const { data: needsLogin, errorText } = useQuery(() => gateway.needsLogin(), gateway);
  useEffect(() => {
    gateway.onLoggedOut = () => setLoggedOut(true);
  }, [gateway]);
  if (isLoggedOut ?? needsLogin) {
    return <Login gateway={gateway} onDone={() => setLoggedOut(false)} />;
  }
  // The web UI renders before `needsLogin` is known, because that request needs a quorum.
  return <Cluster gateway={gateway} isUserKnown={needsLogin !== null} userErrorText={errorText} />;
}

interface ClusterProps {
  readonly gateway: Gateway;
  /** Whether the user is known. The keys and watch views need that to choose readable ranges. */
  readonly isUserKnown: boolean;
  readonly userErrorText: string | null;
}

function Cluster({ gateway, isUserKnown, userErrorText }: ClusterProps) {
  const route = useRoute();
  const [samples, setSamples] = useState<readonly Sample[]>([]);
  const sample = async (): Promise<Status> => {
    const status = await gateway.status();
    setSamples((last) => [...last, { atMs: performance.now(), status }].slice(-SAMPLES_MAX));
    return status;
  };
  // The queries are separate, because the request for alarms hangs while there is no quorum.
  const { data: status, errorText } = useQuery(sample, gateway, EVERY_MS);
  const alarms = useQuery(() => gateway.alarms(), gateway, EVERY_MS);
  const members = useQuery(() => reachedMembers(gateway), gateway, MEMBERS_EVERY_MS);
  const current = members.errorText === null ? members.data : null;
  const isReachable = errorText === null;
  const hasLeader = status?.leader !== '0';
  const problem = problemOf(hasLeader, isReachable, alarms.data ?? [], current);
  const isKnown = current !== null && alarms.data !== null && alarms.errorText === null;
  const outage = errorText ?? outageText(hasLeader, current);
  const open = (key: Bytes): void => goTo('keys', key);
  return (
    <>
      <header class="top">
        <b>etcd</b>
        <nav aria-label="Views">
          {VIEWS.map((view) => (
            <a href={`#${view}`} aria-current={view === route.view ? 'page' : undefined}>
              {view}
            </a>
          ))}
        </nav>
        {status !== null && (
          <p class="state">
            {problem !== null && <b class="bad">{problem}</b>}
            {problem === null &&
              (isKnown ? <b class="good">healthy</b> : <b class="dim">unknown</b>)}
            {isReachable && (
              <>
                <span title="Revision">rev {status.revision.toLocaleString()}</span>
                <span>{Math.round(ratesOf(samples).at(-1) ?? 0).toLocaleString()} writes/s</span>
                <span title="Database size">{sizeOf(status.bytes)}</span>
              </>
            )}
          </p>
        )}
        {gateway.user !== null && (
          <button type="button" onClick={() => gateway.logout()}>
            Log out {gateway.user}
          </button>
        )}
      </header>
      {alarms.data?.map(({ kind, memberId }) => (
        <p class="alarm" role="alert">
          Alarm {kind} on member {BigInt(memberId).toString(16)}
        </p>
      ))}
      <Alert text={outage ?? userErrorText ?? alarms.errorText} />
      <IsOutageShown.Provider value={outage !== null}>
        <main>
          {route.view === 'keys' && isUserKnown && (
            <KeysView
              gateway={gateway}
              revision={status?.revision ?? 0}
              selected={route.key}
              onSelect={(key) => goTo('keys', key)}
            />
          )}
          {route.view === 'watch' && isUserKnown && <WatchView gateway={gateway} onSelect={open} />}
          {route.view === 'leases' && <LeasesView gateway={gateway} onSelect={open} />}
          {route.view === 'cluster' && (
            <ClusterView
              gateway={gateway}
              samples={samples}
              isReachable={isReachable}
              members={members.data}
              errorText={members.errorText}
            />
          )}
        </main>
      </IsOutageShown.Provider>
    </>
  );
}

async function reachedMembers(gateway: Gateway): Promise<readonly ReachedMember[]> {
  const members = await gateway.members();
  if (members.length === 1) return members.map((member) => ({ ...member, isReachable: true }));
  const [{ memberId }, peers] = await Promise.all([gateway.status(), gateway.activePeers()]);
  return members.map((member) => ({
    ...member,
    isReachable: member.id === memberId || peers.has(member.id),
  }));
}

/** Returns the most severe problem, or null if none is known. */
function problemOf(
  hasLeader: boolean,
  isReachable: boolean,
  alarms: readonly Alarm[],
  members: readonly ReachedMember[] | null,
): string | null {
  if (!isReachable) return 'unreachable';
  if (!hasLeader) return 'no leader';
  if (members !== null && failuresTolerated(members) < 0) return 'no quorum';
  if (alarms.length > 0) return 'alarm';
  return members?.some((member) => !member.isReachable) ? 'degraded' : null;
}

render(<App gateway={new Gateway()} />, document.body);
