// A working command line for each command in the tables of etcdctl and etcdutl. A command that is
// not listed here runs without arguments, and fails its test if it needs some.
import { join } from 'node:path';
import {
  type Command,
  commandPath,
  type Path,
  type Program,
} from '../../src/cli/commands/command.ts';
import { execute } from '../../src/cli/commands/command-line.ts';
import { etcdctl } from '../../src/cli/etcdctl/program.ts';
import { program as etcdctlV2 } from '../../src/cli/etcdctl/v2/program.ts';
import { etcdutl } from '../../src/cli/etcdutl/commands.ts';
import type { Etcd } from '../../src/index.ts';
import { startEtcd } from '../support/kit.ts';

export const TOOLS = { etcdctl, v2: etcdctlV2, etcdutl };
export type Tool = keyof typeof TOOLS;

/** Every command that does something, by names such as "etcdctl lease grant". */
export const COMMANDS = new Map<string, { readonly tool: Tool; readonly path: Path }>();
for (const [tool, program] of Object.entries(TOOLS) as [Tool, Program][]) {
  const visit = (path: Path, { run, commands = [] }: Command): void => {
    if (run !== undefined) COMMANDS.set(commandPath(path).replace(/^\S+/, tool), { tool, path });
    for (const command of commands) visit([...path, command], command);
  };
  visit([program], program);
}

/** A new member with the key "k", and an empty directory. */
export interface World {
  readonly etcd: Etcd;
  readonly directory: string;
}

export interface Example {
  /** Separated by spaces. */
  readonly args?: string;
  readonly input?: string;
  /** As in etcd, it takes an empty input for an empty password. */
  readonly isInputOptional?: boolean;
  /** What the command exits with when nothing disturbs it; 0 by default. */
  readonly exitCode?: number;
  /** For a command that runs until it is stopped: whether it has done its work. */
  readonly isDone?: (output: string) => boolean | Promise<boolean>;
}

/** Runs commands in this process, and returns the output of the last one. */
async function prepare({ etcd }: World, tool: Tool, ...lines: readonly string[]): Promise<string> {
  let output = '';
  const collect = (text: string | Uint8Array): void => {
    output += Buffer.from(text).toString();
  };
  for (const line of lines) {
    output = '';
    const args = [`--endpoints=${etcd.clientUrls[0]}`, ...line.split(' ')];
    const code = await execute(TOOLS[tool], args, { out: collect, err: collect });
    if (code !== 0) throw new Error(`${line}: ${output}`);
  }
  return output;
}

type Make = (world: World) => Example | Promise<Example>;

/** In `example.args`, ID is the first hexadecimal ID that the last of `lines` prints. */
function after(tool: Tool, lines: readonly string[], example: Example): Make {
  return async (world) => {
    const [id = ''] = /[0-9a-f]{12,16}/.exec(await prepare(world, tool, ...lines)) ?? [];
    return { ...example, args: example.args?.replace('ID', id) ?? '' };
  };
}
const v3 = (args: string, ...lines: string[]) => after('etcdctl', lines, { args });
const v2 = (args: string, ...lines: string[]) => after('v2', lines, { args });
const printed = (text: string) => (output: string) => output.includes(text);

const USER = ['user add u:p', 'role add r'];
const LEARNER = 'member add m2 --learner --peer-urls=http://127.0.0.1:1';
const PASSWORD = 'password\n';

const snapshot =
  (flags = ''): Make =>
  async (world) => {
    const file = join(world.directory, 'snapshot.db');
    await prepare(world, 'etcdctl', `snapshot save ${file}`);
    return { args: `${file} ${flags}` };
  };

const stopped =
  (args: string): Make =>
  async ({ directory }) => {
    await using etcd = await startEtcd({ dataDir: join(directory, 'data') });
    await etcd.client.put('k', 'v');
    return { args };
  };

