/** The commands that etcdctl has with ETCDCTL_API=2. */

import { SERVER_VERSION } from '../../../base/version.ts';
import type { Command, Flag, Output, Program } from '../../commands/command.ts';
import { execute } from '../../commands/command-line.ts';
import { isSet, text } from '../../commands/flags.ts';
import { helpOf } from '../../commands/usage.ts';
import { authCommand, roleCommand, userCommand } from './auth.ts';
import { keyCommands } from './keys.ts';
import { clusterHealthCommand, memberCommand } from './members.ts';

export const program: Program = {
  use: 'etcdctl',
  short: 'A command line client for the v2 API of etcd. Unset ETCDCTL_API for the v3 commands.',
  flags: [{ ...isSet('version', 'print the version'), shorthand: 'v' }],
  sharedFlags: [
    text('endpoints', '', 'comma-separated client URLs (default: 127.0.0.1, ports 2379 and 4001)'),
    text('endpoint', '', 'same as --endpoints'),
    { ...text('peers', '', 'same as --endpoints'), shorthand: 'C' },
    { ...text('discovery-srv', '', 'domain whose SRV records list the endpoints'), shorthand: 'D' },
    isSet('insecure-discovery', 'accept endpoints without TLS from SRV records'),
    isSet('no-sync', 'no effect: only the given endpoints are used'),
    text('cert-file', '', 'client certificate'),
    text('key-file', '', 'key of the client certificate'),
    text('ca-file', '', 'CA bundle that verifies the server'),
    { ...text('username', '', 'user[:password]; prompts for a missing password'), shorthand: 'u' },
    { ...text('output', 'simple', 'output format: simple, extended or json'), shorthand: 'o' },
    { name: 'timeout', kind: 'duration', default: '2s', usage: 'timeout for each endpoint' },
    {
      name: 'total-timeout',
      kind: 'duration',
      default: '5s',
      usage: 'timeout for each request, except watch',
    },
    isSet('debug', 'print each request'),
  ],
  commands: [
    ...keyCommands,
    clusterHealthCommand,
    memberCommand,
    userCommand,
    roleCommand,
    authCommand,
  ],
  run(call) {
    const version = `etcdctl version: ${SERVER_VERSION}\nAPI version: 2\n`;
    call.out(call.isSet('version') ? version : helpOf([program]));
  },
};

/** Runs a v2 command line, and resolves with its exit code. */
export function executeV2(args: readonly string[], output: Output): Promise<number> {
  return execute(program, withDoubleDashes(args), output);
}

/** etcdctl's v2 commands also take long flags with one dash, and guides write them that way. */
function withDoubleDashes(args: readonly string[]): readonly string[] {
  const names = new Set(flagsOf(program).map(({ name }) => `-${name}`));
  const end = args.includes('--') ? args.indexOf('--') : args.length;
  return args.map((arg, i) => (i < end && names.has(arg.replace(/=.*/s, '')) ? `-${arg}` : arg));
}

function flagsOf({ flags = [], sharedFlags = [], commands = [] }: Command): readonly Flag[] {
  return [...flags, ...sharedFlags, ...commands.flatMap(flagsOf)];
}
