/** Proposes changes for a bad result. They become advice only after a run has confirmed them. */

import { valueAt } from '../config/directory.ts';
import { isOn } from '../config/features.ts';
import type { Settings } from '../config/options.ts';
import { formatSites, isQuorum, type Names } from '../config/sites.ts';
import { waitsForStandby } from '../scenario/notes.ts';
import type { Trial } from './trial.ts';

export interface Remedy {
  /** New values by their paths in the file. */
  readonly set: Settings;
  /** A new layout, with three etcd members. */
  readonly sites?: string;
  readonly price: string;
  /** The failure that shows the price. */
  readonly shownBy?: string;
}

const DCS = 'bootstrap.dcs';
const LAG_DEFAULT = 1_048_576;
const WAITS = {
  price: 'Each commit waits for a standby, and writes stop for a time when that standby fails.',
  shownBy: 'standby-loss',
};

export function* remediesFor(
  trial: Trial,
  file: Settings,
  names: Required<Names>,
): Generator<Remedy> {
  if (trial.lab === null) return;
  const {
    name,
    lab: { settings },
  } = trial;
  const failed = (wanted: string): boolean =>
    trial.checks.some(({ text, status }) => text === wanted && status === 'failed');
  // A node's own `postgresql` section overrides the dynamic one.
  const placeOf = (path: string) => (valueAt(file, path) === undefined ? `${DCS}.${path}` : path);
  const isUnsafe = failed('no-lost-writes') || failed('one-primary');
  const gone = names.sites.get(/^site-(?:loss|cut)-(.*)/.exec(name)?.[1] ?? '') ?? [];
  const left = names.members.filter((member) => !gone.includes(member));
  const needsThirdSite = failed('writes-resume') && !isQuorum(left, names.members);
  // A third site makes a failover possible, which must then be safe too.
  const gainsFailover = needsThirdSite && gone.includes('pg1');
  const mayLoseWrites = failed('no-lost-writes') || gainsFailover;

  if (mayLoseWrites || failed('writes-stop')) {
    const set = {
      ...(settings.synchronous_mode === false && { [`${DCS}.synchronous_mode`]: true }),
      ...(!waitsForStandby(settings) && {
        [placeOf('postgresql.parameters.synchronous_commit')]: 'on',
      }),
    };
    if (Object.keys(set).length > 0) yield { set, ...WAITS };
  }
  if (
    failed('one-primary') ||
    (isUnsafe && name.endsWith('-hang') && settings.watchdog === 'off')
  ) {
    yield {
      set:
        settings.watchdog === 'off'
          ? { 'watchdog.mode': 'required' }
          : { 'watchdog.safety_margin': -1 },
      price: 'Each node needs a watchdog device, which resets the machine if Patroni is slow.',
      shownBy: 'dcs-outage',
    };
  }
  const ttl = settings.loop_wait + 2 * settings.retry_timeout;
  if (isUnsafe && settings.ttl < ttl) {
    yield {
      set: { [`${DCS}.ttl`]: ttl },
      price: 'A failover takes longer.',
      shownBy: 'node-crash',
    };
  }
  if (failed('replicas-rejoin') || (gainsFailover && !settings.use_pg_rewind)) {
    yield settings.use_pg_rewind
      ? {
          set: { [placeOf('postgresql.remove_data_directory_on_rewind_failure')]: true },
          price: 'A node that cannot be rewound deletes its data and copies the whole database.',
        }
      : {
          set: { [placeOf('postgresql.use_pg_rewind')]: true },
          price: 'Rows that only the old primary had are erased, and cannot be recovered by hand.',
        };
  }
  // With as many synchronous standbys as the primary's site has nodes, one of them is elsewhere.
  const count = gone.includes('pg1') ? gone.filter((one) => names.nodes.includes(one)).length : 0;
  const needsRemoteStandby =
    !needsThirdSite &&
    count > Number(valueAt(file, `${DCS}.synchronous_node_count`) ?? 1) &&
    (mayLoseWrites || (failed('writes-resume') && settings.synchronous_mode !== false));
  if (needsRemoteStandby) yield { set: { [`${DCS}.synchronous_node_count`]: count }, ...WAITS };
  if (!failed('writes-resume')) return;

  if (name === 'dcs-outage') {
    if (settings.failsafe_mode) return;
    yield {
      set: { [`${DCS}.failsafe_mode`]: true },
      price: 'A primary that is cut off asks the other nodes first, and may step down later.',
      shownBy: 'partition',
    };
  } else if (needsThirdSite) {
    const price = 'No setting replaces the quorum of etcd: its members need three sites.';
    yield { set: {}, sites: withThreeSites(names), price };
  } else if (isOn(valueAt(file, `${DCS}.pause`))) {
    yield { set: { [`${DCS}.pause`]: false }, price: 'Patroni restarts and promotes nodes again.' };
  } else if (settings.synchronous_mode && isOn(valueAt(file, 'tags.nosync'))) {
    yield { set: { 'tags.nosync': false }, ...WAITS };
  } else if (settings.synchronous_mode_strict && !needsRemoteStandby) {
    yield {
      set: { [`${DCS}.synchronous_mode_strict`]: false },
      price: 'Without a standby, commits are acknowledged although only one node has them.',
    };
  } else if (settings.maximum_lag_on_failover < LAG_DEFAULT) {
    yield {
      set: { [`${DCS}.maximum_lag_on_failover`]: LAG_DEFAULT, [`${DCS}.synchronous_mode`]: true },
      ...WAITS,
    };
  }
}

/**
 * Each of three sites gets one member. Standbys move out of the primary's site: after a failover
 * they would be ahead of the new primary, and Patroni does not always rewind a crashed standby.
 */
function withThreeSites({ nodes, sites }: Required<Names>): string {
  const all = [...new Set([...sites.keys(), 'witness', 'witness2'])];
  const siteOf = (node: string) => all.find((site) => sites.get(site)?.includes(node));
  const third = all.slice(0, 3).findLast((site) => site !== siteOf('pg1'));
  const newSiteOf = (node: string) =>
    node !== 'pg1' && siteOf(node) === siteOf('pg1') ? third : siteOf(node);
  const placed = all.map((site, i): [string, string[]] => [
    site,
    [...nodes.filter((node) => newSiteOf(node) === site), ...(i < 3 ? [`etcd${i + 1}`] : [])],
  ]);
  return formatSites(new Map(placed.filter(([, names]) => names.length > 0)));
}
