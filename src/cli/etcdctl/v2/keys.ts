/** The v2 commands for keys and directories, with the output of etcdctl 3.4. */

import { posix } from 'node:path';
import type { Call, Command } from '../../commands/command.ts';
import { int, isSet, text } from '../../commands/flags.ts';
import { inputBytes, inputText } from '../lines.ts';
import { Client, Exit, errorText, fail, type Response } from './client.ts';

interface Node {
  readonly key?: string;
  readonly dir?: boolean;
  readonly value?: string;
  readonly nodes?: readonly Node[];
  readonly createdIndex?: number;
  readonly modifiedIndex?: number;
  readonly expiration?: string;
  readonly ttl?: number;
}

interface Result {
  readonly action: string;
  readonly node: Node;
  readonly prevNode?: Node;
  readonly index: number;
}

/** The parameters of a request. Empty ones are not sent. */
type Fields = Readonly<Record<string, string>>;

const ttlFlag = int('ttl', 'time to live in seconds');
const sortFlag = isSet('sort', 'sort the result by key');
const quorumFlag = { ...isSet('quorum', 'read through a quorum'), shorthand: 'q' };
const recursiveFlag = { ...isSet('recursive', 'include everything below the key'), shorthand: 'r' };

export const keyCommands: readonly Command[] = [
  {
    use: 'get <key>',
    short: 'Print the value of a key',
    flags: [sortFlag, quorumFlag],
    async run(call) {
      const result = await run(call, 'GET', {
        sorted: call.flag('sort'),
        quorum: call.flag('quorum'),
      });
      if (result.node.dir) fail(call, `${result.node.key ?? ''}: is a directory`);
      print(call, result);
    },
  },
  {
    use: 'ls [key]',
    short: 'List a directory',
    flags: [
      sortFlag,
      recursiveFlag,
      quorumFlag,
      { ...isSet('p', 'append a slash to directories'), shorthand: 'p' },
    ],
    async run(call) {
      const fields = {
        sorted: call.flag('sort'),
        recursive: call.flag('recursive'),
        quorum: call.flag('quorum'),
      };
      const result = await run({ ...call, args: [call.args[0] ?? '/'] }, 'GET', fields);
      if (call.flag('output') !== 'simple') print(call, result);
      else list(call, result.node.dir ? result.node.nodes : [result.node]);
    },
  },
  {
    use: 'set <key> <value>',
    short: 'Set the value of a key',
    flags: [
      ttlFlag,
      text('swap-with-value', '', 'required previous value'),
      int('swap-with-index', 'required previous index'),
    ],
    run: (call) =>
      writeValue(call, 'PUT', {
        prevValue: call.flag('swap-with-value'),
        prevIndex: call.flag('swap-with-index'),
      }),
  },
  {
    use: 'mk <key> <value>',
    short: 'Create a key that does not exist yet',
    flags: [ttlFlag, isSet('in-order', 'create an in-order key in the directory <key>')],
    run: (call) =>
      writeValue(call, call.isSet('in-order') ? 'POST' : 'PUT', { prevExist: 'false' }),
  },
  {
    use: 'update <key> <value>',
    short: 'Change the value of an existing key',
    flags: [ttlFlag],
    run: (call) => writeValue(call, 'PUT', { prevExist: 'true' }),
  },
  directoryCommand('mkdir', 'Create a directory', 'false'),
  directoryCommand('setdir', 'Create a directory, replacing a key of that name', ''),
  directoryCommand('updatedir', 'Change the TTL of a directory', 'true'),
  {
    use: 'rm <key>',
    short: 'Remove a key or a directory',
    flags: [
      isSet('dir', 'also remove an empty directory'),
      recursiveFlag,
      text('with-value', '', 'required previous value'),
      int('with-index', 'required previous index'),
    ],
    run: (call) =>
      remove(call, {
        dir: call.flag('dir'),
        recursive: call.flag('recursive'),
        prevValue: call.flag('with-value'),
        prevIndex: call.flag('with-index'),
      }),
  },
  {
    use: 'rmdir <key>',
    short: 'Remove an empty directory or a key',
    run: (call) => remove(call, { dir: 'true' }),
  },
  {
    use: 'watch <key>',
    short: 'Wait for a key to change',
    flags: [
      { ...isSet('forever', 'keep watching until interrupted'), shorthand: 'f' },
      int('after-index', 'start after this index'),
      recursiveFlag,
    ],
    run: watch,
  },
];

