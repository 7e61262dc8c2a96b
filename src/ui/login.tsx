/** The login form, which authenticates as an etcd user. */

import { hasDraft, mayLeave } from './draft.ts';
import type { Gateway } from './gateway.ts';
import { Alert, focused } from './parts.tsx';
import { useAction, useQuery } from './query.tsx';

const EVERY_MS = 2000;
const NO_LEADER = 'This member has no leader. Logging in needs a quorum.';

interface LoginProps {
  readonly gateway: Gateway;
  /** The user whose login has expired, and whose page waits behind the form. */
  readonly lastUser: string | null;
  readonly onDone: () => void;
}

export function Login({ gateway, lastUser, onDone }: LoginProps) {
  const { run, isBusy, errorText } = useAction();
  const metrics = useQuery(() => gateway.metrics(), gateway, EVERY_MS);
  const isLeaderless = metrics.data?.hasLeader === false && metrics.errorText === null;
  const login = async (form: HTMLFormElement): Promise<void> => {
    const given = new FormData(form);
    const user = String(given.get('name'));
    const logIn = await gateway.authenticate(user, String(given.get('password')));
    if (lastUser !== null && user !== lastUser && !mayLeave()) return;
    logIn();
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
      {(lastUser !== null || hasDraft()) && (
        <p role="status">
          {lastUser !== null &&
            `The login of ${lastUser} has expired, or the member has restarted. `}
          Log in again to continue{hasDraft() && ' your unsaved edit'}.
        </p>
      )}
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
