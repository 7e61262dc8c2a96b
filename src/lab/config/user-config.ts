/**
 * Merges a user's patroni.yml over the lab's. A production file must not make the lab contact
 * other machines, write outside its directory or run commands, so unknown sections are left out.
 */

import { join } from 'node:path';
import { errorMessage } from '../../base/errors.ts';
import { ValueError } from '../../base/value-error.ts';
import { MIB, readTextFile } from '../../config/text-file.ts';
import { oddSpaceIn, yaml } from '../../config/yaml.ts';
import { type ConfigChange, shownKey, unnamedDifferences } from './differences.ts';
import { labError, parseYaml, valueAt } from './directory.ts';
import { watchdogModeOf } from './features.ts';
import { type Machine, misfitOf } from './machine.ts';
import type { LabOptions, Settings } from './options.ts';
import { YAML } from './patroni-yaml.ts';
import { COMMAND, type Fate, fateOf, keysOf, UNKNOWN } from './settings-table.ts';

/** Patroni's defaults where the lab's file differs. They apply if the user's file omits the key. */
const DEFAULTS = { ttl: 30, loop_wait: 10, retry_timeout: 10, 'postgresql.use_pg_rewind': false };
const BY_DEFAULT = "not in your file, so Patroni's default applies";

/** The lab's own settings that differ from Patroni's defaults, each with the text to report. */
const ADDED = {
  'bootstrap.dcs.ttl': 'shorter than the default of Patroni',
  'bootstrap.dcs.loop_wait': 'shorter than the default of Patroni',
  'bootstrap.dcs.retry_timeout': 'shorter than the default of Patroni',
  'bootstrap.dcs.postgresql.use_pg_rewind': 'on, unlike the default of Patroni',
  'bootstrap.initdb': 'UTF8, no locale and data checksums',
  'postgresql.pg_hba': 'only loopback, with a password',
  watchdog: 'mode off, since your settings have no watchdog',
};

/** Wraps `value` in one mapping for each key, with the first key outermost. */
export const nested = (keys: readonly string[], value: unknown): Settings =>
  keys.reduceRight((inner, key) => ({ [key]: inner }), value) as Settings;

export const isMapping = (value: unknown): value is Settings =>
  typeof value === 'object' && value !== null && !Array.isArray(value) && !(value instanceof Date);

/** Merges `patch` as Patroni does: mappings are merged, null deletes, and other values replace. */
export function patched(settings: Settings, patch: Settings): Settings {
  const result = new Map(Object.entries(settings));
  for (const [key, value] of Object.entries(patch)) {
    const old = result.get(key);
    if (value === null) result.delete(key);
    else result.set(key, isMapping(value) && isMapping(old) ? patched(old, value) : value);
  }
  return Object.fromEntries(result);
}

/** Returns a copy of `settings` with `value` merged in at a dotted path. */
export const withValue = (settings: Settings, path: string, value: unknown): Settings =>
  patched(settings, nested(path.split('.'), value));

type FateOf = (path: readonly string[], value: unknown) => Fate;

/** Removes the settings that a lab does not run, and records each change. */
export class Filter {
  readonly #fateOf: FateOf;
  readonly #machine: Machine | undefined;
  readonly #changes = new Map<string, ConfigChange>();

  /** With `machine`, also removes settings that would keep PostgreSQL from starting there. */
  constructor(decide: FateOf, machine?: Machine) {
    this.#fateOf = decide;
    this.#machine = machine;
  }

