/** Reads a scenario file. Every mistake is refused with its line, before anything starts. */

import { dirname, resolve } from 'node:path';
import { must } from '../../base/assert.ts';
import type { TextFile } from '../../config/text-file.ts';
import { parseDuration } from '../../go-forms/duration.ts';
import { checkOptions, type LabOptions, namesOf, type Settings } from '../config/options.ts';
import { checkOverrides, checkSetting } from '../config/user-config.ts';
import { ACTIONS, actionOf, parseStep, type Step } from '../faults/actions.ts';
import { CLIENT_KINDS, type ClientKind } from '../observe/record.ts';
import { CONDITIONS, type Condition } from './conditions.ts';
import { EXPECTATIONS, type Expectation, forClient } from './expectations.ts';
import { booleanOf, checkName, type Line, mappingOf, numberOf, Source, textOf } from './source.ts';

export type Options = Omit<LabOptions, 'dir'>;

type Instruction =
  | { readonly action: Step }
  | { readonly waitMs: number }
  | { readonly until: Condition; readonly withinMs: number };

export interface Scenario {
  readonly description: string;
  readonly options: Options;
  readonly steps: readonly (Line & Instruction)[];
  readonly settleMs: number;
  readonly expectations: readonly (Line & Expectation & { readonly limitMs: number })[];
}

const WITHIN = '2m';
const SETTLE = '2m';
const TIME_MS_MAX = 3_600_000;

const firstWord = (text: string): string => text.split(' ')[0] ?? '';

/**
 * The keys under `lab`. Programs and `allow-commands` can be set only by flags, so that an
 * untrusted scenario cannot run commands.
 */
const LAB_KEYS: Readonly<Record<string, (value: unknown, directory: string) => Options>> = {
  nodes: (value) => ({ nodes: numberOf(value) }),
  members: (value) => ({ members: numberOf(value) }),
  dcs: (value) => ({ dcs: textOf(value) }),
  tls: (value) => ({ tls: booleanOf(value) }),
  failsafe: (value) => ({ failsafe: booleanOf(value) }),
  sync: (value) => ({ sync: booleanOf(value) }),
  haproxy: (value) => ({ haproxy: booleanOf(value) }),
  sites(value) {
    if (typeof value !== 'object') return { sites: String(value) };
    const sites = Object.entries(mappingOf(value)).map(([site, names]) => `${site}=${names}`);
    return { sites: sites.join('/') };
  },
  config: (value, directory) =>
    typeof value === 'string'
      ? { config: resolve(directory, value) }
      : { overrides: overridesOf(value) },
  'node-config'(value) {
    const entries = Object.entries(mappingOf(value)).map(([node, one]) => [node, overridesOf(one)]);
    return { nodeOverrides: Object.fromEntries(entries) };
  },
};

function overridesOf(value: unknown): Settings {
  const overrides = mappingOf(value);
  checkOverrides(overrides);
  return overrides;
}

/** Parses and validates a scenario. `flags` override the lab options in the file. */
export function parseScenario(file: TextFile, flags: Options = {}): Scenario {
  const source = new Source(file);
  source.mapping([], ['description', 'lab', 'steps', 'settle', 'expect']);
  const options = optionsIn(source, flags);
  const steps = source.list('steps', (text) => instructionOf(text, options));
  source.read(['steps', steps.length - 1], () => checkLast(steps.at(-1)));
  return {
    description: source.read(['description'], (value) => textOf(value ?? '').trim()),
    options,
    steps,
    settleMs: source.read(['settle'], (value) => timeOf(value ?? SETTLE)),
    expectations: source.list('expect', (text) => expectationOf(text, options)),
  };
}

function optionsIn(source: Source, flags: Options): Options {
  checkOptions(flags);
  const given = source.mapping(['lab'], Object.keys(LAB_KEYS));
  let options = flags;
  for (const [key, read] of Object.entries(LAB_KEYS)) {
    // With `--config`, ignore the scenario's own `config`. Merging the two could override, and so
    // hide, a bad setting in the user's file.
    if (!(key in given) || (key === 'config' && flags.config !== undefined)) continue;
    source.read(['lab', key], (value) => {
      options = { ...read(value, dirname(source.file.name)), ...options };
      checkOptions(options);
    });
  }
  source.read(['lab', 'sites'], () => namesOf(options));
  return options;
}

function instructionOf(text: string, options: Options): Instruction {
  const [word = '', ...args] = text.split(' ');
  checkName('step', word, [...ACTIONS.map(({ use }) => firstWord(use)), 'wait', 'until']);
  if (word === 'wait') {
    if (args.length !== 1) throw new Error('usage: wait <time>');
    return { waitMs: timeOf(args[0]) };
  }
  if (word !== 'until') {
    const action = parseStep(text, namesOf(options));
    if (word === 'set') checkSetting(args.join(), options.allowCommands);
    return { action };
  }
  const [, name = '', time = WITHIN] = /^until (\S+)(?: within (\S+))?$/.exec(text) ?? [];
  if (name === '') throw new Error('usage: until <condition> [within <time>]');
  checkName('condition', name, Object.keys(CONDITIONS));
  return { until: must(CONDITIONS[name], 'a known condition'), withinMs: timeOf(time) };
}

/**
 * Throws if the last step injects a fault without a duration. The scenario would then be evaluated
 * before Patroni's leader key expires, and so before any failover.
 */
function checkLast(step: Instruction | undefined): void {
  if (step === undefined || !('action' in step) || step.action.forMs !== undefined) return;
  if (actionOf(step.action.action).inject === undefined) return;
  throw new Error('the scenario would end before this has an effect; add a "wait" or "until" step');
}

function expectationOf(text: string, options: Options): Expectation & { limitMs: number } {
  const [, head = text, client] = /^(.*) for (\S+)$/.exec(text) ?? [];
  const [word = '', ...args] = head.split(' ');
  const names = EXPECTATIONS.map(({ use }) => firstWord(use));
  checkName('expectation', word, names);
  const expectation = must(EXPECTATIONS[names.indexOf(word)], 'a known expectation');
  const { use } = expectation;
  if (args.length !== use.split(' ').length - 1) throw new Error(`usage: ${use}`);
  const limitMs = timeOf(args[0] ?? '0s');
  if (client === undefined) return { ...expectation, limitMs };
  checkName('client', client, CLIENT_KINDS);
  if (/leader|rejoin/.test(expectation.topic)) throw new Error(`${word} is not about a client`);
  if (client === 'haproxy' && !options.haproxy) throw new Error('this client needs --haproxy');
  return { ...forClient(expectation, client as ClientKind), limitMs };
}

function timeOf(value: unknown): number {
  const ms = typeof value === 'string' ? parseDuration(value) : null;
  if (ms !== null && ms >= 0 && ms <= TIME_MS_MAX) return ms;
  throw new Error('expected a time of up to 1h with its unit, such as 15s');
}
