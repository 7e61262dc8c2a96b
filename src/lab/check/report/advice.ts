/** Combines the remedies for all bad results into one change, and plans the runs that test it. */

import { valueAt } from '../../config/directory.ts';
import { namesOf, type Settings } from '../../config/options.ts';
import { formatSites, siteOf } from '../../config/sites.ts';
import { nested, patched } from '../../config/user-config.ts';
import type { Check } from '../../scenario/result.ts';
import { DCS } from '../files/cluster-files.ts';
import { failuresFor, jobsFor, planned, type Subject } from '../plan.ts';
import type { Job } from '../trials/runner.ts';
import type { Trial } from '../trials/trial.ts';
import {
  idsIn,
  isRejoinFault,
  type Remedy,
  remediesFor,
  settingsOf,
  type Terms,
  withWatchdogTtl,
} from './remedies.ts';

export interface Advice {
  readonly diff: string;
  readonly prices: readonly string[];
  /** What each part of the change needs and costs. */
  readonly parts: readonly (Terms & { readonly change: string })[];
  /** The patronictl command that applies the change's dynamic settings. Null if it has none. */
  readonly command: string | null;
  /** The path of the file that has the changed settings, if there are any. */
  readonly file?: string;
  /** The failures that had a bad result, run with the change. */
  readonly reruns: Trial[];
  /** The other failures, run with the change to measure its drawbacks. */
  readonly priceRuns: Trial[];
  /** The checks for lost writes or two primaries that already fail without the change. */
  readonly unsafeBefore: readonly string[];
  /** The defects that the files have only with the change. */
  readonly newDefects: readonly string[];
}

/** A change is judged by the lab's runs, not by the static findings that the files already had. */
const inLab = ({ status, labStatus }: Check): Check['status'] => labStatus ?? status;

const unsafeIn = ({ name, checks }: Trial): string[] =>
  checks
    .filter((check) => inLab(check) === 'failed' && /no-lost-writes|one-primary/.test(check.text))
    .map(({ text }) => `${name}: ${text}`);

/**
 * Returns the failures that pass with the change. Returns none if one of `priceRuns` is
 * inconclusive, or if the change newly loses writes or allows two primaries.
 */
export function curedBy({ reruns, priceRuns, unsafeBefore, newDefects }: Advice): string[] {
  const isOpen = ({ error, verdict, wasTooBusy, checks }: Trial): boolean =>
    error !== null ||
    verdict === null ||
    wasTooBusy ||
    checks.some((check) => inLab(check) === 'unknown');
  if (priceRuns.some(isOpen)) return [];
  const risks = [...reruns, ...priceRuns].flatMap(unsafeIn);
  if (risks.some((risk) => !unsafeBefore.includes(risk))) return [];
  const holds = (check: Check): boolean =>
    inLab(check) === 'passed' &&
    !check.caveats?.some(({ id, text }) => isRejoinFault(id) || newDefects.includes(text));
  return reruns
    .filter((trial) => !isOpen(trial) && trial.checks.every(holds))
    .map(({ name }) => name);
}

const defectsOf = (subject: Subject): string[] =>
  planned(subject).readings.flatMap(({ status, text }) => (status === 'failed' ? text : []));

interface Planned {
  readonly advice: Advice;
  /** The changed settings alone, in the form of a patroni.yml. */
  readonly change: Settings;
  /** The jobs that fill in `advice.reruns` and `advice.priceRuns`. */
  readonly jobs: readonly Job[];
}

/**
 * Plans one combined change, or returns null if there is none to propose. Unless `isPartial` is
 * set, the change is tested against every failure.
 */
