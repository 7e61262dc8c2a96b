/** The caveats that are shown with an expectation's result, so that it does not mislead. */

import type { ConfigChange } from '../config/differences.ts';
import { keysOf, rowOf, type Topic } from '../config/settings-table.ts';
import { seconds } from '../observe/record.ts';
import type { Effective } from '../observe/settings.ts';
import {
  CLIENT_NAMES,
  clientsOf,
  isUnknown,
  lostIn,
  STALL_MS,
  type Verdict,
} from '../observe/verdict.ts';

export const noteOn = ({ path, kind, reason }: ConfigChange): string =>
  kind === 'added' ? `the lab supplied ${path} (${reason})` : `${path} was ${kind}: ${reason}`;

export const waitsForStandby = ({ synchronous_commit }: Effective): boolean =>
  !/^(off|local)$/.test(synchronous_commit);

export function notesOn(
  topic: Topic,
  settings: Effective,
  changes: readonly ConfigChange[],
  verdict: Verdict | null,
): string[] {
  // A Patroni default needs no note, because it applies in production too.
  const bearing = changes.filter(
    ({ path, kind }) => kind !== 'default' && rowOf(keysOf(path)).topics.includes(topic),
  );
  return [
    ...onSettings(topic, settings),
    ...(verdict === null ? [] : onClients(topic, verdict)),
    ...bearing.map(noteOn),
  ];
}

function* onSettings(topic: Topic, settings: Effective): Generator<string> {
  const { synchronous_commit: commit, synchronous_standby_names: standbys } = settings;
  if (topic === 'primaries' && settings.watchdog === 'automatic') {
    yield 'watchdog.mode is automatic: the lab has a watchdog, but Patroni also leads without one';
  }
  if (topic === 'availability' && settings.synchronous_mode_strict) {
    yield 'with synchronous_mode_strict, commits wait while there is no standby';
  }
  if (topic !== 'durability') return;
  if (standbys === '') {
    yield 'replication is asynchronous: a failover loses the commits that the standby lacks';
  } else if (!waitsForStandby(settings)) {
    yield `synchronous_commit is ${commit}: commits do not wait for the synchronous standby`;
  } else if (settings.synchronous_mode === false) {
    yield 'synchronous_mode is off: Patroni may promote a standby that was not synchronous';
  }
  if (commit === 'off') yield 'synchronous_commit is off: any crash can lose the last commits';
  const unsynced = [
    ...(['fsync', 'full_page_writes'] as const).filter((name) => settings[name] === 'off'),
    ...(commit === 'remote_write' ? (['synchronous_commit'] as const) : []),
  ];
  for (const name of unsynced) {
    yield `${name} is ${settings[name]}: a power cut can lose or tear unsynced pages, ` +
      'which the lab cannot provoke';
  }
}

/** Yields a note for each kind of client that fared worse than the persistent connections. */
function* onClients(topic: Topic, verdict: Verdict): Generator<string> {
  const isSplit = ({ splitBrain }: Verdict) =>
    !isUnknown(splitBrain) && splitBrain.nodes.length > 0;
  const downMs = ({ unavailableMs }: Verdict) => (isUnknown(unavailableMs) ? 0 : unavailableMs);
  for (const [kind, own] of clientsOf(verdict)) {
    const client = `a client ${CLIENT_NAMES[kind]}`;
    if (topic === 'durability' && lostIn(own).length > 0 && lostIn(verdict).length === 0) {
      yield `${client} lost acknowledged rows`;
    } else if (topic === 'primaries' && isSplit(own) && !isSplit(verdict)) {
      yield `${client} wrote to two primaries`;
    } else if (topic === 'availability' && downMs(own) > downMs(verdict) + STALL_MS) {
      yield `${client} could not write for ${seconds(downMs(own))}`;
    }
  }
}
