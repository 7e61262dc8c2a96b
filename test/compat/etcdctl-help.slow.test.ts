// Compares our etcdctl with etcd's on the help of every command and on client-side usage errors.
// Ours runs in the test process, which keeps each case cheap.
import { spawnSync } from 'node:child_process';
import { describe, expect, it } from 'vitest';
import { type Command, nameOf } from '../../src/cli/commands/command.ts';
import { etcdctl } from '../../src/cli/etcdctl/program.ts';
import { runCommand } from '../support/command.ts';
import { findBinaries } from './binaries.ts';

const { ctls } = await findBinaries();
const theirs = ctls.find(({ version }) => version.startsWith('3.7.'));

/** Difference C6 of docs/reference/compat.md. */
const OWN_COMMANDS = /^Additional etcd-node commands\n( {2}.*\n)+\n|^ {2}replace .*\n/m;

async function ours(args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runCommand(etcdctl, args);
  return `exit ${code}\n${stdout}\n${stderr}`.replace(OWN_COMMANDS, '');
}

function expected(args: readonly string[]): string {
  const { status, stdout, stderr } = spawnSync(theirs?.path ?? '', args, { encoding: 'utf8' });
  return `exit ${status}\n${stdout}\n${stderr}`;
}

function paths(command: Command, above: readonly string[] = []): readonly (readonly string[])[] {
  const commands = (command.commands ?? []).filter(
    (one) => one.isExtra !== true && nameOf(one) !== 'replace',
  );
  return [above, ...commands.flatMap((one) => paths(one, [...above, nameOf(one)]))];
}

/** Mistakes, a line each. */
const MISTAKES = `
help
help get
help lease grant
get
get a --nope
get a -x
get a --limit=x
get a --limit
get a --prefix --from-key
get a b --prefix
get a --keys-only --count-only
get a --consistency=x
get a --order=up
get a --sort-by=size
get a --min-mod-rev=5 --max-mod-rev=3
get a --min-create-rev=5 --max-create-rev=3
get a --dial-timeout=5
get a --hex=maybe
put
put a b --lease=xyz
put a b --lease=fffffffffffffffff
put a b --ignore-value
del
del a b c
del a --prefix --from-key
del a b --prefix
txn a
compaction
compaction x
compaction 99999999999999999999
watch
watch --
lease grant
lease grant x
lease revoke
lease revoke xyz
lease timetolive
lease timetolive xyz
lease keep-alive
lease keep-alive xyz
member add
member add a b http://c
member add a
member remove
member update
member update 12
move-leader
alarm list a
alarm disarm a
snapshot save
downgrade validate
downgrade validate a b
downgrade enable
lock
elect
elect a
elect a b c
elect a b -l
auth enable x
auth status x
user add
user add :x
user get
user list x
user delete
user passwd
user grant-role a
user revoke-role a
role add
role get
role list x
role delete
role grant-permission a
role grant-permission a b c
role grant-permission a read b c --prefix
role grant-permission a read b c --from-key
role grant-permission a read b --from-key --prefix
role revoke-permission a
completion
completion csh
completion bash zsh
options
version
ge
l
m
mem lis x --nope
nosuch
-w
--nope
get a -w nope
get a --cert=
get a --cert=/nope
get a --cacert=/nope
get a --user=a:b --endpoints=
`
  .trim()
  .split('\n');

describe.runIf(theirs !== undefined)("our etcdctl prints the same as etcd's", () => {
  it('for help requests', async () => {
    for (const path of paths(etcdctl)) {
      const args = [...path, '--help'];
      expect(await ours(args), args.join(' ')).toBe(expected(args));
    }
  });

  it.each(MISTAKES)('for the mistaken command line "%s"', async (line) => {
    const args = line.split(' ');
    expect(await ours(args)).toBe(expected(args));
  });

  // The hint is difference C16 of docs/reference/compat.md.
  it.each(['member remove xyz', 'member promote xyz', 'move-leader xyz'])(
    'for "%s", after a hint',
    async (line) => {
      const args = line.split(' ');
      const hint = 'Hint: Give an ID from the first column of "etcdctl member list".\n';
      expect(await ours(args)).toBe(expected(args).replace(/^Error: /m, `${hint}$&`));
    },
  );
});