export const EXAMPLES: Readonly<Record<string, Make>> = {
  'etcdctl get': v3('k --stream'),
  'etcdctl put': () => ({ args: 'k', input: 'a value' }),
  'etcdctl del': v3('k'),
  'etcdctl txn': () => ({ input: '\nput a b\n\n\n' }),
  'etcdctl compaction': v3('2'),
  'etcdctl move-leader': v3('ID', 'member list'),
  'etcdctl watch': () => ({ args: 'k --rev=1 -- echo ran', isDone: printed('ran\n') }),
  'etcdctl lease grant': v3('100'),
  'etcdctl lease revoke': v3('ID', 'lease grant 100'),
  'etcdctl lease timetolive': v3('ID', 'lease grant 100'),
  'etcdctl lease keep-alive': after('etcdctl', ['lease grant 100'], {
    args: 'ID',
    isDone: printed('TTL'),
  }),
  'etcdctl member add': v3(LEARNER.replace('member add ', '')),
  'etcdctl member remove': v3('ID', LEARNER),
  'etcdctl member update': v3('ID --peer-urls=http://127.0.0.1:2', LEARNER),
  // The learner never starts.
  'etcdctl member promote': after('etcdctl', [LEARNER], { args: 'ID', exitCode: 1 }),
  'etcdctl member replace': after('etcdctl', [LEARNER], { args: 'default ID', exitCode: 1 }),
  'etcdctl snapshot save': v3('snapshot.db'),
  'etcdctl snapshot restore': snapshot('--data-dir=restored'),
  'etcdctl snapshot status': snapshot(),
  'etcdctl make-mirror': ({ etcd }) => ({
    args: `--prefix=k --dest-prefix=copy ${etcd.clientUrls[0]}`,
    isDone: async () => (await etcd.client.count({ prefix: 'copy' })) > 0,
  }),
  'etcdctl lock': () => ({ args: 'name', isDone: printed('name/') }),
  'etcdctl elect': () => ({ args: 'name me', isDone: printed('me\n') }),
  'etcdctl auth enable': v3('', 'user add root:p'),
  'etcdctl user add': () => ({ args: 'u', input: PASSWORD + PASSWORD }),
  'etcdctl user delete': v3('u', ...USER),
  'etcdctl user get': v3('u', ...USER),
  'etcdctl user list': v3('', ...USER),
  'etcdctl user passwd': after('etcdctl', USER, {
    args: 'u --interactive=false',
    input: PASSWORD,
    isInputOptional: true,
  }),
  'etcdctl user grant-role': v3('u r', ...USER),
  'etcdctl user revoke-role': v3('u r', ...USER, 'user grant-role u r'),
  'etcdctl role add': v3('r'),
  'etcdctl role delete': v3('r', ...USER),
  'etcdctl role get': v3('r', ...USER),
  'etcdctl role list': v3('', ...USER),
  'etcdctl role grant-permission': v3('r read k', ...USER),
  'etcdctl role revoke-permission': v3('r k', ...USER, 'role grant-permission r read k'),
  'etcdctl check perf': ({ etcd }) => ({
    args: '--prefix=perf',
    isDone: async () => (await etcd.client.count({ prefix: 'perf' })) > 0,
  }),
  'etcdctl check datascale': ({ etcd }) => ({
    args: '--prefix=scale',
    // It goes on writing keys while its first line waits for a full pipe.
    isDone: async (output) =>
      output.includes('clients].\n') && (await etcd.client.count({ prefix: 'scale' })) > 0,
  }),
  'etcdctl completion': v3('bash'),
  'etcdctl downgrade validate': v3('3.6'),
  'etcdctl downgrade enable': v3('3.6'),
  'etcdctl downgrade cancel': v3('', 'downgrade enable 3.6'),
  'etcdctl history': v3('k'),
  'etcdctl diff': v3('1 2'),
  'etcdctl import': () => ({ input: '{"a": "b"}' }),

  'v2 get': v2('k', 'set k v'),
  'v2 ls': v2('', 'set k v'),
  'v2 set': () => ({ args: 'k', input: 'a value' }),
  'v2 mk': v2('k v'),
  'v2 update': v2('k w', 'set k v'),
  'v2 rm': v2('k', 'set k v'),
  'v2 mkdir': v2('d'),
  'v2 setdir': v2('d'),
  'v2 updatedir': v2('d', 'mkdir d'),
  'v2 rmdir': v2('d', 'mkdir d'),
  'v2 watch': v2('k --after-index=1', 'set a b', 'set k v'),
  'v2 member add': v2('m2 http://127.0.0.1:1'),
  'v2 member remove': v3('ID', LEARNER),
  'v2 member update': v3('ID http://127.0.0.1:2', LEARNER),
  'v2 user add': () => ({ args: 'u', input: PASSWORD }),
  'v2 user get': v2('u', ...USER),
  'v2 user remove': v2('u', ...USER),
  'v2 user passwd': after('v2', USER, { args: 'u', input: 'another\n', isInputOptional: true }),
  'v2 user grant': v2('u --roles=r', ...USER),
  'v2 user revoke': v2('u --roles=r', ...USER, 'user grant u --roles=r'),
  'v2 role add': v2('r'),
  'v2 role get': v2('r', ...USER),
  'v2 role remove': v2('r', ...USER),
  'v2 role grant': v2('r --path=/k --read', ...USER),
  'v2 role revoke': v2('r --path=/k --read', ...USER, 'role grant r --path=/k --read'),
  'v2 auth enable': v2('', 'user add root:p'),
  'v2 auth disable': v2('--username=root:p', 'user add root:p', 'auth enable'),

  'etcdutl completion': v3('bash'),
  'etcdutl defrag': stopped('--data-dir=data'),
  'etcdutl hashkv': snapshot(),
  'etcdutl migrate': stopped('--to-etcd=data'),
  'etcdutl salvage': stopped('data salvaged.db'),
  'etcdutl snapshot restore': snapshot('--data-dir=restored'),
  'etcdutl snapshot status': snapshot(),
  'etcdutl verify': stopped('data'),
};
