/** The v2 commands `user`, `role` and `auth`, with the output of etcdctl 3.4. */

import { posix } from 'node:path';
import type { Role } from '../../../v2/accounts.ts';
import type { Call, Command } from '../../commands/command.ts';
import { isSet, text } from '../../commands/flags.ts';
import { promptPassword } from '../cluster.ts';
import { Client, fail } from './client.ts';

type Kind = 'user' | 'role';
type Change = 'grant' | 'revoke';

export const authCommand: Command = {
  use: 'auth',
  short: 'Enable or disable v2 authentication',
  commands: [switchCommand('Enable', 'PUT'), switchCommand('Disable', 'DELETE')],
};

export const userCommand: Command = {
  use: 'user',
  short: 'Manage v2 users',
  commands: [
    named('add <user[:password]>', 'Add a user', async (client, argument, { out }) => {
      const [user = '', ...rest] = argument.split(':');
      const password = rest.length > 0 ? rest.join(':') : promptPassword('New password: ', out);
      await client.json('PUT', pathOf('user', user), { user, password });
      return `User ${user} created`;
    }),
    named('get <user>', 'Show the roles of a user', async (client, user) => {
      const { roles = [] } = await client.json<{ roles?: Role[] }>('GET', pathOf('user', user));
      return `User: ${user}\nRoles: ${roles.map(({ role }) => role).join(' ')}`;
    }),
    listCommand('user'),
    named('remove <user>', 'Remove a user', async (client, user) => {
      await client.json('DELETE', pathOf('user', user));
      return `User ${user} removed`;
    }),
    rolesCommand('grant', 'Grant roles to a user'),
    rolesCommand('revoke', 'Revoke roles from a user'),
    named('passwd <user>', 'Change the password of a user', async (client, user, { out }) => {
      await client.json('PUT', pathOf('user', user), {
        user,
        password: promptPassword('New password: ', out),
      });
      return 'Password updated';
    }),
  ],
};

export const roleCommand: Command = {
  use: 'role',
  short: 'Manage v2 roles',
  commands: [
    named('add <role>', 'Add a role', async (client, role, call) => {
      const path = pathOf('role', role);
      const { status } = await client.send({ method: 'GET', path });
      if (status === 200) fail(call, `Role ${role} already exists`);
      await client.json('PUT', path, { role });
      return `Role ${role} created`;
    }),
    named('get <role>', 'Show the permissions of a role', async (client, role) => {
      const { read, write } = (await client.json<Role>('GET', pathOf('role', role))).permissions.kv;
      const reads = ['KV Read:', ...(read ?? [])].join('\n\t');
      return `Role: ${role}\n${reads}\n${['KV Write:', ...(write ?? [])].join('\n\t')}`;
    }),
    listCommand('role'),
    named('remove <role>', 'Remove a role', async (client, role) => {
      await client.json('DELETE', pathOf('role', role));
      return `Role ${role} removed`;
    }),
    permissionCommand('grant', 'Grant a role access to a path'),
    permissionCommand('revoke', 'Revoke access to a path from a role'),
  ],
};

function pathOf(kind: Kind, name: string): string {
  return `/v2/auth/${kind}s/${encodeURIComponent(name)}`;
}

/** A command that takes one name and prints what `action` returns. */
function named(
  use: string,
  short: string,
  action: (client: Client, name: string, call: Call) => Promise<string>,
): Command {
  return {
    use,
    short,
    args: 'one',
    async run(call) {
      call.out(`${await action(await Client.open(call), call.args[0] ?? '', call)}\n`);
    },
  };
}

function switchCommand(verb: string, method: string): Command {
  return {
    use: verb.toLowerCase(),
    short: `${verb} v2 authentication`,
    async run(call) {
      if (call.args.length > 0) fail(call, 'No arguments accepted');
      await (await Client.open(call)).json(method, '/v2/auth/enable');
      call.out(`Authentication ${verb}d\n`);
    },
  };
}

function listCommand(kind: Kind): Command {
  return {
    use: 'list',
    short: `List the ${kind}s`,
    async run(call) {
      const client = await Client.open(call);
      const lists = await client.json<Record<string, Record<Kind, string>[] | null>>(
        'GET',
        `/v2/auth/${kind}s`,
      );
      for (const item of lists[`${kind}s`] ?? []) call.out(`${item[kind]}\n`);
    },
  };
}

function rolesCommand(change: Change, short: string): Command {
  return {
    ...named(`${change} <user>`, short, async (client, user, call) => {
      const roles = call.flag('roles') || fail(call, 'No roles specified; please use `--roles`');
      await client.json('PUT', pathOf('user', user), { user, [change]: roles.split(',') });
      return `User ${user} updated`;
    }),
    flags: [{ name: 'roles', kind: 'strings', default: '', usage: `roles to ${change}` }],
  };
}

function permissionCommand(change: Change, short: string): Command {
  return {
    ...named(`${change} <role>`, short, async (client, role, call) => {
      const path = call.flag('path') || fail(call, 'No path specified; please use `--path`');
      const canonical = posix.join('/', path);
      if (path !== canonical) fail(call, `Not canonical path; please use \`--path=${canonical}\``);
      if (['read', 'write', 'readwrite', 'rw'].filter(call.isSet).length !== 1) {
        fail(call, 'Please specify exactly one of --read, --write or --readwrite');
      }
      const kv = {
        read: call.isSet('write') ? null : [path],
        write: call.isSet('read') ? null : [path],
      };
      await client.json('PUT', pathOf('role', role), { role, [change]: { kv } });
      return `Role ${role} updated`;
    }),
    flags: [
      text('path', '', 'a key, or a prefix followed by *'),
      isSet('read', 'read access'),
      isSet('write', 'write access'),
      isSet('readwrite', 'read and write access'),
      isSet('rw', 'same as --readwrite'),
    ],
  };
}
