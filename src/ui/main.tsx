/**
 * Entry point of the web UI at /ui/. It accesses the cluster through one member's JSON gateway,
 * with the logged-in user's permissions, and does not depend on the server's internals.
 */

import { render } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Bytes } from './bytes.ts';
import { ClusterView, ratesOf, SAMPLES_MAX, type Sample } from './cluster-view.tsx';
import { hasDraft, mayLeave } from './draft.ts';
import { Gateway, type Status } from './gateway.ts';
import { KeysView } from './keys-view.tsx';
import { LeasesView } from './leases-view.tsx';
import { Login } from './login.tsx';
import { Alert } from './parts.tsx';
import { Loading, Page, type Query, useQuery } from './query.tsx';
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
    const follow = ({ oldURL }: HashChangeEvent): void => {
      const next = routeOf(location.hash);
      const last = routeOf(new URL(oldURL).hash);
      if ((next.view === last.view && next.key === last.key) || mayLeave()) setRoute(next);
      else history.pushState(null, '', oldURL);
    };
    window.addEventListener('hashchange', follow);
    return () => window.removeEventListener('hashchange', follow);
  }, []);
  return route;
}

function App({ gateway }: { gateway: Gateway }) {
  const [isLoggedOut, setLoggedOut] = useState<boolean | null>(null);
  const [epoch, setEpoch] = useState(0);
  const startOver = (): void => setEpoch((last) => last + 1);
  const needsLogin = useQuery(() => gateway.needsLogin(), gateway);
  useEffect(() => {
    gateway.onLoggedOut = () => setLoggedOut(true);
  }, [gateway]);
  const showsLogin = isLoggedOut ?? needsLogin.data ?? false;
  // An unsaved edit outlasts an expired login, but another user must not get the page's data.
  const owner = useRef({ user: gateway.user, count: 0 }).current;
  if (gateway.user !== null && owner.user !== null && gateway.user !== owner.user) owner.count++;
  owner.user = gateway.user ?? owner.user;
  const onLogin = (): void => {
    setLoggedOut(false);
    startOver();
  };
  return (
    <>
      {showsLogin && <Login gateway={gateway} keepsDraft={hasDraft()} onDone={onLogin} />}
      {/* The page renders before `needsLogin` is known, because that request needs a quorum. */}
      {(!showsLogin || hasDraft()) && (
        <div key={owner.count} class="page" hidden={showsLogin}>
          <Cluster gateway={gateway} needsLogin={needsLogin} epoch={epoch} startOver={startOver} />
        </div>
      )}
    </>
  );
}

interface ClusterProps {
  readonly gateway: Gateway;
  /** The keys and watch views wait for it, because the user decides which ranges they read. */
  readonly needsLogin: Query<boolean>;
  readonly epoch: number;
  readonly startOver: () => void;
}

function Cluster({ gateway, needsLogin, epoch, startOver }: ClusterProps) {
  const route = useRoute();
  const [samples, setSamples] = useState<readonly Sample[]>([]);
  const sample = async (): Promise<Status> => {
    const status = await gateway.status();
    setSamples((last) => [...last, { atMs: performance.now(), status }].slice(-SAMPLES_MAX));
    return status;
  };
  // The queries are separate, because a confirmation hangs while there is no quorum.
  const { data: status, errorText } = useQuery(sample, gateway, EVERY_MS);
  const quorum = useQuery(() => gateway.confirmQuorum(), gateway, MEMBERS_EVERY_MS);
  const members = useQuery(() => reachedMembers(gateway), gateway, MEMBERS_EVERY_MS);
  const current = members.errorText === null ? members.data : null;
  const isReachable = errorText === null;
  const hasLeader = status?.leader !== '0';
  const problem = problemOf(hasLeader, isReachable, status?.alarms ?? [], current);
  const isKnown = current !== null && quorum.data !== null && quorum.errorText === null;
  const outage = errorText ?? outageText(hasLeader, current);
  const isOutageShown = outage !== null;
  // A watch may hang on a connection that broke without notice, so all start over after an outage.
  useEffect(() => (isOutageShown ? startOver : undefined), [isOutageShown]);
  const isUserKnown = needsLogin.data !== null;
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
          <button type="button" onClick={() => mayLeave() && gateway.logout()}>
            Log out {gateway.user}
          </button>
        )}
      </header>
      {status?.alarms.map((text) => (
        <p class="alarm" role="alert">
          {text}
        </p>
      ))}
      <Alert text={outage ?? needsLogin.errorText ?? quorum.errorText} />
      <Page.Provider value={{ epoch, startOver, isOutageShown }}>
        <main>
          {!isUserKnown && ['keys', 'watch'].includes(route.view) && <Loading />}
          {route.view === 'keys' && isUserKnown && (
            <KeysView
              gateway={gateway}
              status={status}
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
              members={members}
            />
          )}
        </main>
      </Page.Provider>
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
  alarms: readonly string[],
  members: readonly ReachedMember[] | null,
): string | null {
  if (!isReachable) return 'unreachable';
  if (!hasLeader) return 'no leader';
  if (members !== null && failuresTolerated(members) < 0) return 'no quorum';
  if (alarms.length > 0) return 'alarm';
  return members?.some((member) => !member.isReachable) ? 'degraded' : null;
}

render(<App gateway={new Gateway()} />, document.body);
