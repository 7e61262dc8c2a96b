/** Formats the result of a salvage as text or JSON, in chunks: it may list millions of keys. */

import { isUtf8 } from 'node:buffer';
import type { Kind, Loss } from './losses.ts';

export interface Report {
  readonly path: string;
  /** `wal` means that the whole WAL was replayed, and matched the backend's readable records. */
  readonly source: 'backend' | 'wal';
  readonly keys: number;
  readonly revision: number;
  /** False if the snapshot is compacted at its revision, because older ones are damaged. */
  readonly hasHistory: boolean;
  readonly keepsUncertain: boolean;
  readonly losses: readonly Loss[];
}

const LOSSES_PER_PART = 1000;
const PLURALS: Readonly<Record<Kind, string>> = {
  key: 'keys',
  lease: 'leases',
  user: 'users',
  role: 'roles',
  member: 'members',
  alarm: 'alarms',
  auth: 'authentication settings',
  'v2 key': 'v2 keys',
  compaction: 'compactions',
  version: 'changes of the cluster version or of a downgrade',
};

export function* reportText(report: Report): Generator<string> {
  const { path, keys, revision, hasHistory, keepsUncertain, losses } = report;
  for (const part of partsOf(losses)) yield part.map(lineOf).join('');
  yield `wrote ${path}: ${keys} keys at revision ${revision}\n`;
  if (report.source === 'wal') yield 'replayed the whole WAL, which matches the readable records\n';
  if (!hasHistory) yield 'earlier revisions are not in the snapshot\n';
  if (losses.length === 0) yield 'no key, lease, user or member is lost\n';
  const isOptional = ({ kind, name, state }: Loss): boolean =>
    state === 'uncertain' && name !== null && ['key', 'user', 'role'].includes(kind);
  if (!losses.some(isOptional)) return;
  yield keepsUncertain
    ? 'uncertain keys, users and roles have their last readable value, which may be outdated\n'
    : 'keys, users and roles that are named as uncertain are left out; ' +
      '--keep-uncertain keeps their last values\n';
}

/** Names are in base64, as keys are in etcdctl's JSON. */
export function* reportJson({ losses, ...summary }: Report): Generator<string> {
  yield `${JSON.stringify(summary).slice(0, -1)},"losses":[`;
  let separator = '';
  for (const part of partsOf(losses)) {
    const encoded = part.map(({ name, ...loss }) => ({
      ...loss,
      name: name === null ? null : Buffer.from(name, 'latin1').toString('base64'),
    }));
    yield separator + JSON.stringify(encoded).slice(1, -1);
    separator = ',';
  }
  yield ']}\n';
}

function* partsOf(losses: readonly Loss[]): Generator<readonly Loss[]> {
  for (let at = 0; at < losses.length; at += LOSSES_PER_PART) {
    yield losses.slice(at, at + LOSSES_PER_PART);
  }
}

function lineOf({ kind, name, state, reason }: Loss): string {
  if (name === null) return `${state}: ${PLURALS[kind]} that cannot be named: ${reason}\n`;
  const bytes = Buffer.from(name, 'latin1');
  const text = isUtf8(bytes) ? JSON.stringify(bytes.toString()) : `0x${bytes.toString('hex')}`;
  return `${state}: ${kind} ${text}: ${reason}\n`;
}