function directoryCommand(name: string, short: string, prevExist: string): Command {
  return {
    use: `${name} <key>`,
    short,
    flags: [ttlFlag],
    async run(call) {
      const result = await run(call, 'PUT', { dir: 'true', prevExist, ttl: ttlOf(call) });
      if (call.flag('output') !== 'simple') print(call, result);
    },
  };
}

async function writeValue(call: Call, method: string, fields: Fields): Promise<void> {
  keyOf(call);
  const value = call.args[1] ?? (inputText(inputBytes()) || fail(call, 'Error:  value required'));
  print(call, await run(call, method, { ...fields, value, ttl: ttlOf(call) }));
}

async function remove(call: Call, fields: Fields): Promise<void> {
  const result = await run(call, 'DELETE', fields);
  if (!result.node.dir || call.flag('output') !== 'simple') print(call, result);
}

async function watch(call: Call): Promise<void> {
  const client = await Client.open(call);
  process.once('SIGINT', () => process.exit(0));
  for (let after = Number(call.flag('after-index')); ;) {
    const waitIndex = after > 0 ? String(after + 1) : '';
    const response = await send(client, call, 'GET', {
      wait: 'true',
      waitIndex,
      recursive: call.flag('recursive'),
    });
    after ||= response.index;
    // A member that shuts down closes the long poll without an event, so poll again.
    if (response.text === '') continue;
    const result = resultOf(response);
    after = result.node.modifiedIndex ?? after;
    if (result.node.dir) continue;
    if (call.isSet('recursive')) call.out(`[${result.action}] ${result.node.key}\n`);
    print(call, result);
    if (!call.isSet('forever')) return;
  }
}

function keyOf(call: Call): string {
  return call.args[0] ?? fail(call, 'Error:  key required');
}

function ttlOf(call: Call): string {
  return Number(call.flag('ttl')) > 0 ? call.flag('ttl') : '';
}

async function run(call: Call, method: string, fields: Fields): Promise<Result> {
  return resultOf(await send(await Client.open(call), call, method, fields));
}

async function send(client: Client, call: Call, method: string, fields: Fields): Promise<Response> {
  if (!['simple', 'extended', 'json'].includes(call.flag('output'))) {
    fail(call, `Unsupported output format: ${call.flag('output')}`);
  }
  const key = posix.join('/', keyOf(call)).split('/').map(encodeURIComponent).join('/');
  const form = String(
    new URLSearchParams(Object.entries(fields).filter(([, value]) => value !== '')),
  );
  const response = await client.send(
    method === 'PUT' || method === 'POST'
      ? {
          method,
          path: `/v2/keys${key}`,
          body: { type: 'application/x-www-form-urlencoded', text: form },
        }
      : { method, path: `/v2/keys${key}?${form}`, waits: 'wait' in fields },
  );
  if (response.status >= 300) fail(call, `Error:  ${errorText(response)}`, Exit.SERVER_ERROR);
  return response;
}

function resultOf(response: Response): Result {
  return { ...JSON.parse(response.text), index: response.index };
}

function list(call: Call, nodes: readonly Node[] = []): void {
  for (const node of nodes) {
    call.out(`${node.key}${node.dir && call.isSet('p') ? '/' : ''}\n`);
    list(call, node.nodes);
  }
}

function print({ flag, out }: Call, { action, node, prevNode, index }: Result): void {
  const value = `${node.value ?? ''}\n`;
  const previous = prevNode === undefined ? '' : `PrevNode.Value: ${prevNode.value ?? ''}\n`;
  if (flag('output') === 'simple') {
    out(action === 'delete' ? previous : value);
  } else if (flag('output') === 'json') {
    const json = { action, node: nodeJson(node), prevNode: prevNode ? nodeJson(prevNode) : null };
    out(`${JSON.stringify(json)}\n`);
  } else {
    const { key = '', createdIndex = 0, modifiedIndex = 0, ttl = 0 } = node;
    out(`Key: ${key}\nCreated-Index: ${createdIndex}\nModified-Index: ${modifiedIndex}\n`);
    out(`${previous}TTL: ${ttl}\nIndex: ${index}\n${action === 'delete' ? '' : `\n${value}`}`);
  }
}

/** Returns the node with the JSON fields and field order of the Go client. */
function nodeJson(node: Node): object {
  const { key = '', dir, value = '', createdIndex = 0, modifiedIndex = 0, expiration, ttl } = node;
  const nodes = node.nodes?.map(nodeJson) ?? null;
  return { key, dir, value, nodes, createdIndex, modifiedIndex, expiration, ttl };
}
