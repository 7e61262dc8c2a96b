/** Names and passwords are those of etcd's users. */

import { useState } from 'preact/hooks';
import type { Gateway } from './gateway.ts';
import { focused, Trouble, textOfError } from './parts.tsx';

export function Login({ gateway, onDone }: { gateway: Gateway; onDone: () => void }) {
  const [trouble, setTrouble] = useState<string | null>(null);
  const login = async (form: HTMLFormElement): Promise<void> => {
    const given = new FormData(form);
    try {
      await gateway.login(String(given.get('name')), String(given.get('password')));
      onDone();
    } catch (error) {
      setTrouble(textOfError(error));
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
      <Trouble text={trouble} />
      <button type="submit" class="main">
        Log in
      </button>
    </form>
  );
}
