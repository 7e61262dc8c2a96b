/**
 * Settings for an embedded server: the flags in camelCase, with typed values. URL lists are
 * validated and normalized as on the command line. Advertised URLs default to the listen URLs.
 */

import { ValueError } from '../base/value-error.ts';
import {
  type Draft,
  defaultDraft,
  flagNames,
  type Settings,
  settingName,
  specOf,
} from './flags.ts';
import { durationKind } from './kinds.ts';
import type { LogNote } from './note.ts';
import { urlList } from './start.ts';
import { freeze, initialClusterFromName, resolveDefaults, validate } from './validate.ts';

/**
 * The settings that an embedded server accepts. The build expands this type in the published
 * declarations, so that each option has its help text as a doc comment.
 */
export type Options = {
  [Name in keyof GivenSettings]: GivenSettings[Name] | TextOfDuration<Name>;
};

/** The options with their durations as numbers. */
export type GivenSettings = Partial<Omit<Settings, 'configFile' | 'version'>>;

type TextOfDuration<Name extends keyof Settings> =
  Name extends `${string}${'Interval' | 'Timeout' | 'Time' | 'Duration' | 'Ttl'}`
    ? number extends Settings[Name]
      ? string
      : never
    : never;

const urlSettings = [
  'listenPeerUrls',
  'listenClientUrls',
  'listenClientHttpUrls',
  'listenMetricsUrls',
  'initialAdvertisePeerUrls',
  'advertiseClientUrls',
] as const;

/**
 * Builds validated settings from an embedded server's options. Throws `ValueError` for invalid
 * options, with etcd's message where etcd has the same check.
 */
export function configFromOptions(options: GivenSettings): {
  readonly config: Settings;
  readonly notes: readonly LogNote[];
} {
  const defaults = defaultDraft();
  const given = definedOnly(options);
  checkShapes(given, defaults);
  const draft: Draft = { ...defaults, ...given };
  for (const name of urlSettings) {
    if (draft[name].length > 0) draft[name] = urlList(draft[name]);
  }
  if (options.advertiseClientUrls === undefined) draft.advertiseClientUrls = draft.listenClientUrls;
  if (options.initialAdvertisePeerUrls === undefined) {
    draft.initialAdvertisePeerUrls = draft.listenPeerUrls;
  }
  if (options.initialCluster === undefined) {
    const discovers = draft.discoverySrv !== '' || draft.discoveryEndpoints.length > 0;
    draft.initialCluster = discovers
      ? ''
      : initialClusterFromName(draft.name, draft.initialAdvertisePeerUrls);
  }
  const validation = validate(draft);
  const problem = validation.panic ?? validation.error;
  if (problem !== null) throw new ValueError(problem);
  const resolved = resolveDefaults(draft, null);
  return { config: freeze(resolved.config), notes: validation.notes };
}

/** Drops options that are undefined, so that their defaults apply. */
function definedOnly(options: GivenSettings): GivenSettings {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
}

/** Checks option names and types at run time, for callers in plain JavaScript. */
function checkShapes(given: GivenSettings, defaults: Draft): void {
  for (const [name, value] of Object.entries(given)) {
    if (!Object.hasOwn(defaults, name) || NOT_OPTIONS.includes(name)) {
      const options = Object.keys(defaults).filter((other) => !NOT_OPTIONS.includes(other));
      const meant = options.find((other) => lettersOf(other) === lettersOf(name));
      const help =
        meant === undefined
          ? "options are etcd's flags in camelCase, for example listenClientUrls"
          : `did you mean ${meant}?`;
      throw new ValueError(`unknown option ${name}: ${help}`);
    }
    const is = shapeOf(value);
    const wanted = shapeOf(defaults[name as keyof Draft]);
    if (is !== wanted) throw new ValueError(`option ${name} must be ${wanted}, not ${is}`);
    if (typeof value !== 'number' || Number.isSafeInteger(value)) continue;
    if (!(durations.has(name) && Number.isFinite(value))) {
      throw new ValueError(`option ${name} must be a whole number, not ${value}`);
    }
  }
}

/** The duration settings. They are in milliseconds and may be fractional. */
export const durations: ReadonlySet<string> = new Set(
  flagNames.filter((name) => specOf(name).kind === durationKind).map(settingName),
);

const NOT_OPTIONS = ['configFile', 'version'];

/** Normalizes an option name for suggestions, ignoring case, separators and a plural "s". */
function lettersOf(name: string): string {
  return name.toLowerCase().replace(/[^a-z0-9]|s$/g, '');
}

/** Describes a value's type for an error message, such as "an array". */
export function shapeOf(value: unknown): string {
  if (value === null || value === undefined) return String(value);
  if (Array.isArray(value)) return 'an array';
  return typeof value === 'object' ? 'an object' : `a ${typeof value}`;
}
