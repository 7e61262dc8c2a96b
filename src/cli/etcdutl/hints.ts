/** Hints that give an error's cause and the next step. The error keeps etcd's text for scripts. */

import type { Hints } from '../commands/command.ts';

export const HINTS: Hints = [
  [
    /(^|\()timeout\)?$/,
    'A running member or another etcdutl has locked the data directory. Stop it first, or use ' +
      'etcdctl, which works on a running member.',
  ],
  [
    /member.snap.db: no such file or directory| has no backend of this server$/,
    'Give the data directory of an etcd-node member, which contains member/snap/db.',
  ],
  [
    /^data-dir .* not empty or could not be read$|^wal-dir .* exists$/,
    'A restore overwrites nothing. Give a new directory, or stop the member and move this one.',
  ],
  [
    /^(invalid database|file size too small \d+|seek .*: invalid argument)$/,
    'This is not a complete snapshot. Give a file that "etcdctl snapshot save" has written.',
  ],
  [
    /failed verification: it is damaged$/,
    'A member repairs its backend when it runs, if its WAL or a peer has the data. Otherwise ' +
      'replace the member, restore a backup, or run "etcdutl salvage".',
  ],
];
