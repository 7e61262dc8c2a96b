/** Places a lab's nodes and etcd members in sites, such as data centres. */

import { labError } from './directory.ts';

/** The nodes and members of each site. It is empty for a lab without sites. */
export type Sites = ReadonlyMap<string, readonly string[]>;

export interface Names {
  readonly nodes: readonly string[];
  readonly members: readonly string[];
  readonly sites?: Sites;
}

const USAGE = 'expected a number, or a layout such as east=pg1,etcd1,etcd2/west=pg2,pg3,etcd3';
/** Words that cannot name a site, because they have another meaning in an action. */
const RESERVED = /^(leader|replica|sync|all|for)$/;

/** Parses `--sites`. A number assigns nodes and members round-robin to dc1, dc2 and so on. */
export function parseSites(text: string | undefined, { nodes, members }: Names): Sites {
  const refuse = (why: string) => labError(`--sites: ${why}`);
  const sites = new Map<string, string[]>();
  if (text === undefined) return sites;
  if (/^\d+$/.test(text)) {
    const count = Number(text);
    const max = Math.max(nodes.length, members.length);
    if (count < 2 || count > max) throw refuse(`this lab can have from 2 to ${max} sites`);
    for (let site = 0; site < count; site++) {
      const isHere = (_: string, i: number): boolean => i % count === site;
      sites.set(`dc${site + 1}`, [...nodes.filter(isHere), ...members.filter(isHere)]);
    }
    return sites;
  }
  for (const part of text.split('/')) {
    const [, site, names] = /^([a-z][\w-]{0,30})=(.+)$/i.exec(part) ?? [];
    if (site === undefined || names === undefined) throw refuse(USAGE);
    if (RESERVED.test(site) || sites.has(site)) throw refuse(`the name ${site} is taken`);
    sites.set(site, names.split(','));
  }
  const all = [...nodes, ...members];
  const placed = [...sites.values()].flat();
  const other = placed.find((name) => !all.includes(name));
  if (other !== undefined) throw refuse(`"${other}" is not one of ${all.join(', ')}`);
  const misplaced = all.find((name) => placed.filter((one) => one === name).length !== 1);
  if (misplaced !== undefined) throw refuse(`${misplaced} must be in exactly one site`);
  if (sites.size < 2) throw refuse('expected at least two sites');
  return sites;
}

export const formatSites = (sites: Sites): string =>
  [...sites].map(([site, names]) => `${site}=${names.join()}`).join('/');

export const siteOf = (sites: Sites, name: string): string | undefined =>
  sites.keys().find((site) => sites.get(site)?.includes(name));

export const CROSS_SITE = /^(any|balanced|(local|remote)_only|prefer_(local|remote))$/i;

/** Parses synchronous_cross_site. Patroni takes an unknown value for `any`. */
export const crossSiteOf = (value: unknown): string =>
  CROSS_SITE.test(String(value)) ? String(value).toLowerCase() : 'any';

/** How synchronous_cross_site rates a standby, given its own `site` and that of the primary. */
export function suitabilityOf(mode: string, ofPrimary: unknown, ofStandby: unknown) {
  if (mode === 'any' || !ofPrimary) return 'preferred';
  if (!ofStandby) return mode === 'balanced' ? 'allowed' : 'excluded';
  const isLocal = String(ofStandby) === String(ofPrimary);
  if (isLocal === mode.includes('local')) return 'preferred';
  return mode.endsWith('_only') ? 'excluded' : 'allowed';
}

export const isQuorum = (names: readonly string[], members: readonly string[]): boolean =>
  members.filter((member) => names.includes(member)).length > members.length / 2;
