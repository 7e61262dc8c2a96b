/** The `auth`, `user` and `role` commands. */

import { errors } from '../../base/errors.ts';
import type { Key } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import { keyTextOf, rangeOf } from '../../client/kv/pairs.ts';
import { type Permission, Type } from '../../codec/gen/authpb.ts';
import type { AuthRoleGetResponse, ResponseHeader } from '../../codec/gen/etcdserverpb.ts';
import { goQuote, goQuoteBytes } from '../../config/go-text.ts';
import { type Call, type Command, CommandError, Exit } from '../commands/command.ts';
import { isSet, text } from '../commands/flags.ts';
import { type Cluster, promptPassword, withCluster } from './cluster.ts';
import { AUTHENTICATION } from './groups.ts';
import { readLine } from './lines.ts';
import { type Formatters, headerFields, isHex, message, type Part, show } from './output.ts';

const badArgs = (problem: string): CommandError => new CommandError(Exit.BAD_ARGS, problem);

/** Returns the arguments, or fails with `problem` unless there are exactly `count`. */
function argsOf({ args }: Call, count: number, problem: string): readonly string[] {
  if (args.length !== count) throw badArgs(problem);
  return args;
}

const noArgs = 'does not accept any arguments';

const authCommands: readonly Command[] = [
  {
    use: 'enable',
    short: 'Enables authentication',
    run(given) {
      argsOf(given, 0, `auth enable command ${noArgs}`);
      return withCluster(given, async (cluster) => {
        await enable(cluster);
        given.out('Authentication Enabled\n');
      });
    },
  },
  {
    use: 'disable',
    short: 'Disables authentication',
    run(given) {
      argsOf(given, 0, `auth disable command ${noArgs}`);
      return withCluster(given, async (cluster) => {
        await cluster.client().rpc.authDisable();
        given.out('Authentication Disabled\n');
      });
    },
  },
  {
    use: 'status',
    short: 'Returns authentication status',
    run(given) {
      argsOf(given, 0, `auth status command ${noArgs}`);
      return withCluster(given, async (cluster) => {
        const response = await cluster.client().rpc.authStatus();
        const { enabled, authRevision } = response;
        show(cluster.call, {
          ...message('AuthStatus', response),
          simple: () => [`Authentication Status: ${enabled}\nAuthRevision: ${authRevision}\n`],
        });
      });
    },
  },
];

/** Enables authentication. If the user `root` lacks the root role, creates and grants it first. */
async function enable(cluster: Cluster): Promise<void> {
  const { rpc } = cluster.client();
  for (;;) {
    try {
      await rpc.authEnable();
      return;
    } catch (error) {
      if (!(error instanceof ClientError) || !error.is(errors.rootRoleNotExist)) throw error;
      cluster.logFailure(error);
    }
    await rpc.roleAdd({ name: 'root' });
    await rpc.userGrantRole({ user: 'root', role: 'root' });
  }
}

export const authCommand: Command = {
  use: 'auth <enable or disable>',
  short: 'Enable or disable authentication. Use `etcdctl auth --help` to see subcommands',
  long: 'Enable or disable authentication',
  group: AUTHENTICATION,
  commands: authCommands,
};

function done(call: Call, header: ResponseHeader | null, said: string): Omit<Formatters, 'json'> {
  return { simple: () => [`${said}\n`], fields: () => [headerFields(header, isHex(call))] };
}

function newPassword(call: Call, user: string): string {
  // As in etcd, the password is the first word of the line.
  if (!call.isSet('interactive')) return /\P{White_Space}+/u.exec(readLine())?.[0] ?? '';
  const password = promptPassword(`Password of ${user}: `, call.out);
  if (password === '') throw badArgs('empty password');
  const again = promptPassword(`Type password of ${user} again for confirmation: `, call.out);
  if (password !== again) throw badArgs('given passwords are different');
  return password;
}

