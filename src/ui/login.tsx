/** The login form, which authenticates as an etcd user. */

import { useState } from 'preact/hooks';
import type { Gateway } from './gateway.ts';
import { Alert, focused, textOfError, useQuery } from './parts.tsx';

const EVERY_MS = 2000;
const NO_LEADER = 'This member has no leader. Logging in needs a quorum.';

export function Login({ gateway, onDone }: { gateway: Gateway; onDone: () => void }) {
  const [errorText, setErrorText] = useState<string | null>(null);
  const leaderless = useQuery(() => gateway.isLeaderless(), gateway, EVERY_MS);
  const isLeaderless = leaderless.data === true && leaderless.errorText === null;
  const login = async (form: HTMLFormElement): Promise<void> => {
    const given = new FormData(form);
    try {
      await gateway.login(String(given.get('name')), String(given.get('password')));
      onDone();
    } catch (error) {
      setErrorText(textOfError(error));
    }
  };
  return (
    <form
      class="login"
      onSubmit={(event) => {
        event.preventDefault();
        void login(event.currentTarget);
      }}
    >
      <h1>etcd</h1>
      <label>
        User
        <input name="name" autocomplete="username" autocapitalize="none" required ref={focused} />
      </label>
      <label>
        Password
        <input name="password" type="password" autocomplete="current-password" required />
      </label>
      <Alert text={isLeaderless ? NO_LEADER : errorText} />
      <button type="submit" class="main">
        Log in
      </button>
    </form>
  );
}
