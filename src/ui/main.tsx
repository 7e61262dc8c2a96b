/**
 * Entry point of the web UI at /ui/. It accesses the cluster through the JSON gateway, with the
 * logged-in user's permissions, and does not depend on the server's internals.
 */

import { render } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { NOT_FOR_LEARNER } from './failure.ts';
import { Gateway, type Logout } from './gateway.ts';
import { Learner } from './learner.tsx';
import { Login } from './login.tsx';
import { Page, useQuery } from './query.tsx';
import { Tabs } from './tabs.tsx';

function App({ gateway }: { gateway: Gateway }) {
  const [login, setLogin] = useState<Logout | 'done' | null>(null);
  const [epoch, setEpoch] = useState(0);
  const startOver = (): void => setEpoch((last) => last + 1);
  const needsLogin = useQuery(() => gateway.needsLogin(), gateway);
  // An unsaved edit and the watch outlast an expired login, but another user must not get them.
  const owner = useRef({ user: gateway.user, count: 0 }).current;
  if (gateway.user !== null && owner.user !== null && gateway.user !== owner.user) owner.count++;
  owner.user = gateway.user ?? owner.user;
  useLayoutEffect(() => {
    gateway.onLoggedOut = (cause) => {
      if (cause === 'requested') Object.assign(owner, { user: null, count: owner.count + 1 });
      setLogin(cause);
    };
  }, [gateway]);
  const showsLogin = login === null ? needsLogin.data === true : login !== 'done';
  const onLogin = (): void => {
    setLogin('done');
    startOver();
  };
  const form = showsLogin && <Login gateway={gateway} lastUser={owner.user} onDone={onLogin} />;
  // The query is retried, so the tabs appear once the learner has been promoted.
  if (needsLogin.errorText === NOT_FOR_LEARNER) {
    return <Learner gateway={gateway}>{form}</Learner>;
  }
  return (
    <>
      {form}
      {/* The page renders before `needsLogin` is known, because that request needs a quorum. */}
      <div key={owner.count} class="page" hidden={showsLogin}>
        <Page.Provider value={{ epoch, startOver, isSuspended: showsLogin, isOutageShown: false }}>
          <Tabs gateway={gateway} needsLogin={needsLogin} />
        </Page.Provider>
      </div>
    </>
  );
}

render(<App gateway={new Gateway()} />, document.body);