export function planAdvice(
  trials: readonly Trial[],
  subject: Subject,
  isPartial = false,
): Planned | null {
  const { cluster, options: base } = subject;
  const file = cluster.merged;
  const names = namesOf(planned(subject).options);
  const all = trials.flatMap((trial) => [...remediesFor(trial, file, names)]);
  const distinct = [...new Map(all.map((remedy) => [describe(remedy), remedy])).values()];
  const remedies = withWatchdogTtl(distinct, trials, cluster);
  if (remedies.length === 0) return null;
  const set = settingsOf(remedies);
  const addsNode = remedies.some((remedy) => remedy.addsNode);
  const moved = remedies.find((remedy) => remedy.sites)?.sites;
  const layout = moved ?? formatSites(names.sites);
  const sites = addsNode && layout !== '' ? `${layout},pg3` : moved;
  // Nodes get a new `site` if a remedy needs one that they lack, or if it moves them.
  const hasSite = cluster.nodes.map(({ settings }) => Boolean(settings['site']));
  const needsSite = remedies.some((remedy) => remedy.needsSite) && hasSite.includes(false);
  const setsSite = needsSite || (sites !== undefined && hasSite.includes(true));
  const options = {
    ...base,
    ...(setsSite && { setsSite }),
    ...(sites && { sites }),
    ...(moved && { members: 3 }),
    ...(addsNode && { nodes: 3 }),
  };
  const changed = { ...subject, cluster: cluster.changed(set), options, addsNode };

  const wasBad = (name: string): boolean =>
    trials.some(
      (trial) =>
        trial.name === name &&
        (trial.checks.some((check) => inLab(check) === 'failed') ||
          idsIn(trial).includes('watchdog-timeout') ||
          [...remediesFor(trial, file, names)].length > 0),
    );
  const failures = failuresFor(changed).flatMap((failure) => {
    if (!isPartial || trials.some(({ name }) => name === failure.name)) return failure;
    // Run a failure that the user did not select only if it shows a remedy's drawback. Write no
    // extra WAL in it: there is no run without the change to compare with, so the change would be
    // blamed if a node could not rejoin for lack of WAL.
    const showsPrice = remedies.some(({ shownBy }) => shownBy?.includes(failure.name));
    return showsPrice ? { ...failure, writesWal: false } : [];
  });
  const reruns: Trial[] = [];
  const priceRuns: Trial[] = [];
  const into = (name: string): Trial[] => (wasBad(name) ? reruns : priceRuns);
  const tree = Object.entries(set).map(([path, value]) => nested(path.split('.'), value));
  const change = tree.reduce(patched, {});
  const after = namesOf(planned(changed).options);
  const lineOn = (node: string): string => `+ site: ${siteOf(after.sites, node)}  # on ${node}`;
  const diff = [
    ...diffOf(file, change),
    ...(setsSite ? after.nodes.map(lineOn) : []),
    ...(addsNode ? ['- --nodes 2', '+ --nodes 3'] : []),
    ...(sites ? [`- --sites ${formatSites(names.sites)}`, `+ --sites ${sites}`] : []),
  ];
  const advice: Advice = {
    diff: diff.join('\n'),
    prices: [...new Set(remedies.map(({ price }) => price))],
    parts: [...new Set(remedies.map(({ price }) => price))].map((one) => partOf(one, remedies)),
    command: commandFor(set),
    reruns,
    priceRuns,
    unsafeBefore: trials.flatMap(unsafeIn),
    newDefects: defectsOf(changed).filter((text) => !defectsOf(subject).includes(text)),
  };
  const jobs = jobsFor(changed, failures, into, ' with the change');
  return { advice, change, jobs };
}

function describe({ set, sites, addsNode }: Remedy): string {
  if (addsNode) return 'a third node';
  if (sites) return 'three sites';
  const short = (path: string): string => path.replace(/.*(dcs|postgresql|parameters)\./, '');
  return Object.entries(set)
    .map(([path, value]) => `${short(path)}: ${value}`)
    .join(', ');
}

/** Combines the remedies with the same `price` into one part of the advice. */
function partOf(price: string, remedies: readonly Remedy[]): Advice['parts'][number] {
  const own = remedies.filter((remedy) => remedy.price === price);
  const { precondition = '', verify = '', otherwise = '' } = own[0] ?? {};
  return { change: own.map(describe).join(', '), price, precondition, verify, otherwise };
}

function commandFor(set: Settings): string | null {
  const flags = Object.entries(set)
    .filter(([path]) => path.startsWith(`${DCS}.`))
    .map(([path, value]) => `--set ${path.slice(DCS.length + 1)}=${value}`);
  return flags.length === 0 ? null : `patronictl edit-config ${flags.join(' ')}`;
}

/** Returns a diff whose only context is the enclosing keys, as other lines may hold passwords. */
function diffOf(before: unknown, after: Settings, indent = ' '): string[] {
  return Object.entries(after).flatMap(([key, value]) => {
    const old = valueAt(before, key);
    if (typeof value === 'object') {
      const head = `${old === undefined ? '+' : ' '}${indent}${key}:`;
      return [head, ...diffOf(old, Object(value), `${indent}  `)];
    }
    return [
      ...(old === undefined ? [] : [`-${indent}${key}: ${old}`]),
      `+${indent}${key}: ${value}`,
    ];
  });
}
