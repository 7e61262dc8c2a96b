/** The login form, which authenticates as an etcd user. */

import type { Gateway } from './gateway.ts';
import { Alert, focused } from './parts.tsx';
import { useAction, useQuery } from './query.tsx';

const EVERY_MS = 2000;
const NO_LEADER = 'This member has no leader. Logging in needs a quorum.';

interface LoginProps {
  readonly gateway: Gateway;
  /** Whether an unsaved edit waits behind the form. */
  readonly keepsDraft: boolean;
  readonly onDone: () => void;
}

export function Login({ gateway, keepsDraft, onDone }: LoginProps) {
  const { run, isBusy, errorText } = useAction();
  const leaderless = useQuery(() => gateway.isLeaderless(), gateway, EVERY_MS);
  const isLeaderless = leaderless.data === true && leaderless.errorText === null;
  const login = async (form: HTMLFormElement): Promise<void> => {
    const given = new FormData(form);
    await gateway.login(String(given.get('name')), String(given.get('password')));
    onDone();
  };
  return (
    <form
      class="login"
      onSubmit={(event) => {
        event.preventDefault();
        run(() => login(event.currentTarget));
      }}
    >
      <h1>etcd</h1>
      {keepsDraft && <p>Log in again to continue your unsaved edit.</p>}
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
        {isBusy ? 'Logging in…' : 'Log in'}
      </button>
    </form>
  );
}
