/** The tree of etcdctl's commands. */

import { SERVER_VERSION } from '../../base/version.ts';
import type { Command, Program } from '../commands/command.ts';
import { completionCommand } from '../commands/completion.ts';
import { manualCommand } from '../commands/manual.ts';
import { flagLines } from '../commands/usage.ts';
import { authCommand, roleCommand, userCommand } from './auth.ts';
import { checkCommand } from './check.ts';
import { duCommand } from './du.ts';
import { globalFlags } from './flags.ts';
import { lsCommand } from './folders.ts';
import { ADDITIONS, UTILITY } from './groups.ts';
import { diffCommand, historyCommand } from './history.ts';
import { compactionCommand, deleteCommand, getCommand, putCommand } from './keys.ts';
import { leaseCommand } from './leases.ts';
import { electCommand, lockCommand } from './lock.ts';
import { alarmCommand, defragCommand, downgradeCommand, endpointCommand } from './maintenance.ts';
import { memberCommand, moveLeaderCommand } from './members.ts';
import { makeMirrorCommand } from './mirror.ts';
import { root } from './root.ts';
import { snapshotCommand } from './snapshot.ts';
import { exportCommand, importCommand } from './transfer.ts';
import { txnCommand } from './txn.ts';
import { watchCommand } from './watch.ts';

const versionCommand: Command = {
  use: 'version',
  short: 'Prints the version of etcdctl',
  group: UTILITY,
  run({ out }) {
    const api = SERVER_VERSION.replace(/\.\d+$/, '');
    out(`etcdctl version: ${SERVER_VERSION}\nAPI version: ${api}\n`);
  },
};

const optionsCommand: Command = {
  use: 'options',
  short: 'Show the global command-line flags',
  group: UTILITY,
  run({ out }) {
    out('The following options can be passed to any command:\n\n');
    out(flagLines(globalFlags));
  },
};

const completion: Command = {
  ...completionCommand('etcdctl'),
  group: UTILITY,
  long: `To load completions:

Bash:

  $ source <(etcdctl completion bash)

  # To load completions for each session, execute once:
  # Linux:
  $ etcdctl completion bash > /etc/bash_completion.d/etcdctl
  # macOS:
  $ etcdctl completion bash > /usr/local/etc/bash_completion.d/etcdctl

Zsh:

  # If shell completion is not already enabled in your environment,
  # you will need to enable it.  You can execute the following once:

  $ echo "autoload -U compinit; compinit" >> ~/.zshrc

  # To load completions for each session, execute once:
  $ etcdctl completion zsh > "\${fpath[1]}/_etcdctl"

  # You will need to start a new shell for this setup to take effect.

fish:

  $ etcdctl completion fish | source

  # To load completions for each session, execute once:
  $ etcdctl completion fish > ~/.config/fish/completions/etcdctl.fish

PowerShell:

  PS> etcdctl completion powershell | Out-String | Invoke-Expression

  # To load completions for every new session, run:
  PS> etcdctl completion powershell > etcdctl.ps1
  # and source this file from your PowerShell profile.
`,
};

/** The order of `commands` is the order of etcdctl's suggestions for a mistyped command. */
export const etcdctl: Program = {
  ...root,
  commands: [
    getCommand,
    putCommand,
    deleteCommand,
    txnCommand,
    compactionCommand,
    alarmCommand,
    defragCommand,
    endpointCommand,
    moveLeaderCommand,
    watchCommand,
    versionCommand,
    leaseCommand,
    memberCommand,
    snapshotCommand,
    makeMirrorCommand,
    lockCommand,
    electCommand,
    authCommand,
    userCommand,
    roleCommand,
    checkCommand,
    completion,
    downgradeCommand,
    optionsCommand,
    lsCommand,
    duCommand,
    historyCommand,
    diffCommand,
    exportCommand,
    importCommand,
    { ...manualCommand(() => etcdctl), group: ADDITIONS },
  ],
};