  get changes(): ConfigChange[] {
    return [...this.#changes.values()];
  }

  apply(settings: unknown, path: readonly string[] = []): Settings {
    if (!isMapping(settings)) throw labError(`${path.join('.') || 'overrides'} must be a mapping`);
    const kept: [string, unknown][] = [];
    for (const [key, value] of Object.entries(settings)) {
      const at = [...path, key];
      const fate = this.#fateOf(at, value);
      if (fate === 'keep') {
        const misfit = this.#machine && misfitOf(this.#machine, key, value);
        if (misfit !== undefined) this.note(at, 'left out', misfit.reason);
        if (misfit === undefined || 'value' in misfit) kept.push([key, misfit?.value ?? value]);
      } else if (fate === 'enter') {
        if (value !== null) kept.push([key, this.#enter(value, at)]);
      } else if (/^archive_command$/i.test(key)) {
        // Use the no-op command `true`: without an archive_command, PostgreSQL would keep all WAL.
        kept.push([key, 'true']);
        this.note(at, 'replaced', COMMAND);
      } else this.note(at, ...fate);
    }
    return Object.fromEntries(kept);
  }

  /**
   * Filters a section. initdb and basebackup options are lists, whose items are filtered singly.
   */
  #enter(value: unknown, path: readonly string[]): unknown {
    if (!Array.isArray(value) || !/^(initdb|basebackup)$/.test(path.at(-1) ?? '')) {
      return this.apply(value, path);
    }
    return value.flatMap((item) => {
      const kept = this.apply(isMapping(item) ? item : { [item]: true }, path);
      if (Object.keys(kept).length === 0) return [];
      return [isMapping(item) ? kept : item];
    });
  }

  note(keys: readonly string[], kind: ConfigChange['kind'], reason: string): void {
    const path = keys.map(shownKey).join('.');
    this.#changes.set(path, { path, kind, reason });
  }
}

export class UserConfig {
  readonly #options: Omit<LabOptions, 'dir'>;
  readonly #filter: Filter;
  /** The settings for all nodes, as the user gave them. */
  readonly #given: Settings;
  /** The settings that the lab keeps. Later layers win. */
  readonly #layers: readonly Settings[];
  readonly #nodeLayers: ReadonlyMap<string, Settings>;

  constructor(options: Omit<LabOptions, 'dir'>, machine?: Machine) {
    const { config, overrides, nodeOverrides = {} } = options;
    const file = options.settings ?? (config ? readConfig(config) : undefined);
    this.#options = options;
    this.#filter = new Filter((path, value) => fateOf(path, value, options.allowCommands), machine);
    const given = [file, overrides].filter((settings) => settings !== undefined);
    this.#given = given.reduce(patched, {});
    const layers = given.map((settings) => this.#filter.apply(settings));
    this.#nodeLayers = new Map(
      Object.entries(nodeOverrides).map(([node, settings]) => [node, this.#filter.apply(settings)]),
    );
    for (const [key, value] of Object.entries(file ? DEFAULTS : {})) {
      const path = `bootstrap.dcs.${key}`;
      // Skip the default if the user set the key, either in the dynamic configuration or in the
      // node's own `postgresql` section, which overrides it.
      if (layers.some((layer) => (valueAt(layer, path) ?? valueAt(layer, key)) !== undefined))
        continue;
      layers.unshift(nested(path.split('.'), value));
      const own = [...this.#nodeLayers.values()].filter((one) => valueAt(one, key) !== undefined);
      if (own.length === (options.nodes ?? 3)) continue;
      this.#filter.note([path], 'default', BY_DEFAULT);
    }
    this.#layers = layers;
    if (!this.isEmpty) this.#noteAdded();
  }

  #noteAdded(): void {
    const layers = [...this.#layers, ...this.#nodeLayers.values()];
    for (const [path, reason] of Object.entries(ADDED)) {
      const paths = [path, path.replace('bootstrap.dcs.', '')];
      const isIn = (layer: Settings) => paths.some((one) => valueAt(layer, one) !== undefined);
      if (!layers.some(isIn) && this.changes.every((one) => one.path !== path))
        this.#filter.note([path], 'added', reason);
    }
    const own = layers.filter((layer) => 'watchdog' in layer);
    if (own.length > 0 && watchdogModeOf(valueAt(own.at(-1), 'watchdog.mode')) !== 'off') {
      this.#filter.note(['watchdog'], 'added', 'an emulated device, which always works');
    }
    for (const [key, state] of Object.entries(this.#modes)) {
      if (state === undefined) continue;
      this.#filter.note(
        ['bootstrap.dcs', key],
        'added',
        `an option of the lab sets it to ${state}`,
      );
    }
  }

  get #modes() {
    return { failsafe_mode: this.#options.failsafe, synchronous_mode: this.#options.sync };
  }

  get isEmpty(): boolean {
    return this.#layers.length + this.#nodeLayers.size === 0;
  }

  /** A string that is equal for two configurations that produce the same lab. */
  get identity(): string {
    return JSON.stringify([this.#layers, [...this.#nodeLayers]], (key, value) => {
      if (key === 'watchdog' && watchdogModeOf(value?.mode) === 'off') return undefined;
      return typeof value === 'bigint' ? Number(value) : value;
    });
  }

  get changes(): ConfigChange[] {
    return this.#filter.changes;
  }

  /**
   * Merges the user's settings over a node's file, keeping its comments. `changes` is complete once
   * every node is merged.
   */
  mergeOver(text: string, node: string): string {
    const document = yaml().parseDocument(text, YAML);
    const merge = (settings: Settings, path: readonly string[]): void => {
      for (const [key, value] of Object.entries(settings)) {
        const at = [...path, key];
        if (isMapping(value) && yaml().isMap(document.getIn(at))) merge(value, at);
        else document.setIn(at, isMapping(value) ? document.createNode(value) : value);
      }
    };
    const layers = [...this.#layers, this.#nodeLayers.get(node) ?? {}];
    if (layers.some((layer) => 'watchdog' in layer)) {
      const device = join(String(document.getIn(['postgresql', 'data_dir'])), '../watchdog');
      merge({ watchdog: { mode: 'automatic', driver: 'testing', device } }, []);
    }
    for (const layer of layers) merge(layer, []);
    for (const [key, state] of Object.entries(this.#modes)) {
      const path = ['bootstrap', 'dcs', key];
      // Keep `quorum` when turning synchronous mode on, because `quorum` already enables it.
      if (state === undefined || (state && document.getIn(path) === 'quorum')) continue;
      document.setIn(path, state);
    }
    const merged = document.toString({ lineWidth: 0, flowCollectionPadding: false });
    if (!this.isEmpty) this.#noteRest(node, yaml().parse(merged, YAML));
    return merged;
  }

  #noteRest(node: string, running: Settings): void {
    const given = patched(this.#given, this.#options.nodeOverrides?.[node] ?? {});
    for (const { path, kind } of unnamedDifferences(given, running, this.changes)) {
      // Report a dynamic setting that the lab added as Patroni's default. The added settings with
      // other values are listed in `ADDED`, and have been reported already.
      const isDefault = kind === 'added' && path.startsWith('bootstrap.dcs.');
      if (isDefault) this.#filter.note([path], 'default', BY_DEFAULT);
      else this.#filter.note([path], kind, "as in the lab's own file");
    }
  }
}

/** Throws on an unknown key in `overrides`, since a typo would silently test another setup. */
export function checkOverrides(overrides: Settings): void {
  const mistake = new UserConfig({ overrides }).changes.find(({ reason }) => reason === UNKNOWN);
  if (mistake !== undefined) throw labError(`${mistake.path}: ${UNKNOWN}`);
}

/** Throws if the lab would drop or replace this `key=value` of the dynamic configuration. */
export function checkSetting(setting: string, allowCommands = false): void {
  const at = setting.indexOf('=');
  const path = keysOf(`bootstrap.dcs.${setting.slice(0, at)}`);
  const overrides = nested(path, yaml().parse(setting.slice(at + 1), YAML));
  const { changes } = new UserConfig({ overrides, allowCommands });
  const change = changes.find(({ kind }) => kind !== 'added');
  if (change !== undefined) throw labError(`cannot set ${setting.slice(0, at)}: ${change.reason}`);
}

export function readConfig(path: string): Settings {
  const settings = readYaml(path);
  if (['bootstrap', 'postgresql', 'tags'].some((key) => key in settings) && !('ttl' in settings)) {
    return settings;
  }
  throw labError(
    `cannot read ${path}: expected a patroni.yml; dynamic settings go under bootstrap.dcs`,
  );
}

/** Names the first no-break space outside comments and quotes, where it would change a meaning. */
export function findOddSpace(text: string): string | undefined {
  for (const [i, line] of text.split(/\r\n?|\n/).entries()) {
    const cause = oddSpaceIn(line.replace(/"[^"]*"|'[^']*'|(^|[ \t])#.*/g, ''));
    if (cause !== null) return `line ${i + 1} has a ${cause}, or put the value in quotes`;
  }
  return undefined;
}

/** Reads a file of Patroni or PostgreSQL, or one with variables or host names. */
export function readText(path: string): string {
  const text = decodedFile(path);
  const cause = findOddSpace(text);
  if (cause !== undefined) throw labError(`cannot read ${path}: ${cause}`);
  return text;
}

function decodedFile(path: string): string {
  try {
    return readTextFile(path, MIB).text;
  } catch (error) {
    if (error instanceof ValueError) throw labError(error.message);
    throw labError(`cannot read ${path}: ${errorMessage(error)}`);
  }
}

export function readYaml(path: string): Settings {
  const settings = parseYaml(path, readText(path), YAML);
  if (!isMapping(settings)) throw labError(`cannot read ${path}: expected a mapping of settings`);
  return settings;
}

export const describeChanges = (changes: readonly ConfigChange[]): string =>
  [...linesOn(changes), ''].join('\n');

/** Formats the changes, one line per kind and reason. `verbs` overrides the label of each kind. */
export function linesOn(changes: readonly ConfigChange[], verbs: Settings = {}): string[] {
  const groups = new Map<string, string[]>();
  for (const { path, kind, reason } of changes) {
    const head = `${verbs[kind] ?? kind.charAt(0).toUpperCase() + kind.slice(1)} (${reason})`;
    groups.getOrInsert(head, []).push(path);
  }
  return [...groups].map(([head, paths]) => `${head}: ${paths.join(', ')}`);
}