const userCommands: readonly Command[] = [
  {
    use: 'add <user name or user:password> [options]',
    short: 'Adds a new user',
    flags: [
      isSet('interactive', 'Read password from stdin instead of interactive terminal', true),
      text('new-user-password', '', 'Supply password from the command line flag'),
      isSet('no-password', 'Create a user without password (CN based auth only)'),
    ],
    run(given) {
      const [word = ''] = argsOf(given, 1, 'user add command requires user name as its argument');
      const { name, password } = newUser(given, word);
      const noPassword = given.isSet('no-password');
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const request = { name, password, options: { noPassword } };
        const response = await cluster.client().rpc.userAdd(request);
        show(call, {
          ...message('AuthUserAdd', response),
          ...done(call, response.header, `User ${name} created`),
        });
      });
    },
  },
  {
    use: 'delete <user name>',
    short: 'Deletes a user',
    run(given) {
      const [name = ''] = argsOf(
        given,
        1,
        'user delete command requires user name as its argument',
      );
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const response = await cluster.client().rpc.userDelete({ name });
        show(call, {
          ...message('AuthUserDelete', response),
          ...done(call, response.header, `User ${name} deleted`),
        });
      });
    },
  },
  {
    use: 'get <user name> [options]',
    short: 'Gets detailed information of a user',
    flags: [isSet('detail', 'Show permissions of roles granted to the user')],
    run(given) {
      const [name = ''] = argsOf(given, 1, 'user get command requires user name as its argument');
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const { rpc } = cluster.client();
        const response = await rpc.userGet({ name });
        if (call.isSet('detail')) {
          call.out(`User: ${name}\n`);
          for (const role of response.roles) {
            call.out('\n');
            showRole(call, role, await rpc.roleGet({ role }));
          }
          return;
        }
        const roles = response.roles.map((role) => ` ${role}`).join('');
        show(call, {
          ...message('AuthUserGet', response),
          simple: () => [`User: ${name}\nRoles:${roles}\n`],
        });
      });
    },
  },
  {
    use: 'list',
    short: 'Lists all users',
    run(given) {
      argsOf(given, 0, 'user list command requires no arguments');
      return withCluster(given, async (cluster) => {
        const response = await cluster.client().rpc.userList();
        show(cluster.call, {
          ...message('AuthUserList', response),
          simple: () => response.users.map((user) => `${user}\n`),
        });
      });
    },
  },
  {
    use: 'passwd <user name> [options]',
    short: 'Changes password of user',
    flags: [
      isSet(
        'interactive',
        'If true, read password from stdin instead of interactive terminal',
        true,
      ),
    ],
    run(given) {
      const [name = ''] = argsOf(
        given,
        1,
        'user passwd command requires user name as its argument',
      );
      const password = newPassword(given, name);
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const response = await cluster.client().rpc.userChangePassword({ name, password });
        show(call, {
          ...message('AuthUserChangePassword', response),
          ...done(call, response.header, 'Password updated'),
        });
      });
    },
  },
  {
    use: 'grant-role <user name> <role name>',
    short: 'Grants a role to a user',
    run(given) {
      const problem = 'user grant command requires user name and role name as its argument';
      const [user = '', role = ''] = argsOf(given, 2, problem);
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const response = await cluster.client().rpc.userGrantRole({ user, role });
        show(call, {
          ...message('AuthUserGrantRole', response),
          ...done(call, response.header, `Role ${role} is granted to user ${user}`),
        });
      });
    },
  },
  {
    use: 'revoke-role <user name> <role name>',
    short: 'Revokes a role from a user',
    run(given) {
      const problem = 'user revoke-role requires user name and role name as its argument';
      const [name = '', role = ''] = argsOf(given, 2, problem);
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const response = await cluster.client().rpc.userRevokeRole({ name, role });
        show(call, {
          ...message('AuthUserRevokeRole', response),
          ...done(call, response.header, `Role ${role} is revoked from user ${name}`),
        });
      });
    },
  },
];

