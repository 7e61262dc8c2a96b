/** Decides which `site` each node of a check runs with, and finds the faults in its sites. */

import { labError } from '../../config/directory.ts';
import { isOn } from '../../config/features.ts';
import { namesOf } from '../../config/options.ts';
import { crossSiteOf, siteOf, suitabilityOf } from '../../config/sites.ts';
import type { Options } from '../../scenario/scenario.ts';
import { fails, onlyIf, type Reading } from '../classes.ts';
import type { ClusterFiles } from './cluster-files.ts';
import { ELECTION } from './reading.ts';

function modeOf({ dynamic }: ClusterFiles): string {
  return isOn(dynamic['synchronous_mode']) ? crossSiteOf(dynamic['synchronous_cross_site']) : 'any';
}

const lacksSite = ({ nodes }: ClusterFiles): boolean =>
  nodes.some(({ settings }) => !settings['site']);

/**
 * Whether the nodes get their `site` from `--sites`. Files that do without sites run without them,
 * because a site changes which node Patroni promotes.
 */
export function takesSites(cluster: ClusterFiles): boolean {
  if (lacksSite(cluster)) return modeOf(cluster) !== 'any' && !cluster.hasVariables;
  return !cluster.isPerNode;
}

/** Throws if the verdict would depend on sites that the check would have to make up. */
export function checkSites(cluster: ClusterFiles, { sites }: Options): void {
  const mode = modeOf(cluster);
  if (cluster.isPerNode || sites !== undefined || !mode.endsWith('_only')) return;
  throw labError(
    `synchronous_cross_site: ${mode} depends on where the nodes are: give the file of each node, or --sites`,
  );
}

/** `isAdvised` says that the recommended change asks the user to add the sites. */
export function* siteReadings(
  cluster: ClusterFiles,
  options: Options,
  isAdvised: boolean,
): Generator<Reading> {
  const mode = modeOf(cluster);
  if (mode === 'any') return;
  const [first] = cluster.nodes;
  // A file without a name is a template, which leaves each node's own values to the lab.
  if (lacksSite(cluster) && !isAdvised && (cluster.isPerNode || 'name' in first.settings)) {
    const text = 'Patroni cannot apply synchronous_cross_site to a node that has no site.';
    yield cluster.hasVariables
      ? fails('cross-site', ELECTION, text)
      : onlyIf('no-site', ELECTION, 'each node has the site that synchronous_cross_site needs');
  }
  const { nodes, sites } = namesOf(options);
  const all = nodes.map((node, i) =>
    options.setsSite ? siteOf(sites, node) : (cluster.nodes[i] ?? first).settings['site'],
  );
  const hasStandby = (own: unknown, i: number): boolean =>
    all.some((other, j) => j !== i && suitabilityOf(mode, own, other) !== 'excluded');
  if (!all.some(hasStandby)) {
    const text = `With synchronous_cross_site: ${mode} and these sites, no standby can be synchronous.`;
    yield fails('cross-site', ELECTION, text);
  }
}
