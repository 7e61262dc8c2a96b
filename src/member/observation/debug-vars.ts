/** Reports the command line, Raft's status and memory usage at `/debug/vars`. */

import { hexId } from '../../base/types.ts';
import { redactedArguments } from '../../config/note.ts';
import { openFilesLimit } from '../../metrics/process-families.ts';
import type { ReplicaDiagnostics } from '../../replica/roles.ts';

/** `/debug/vars`: etcd's expvar page, one entry per line. */
export function debugVars(replica: ReplicaDiagnostics): string {
  const status = replica.raftStatus();
  const entries: Record<string, unknown> = {
    cmdline: redactedArguments(process.argv),
    // As in etcd, 0 means that the limit is unknown.
    file_descriptor_limit: openFilesLimit() ?? 0,
    'raft.status': {
      id: hexId(replica.memberId),
      term: replica.term,
      vote: status.vote === null ? '0' : hexId(status.vote),
      commit: replica.commit,
      lead: replica.lead === null ? '0' : hexId(replica.lead),
      raftState: STATE_NAMES[status.state],
      applied: replica.applied,
      progress: {},
      leadtransferee: '0',
    },
    memstats: process.memoryUsage(),
  };
  const lines = Object.entries(entries).map(
    ([name, value]) => `${JSON.stringify(name)}: ${JSON.stringify(value)}`,
  );
  return `{\n${lines.join(',\n')}\n}\n`;
}

const STATE_NAMES = {
  follower: 'StateFollower',
  'pre-candidate': 'StatePreCandidate',
  candidate: 'StateCandidate',
  leader: 'StateLeader',
} as const;