function newUser(call: Call, word: string): { readonly name: string; readonly password: string } {
  if (call.isSet('no-password')) return { name: word, password: '' };
  const given = call.flag('new-user-password');
  if (given !== '') return { name: word, password: given };
  const colon = word.indexOf(':');
  if (colon < 0) return { name: word, password: newPassword(call, word) };
  if (colon === 0) throw badArgs('empty user name is not allowed');
  return { name: word.slice(0, colon), password: word.slice(colon + 1) };
}

export const userCommand: Command = {
  use: 'user <subcommand>',
  short: 'User related commands. Use `etcdctl user --help` to see subcommands',
  long: 'User related commands',
  group: AUTHENTICATION,
  commands: userCommands,
};

const OPEN_END = '\0' as Key;

/** Parses a permission's key range. With --prefix or --from-key, an empty key means all keys. */
function rangeFrom(call: Call, words: readonly string[]): { key: Key; rangeEnd: Key } {
  const [first = '', end] = words;
  const prefix = call.isSet('prefix');
  const fromKey = call.isSet('from-key');
  if (prefix && fromKey && (first === '' || end === undefined)) {
    throw badArgs('--from-key and --prefix flags are mutually exclusive');
  }
  if (first === '') return { key: OPEN_END, rangeEnd: prefix || fromKey ? OPEN_END : ('' as Key) };
  if (end !== undefined) {
    const flag = prefix ? '--prefix' : fromKey ? '--from-key' : null;
    if (flag !== null) throw badArgs(`unexpected endkey argument with ${flag} flag`);
    return { key: rangeOf(first).key, rangeEnd: rangeOf(end).key };
  }
  if (prefix) return rangeOf({ prefix: first });
  return fromKey ? rangeOf({ from: first }) : rangeOf(first);
}

const TYPES: Readonly<Record<string, number>> = {
  READ: Type.READ,
  WRITE: Type.WRITE,
  READWRITE: Type.READWRITE,
};

const openRange = (what: string) =>
  `${what} of keys that are greater than or equal to the given key using byte compare`;

const roleCommands: readonly Command[] = [
  {
    use: 'add <role name>',
    short: 'Adds a new role',
    run(given) {
      const [name = ''] = argsOf(given, 1, 'role add command requires role name as its argument');
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const response = await cluster.client().rpc.roleAdd({ name });
        show(call, {
          ...message('AuthRoleAdd', response),
          ...done(call, response.header, `Role ${name} created`),
        });
      });
    },
  },
  {
    use: 'delete <role name>',
    short: 'Deletes a role',
    run(given) {
      const [role = ''] = argsOf(
        given,
        1,
        'role delete command requires role name as its argument',
      );
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const response = await cluster.client().rpc.roleDelete({ role });
        show(call, {
          ...message('AuthRoleDelete', response),
          ...done(call, response.header, `Role ${role} deleted`),
        });
      });
    },
  },
  {
    use: 'get <role name>',
    short: 'Gets detailed information of a role',
    run(given) {
      const [role = ''] = argsOf(given, 1, 'role get command requires role name as its argument');
      return withCluster(given, async (cluster) => {
        showRole(cluster.call, role, await cluster.client().rpc.roleGet({ role }));
      });
    },
  },
  {
    use: 'list',
    short: 'Lists all roles',
    run(given) {
      argsOf(given, 0, 'role list command requires no arguments');
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const response = await cluster.client().rpc.roleList();
        const { header, roles } = response;
        show(call, {
          ...message('AuthRoleList', response),
          simple: () => roles.map((role) => `${role}\n`),
          fields: () => [
            headerFields(header, isHex(call)),
            `"Roles" :${roles.map((role) => ` ${goQuote(role)}`).join('')}\n`,
          ],
        });
      });
    },
  },
  {
    use: 'grant-permission [options] <role name> <permission type> <key> [endkey]',
    short: 'Grants a key to a role',
    takesBytes: (index) => index >= 2,
    flags: [
      isSet('prefix', 'grant a prefix permission'),
      isSet('from-key', openRange('grant a permission')),
    ],
    run(given) {
      const [name = '', type = '', ...words] = given.args;
      if (words.length === 0) {
        throw badArgs(
          'role grant command requires role name, permission type, and key [endkey] ' +
            'as its argument',
        );
      }
      const permType = TYPES[type.toUpperCase()];
      if (permType === undefined) throw badArgs(`invalid permission type: ${type}`);
      const perm = { permType, ...rangeFrom(given, words) };
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const response = await cluster.client().rpc.roleGrantPermission({ name, perm });
        show(call, {
          ...message('AuthRoleGrantPermission', response),
          ...done(call, response.header, `Role ${name} updated`),
        });
      });
    },
  },
  {
    use: 'revoke-permission <role name> <key> [endkey]',
    short: 'Revokes a key from a role',
    takesBytes: (index) => index >= 1,
    flags: [
      isSet('prefix', 'revoke a prefix permission'),
      isSet('from-key', openRange('revoke a permission')),
    ],
    run(given) {
      const [role = '', ...words] = given.args;
      if (words.length === 0) {
        throw badArgs(
          'role revoke-permission command requires role name and key [endkey] as its argument',
        );
      }
      const range = rangeFrom(given, words);
      return withCluster(given, async (cluster) => {
        const { call } = cluster;
        const response = await cluster.client().rpc.roleRevokePermission({ role, ...range });
        const said = `${revoked(words[0] ?? '', range.rangeEnd)} is revoked from role ${role}`;
        show(call, {
          ...message('AuthRoleRevokePermission', response),
          ...done(call, response.header, said),
        });
      });
    },
  },
];

function revoked(key: string, end: Key): string {
  if (end === '') return `Permission of key ${key}`;
  return `Permission of range ${rangeText(key, keyTextOf(end))}`;
}

/** etcd prints an open-ended range without a closing bracket. */
function rangeText(key: string, end: string): string {
  return end === OPEN_END ? `[${key}, <open ended>` : `[${key}, ${end})`;
}

function showRole(call: Call, role: string, response: AuthRoleGetResponse): void {
  const { header, perm } = response;
  const lines = (type: number): readonly Part[] => {
    if (role === 'root' && perm.length === 0) return ['\t[, <open ended>\n'];
    return perm
      .filter(({ permType }) => permType === type || permType === Type.READWRITE)
      .map((one) => Buffer.from(`\t${permissionText(one)}\n`, 'latin1'));
  };
  const typeName = (type: number): string =>
    Object.entries(TYPES).find(([, value]) => value === type)?.[0] ?? String(type);
  show(call, {
    ...message('AuthRoleGet', response),
    simple: () => [
      `Role ${role}\nKV Read:\n`,
      ...lines(Type.READ),
      'KV Write:\n',
      ...lines(Type.WRITE),
    ],
    fields: () => [
      headerFields(header, isHex(call)),
      ...perm.map(
        ({ permType, key, rangeEnd }) =>
          `"PermType" :  ${typeName(permType)}\n"Key" : ${goQuoteBytes(key)}\n` +
          `"RangeEnd" : ${goQuoteBytes(rangeEnd)}\n`,
      ),
    ],
  });
}

/** Formats a permission's key range as latin1, with one character per byte, like a `Key`. */
function permissionText({ key, rangeEnd }: Permission): string {
  if (rangeEnd === '') return key;
  const prefix = Buffer.from(key, 'latin1');
  const isPrefix = key !== '' && rangeOf({ prefix }).rangeEnd === rangeEnd;
  return `${rangeText(key, rangeEnd)}${isPrefix ? ` (prefix ${key})` : ''}`;
}

export const roleCommand: Command = {
  use: 'role <subcommand>',
  short: 'Role related commands. Use `etcdctl role --help` to see subcommands',
  long: 'Role related commands',
  group: AUTHENTICATION,
  commands: roleCommands,
};
