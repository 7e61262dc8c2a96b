// The kinds of entry in the table of settings, and the check of an effect.
import { expect } from 'vitest';
import { type FlagName, settingName } from '../../../src/config/flags.ts';
import type { EtcdOptions } from '../../../src/index.ts';
import { KIT_NAMES } from '../../../src/kit/embed/options.ts';

/** Starts a member with the one setting in `setting`, and returns what is seen from outside. */
export type Observer = (setting: EtcdOptions) => Promise<unknown>;
type Case = readonly [value: unknown, seen: unknown];

export interface Effect {
  readonly kind: 'effect' | 'medium effect' | 'real-time effect';
  readonly observe: Observer;
  readonly cases: readonly Case[];
}

export type Entry =
  | Effect
  | { readonly kind: 'tested elsewhere'; readonly file: string; readonly title: string }
  | { readonly kind: 'no effect'; readonly reason: string };

export type Table = Readonly<Record<FlagName, Entry | readonly [Entry, ...Entry[]]>>;

export function effect(observe: Observer, ...cases: [Case, Case, ...Case[]]): Effect {
  return { kind: 'effect', observe, cases };
}

/** An effect that the medium suite checks, to keep `npm test` short. It must not guard access. */
export function mediumEffect(...given: Parameters<typeof effect>): Effect {
  return { ...effect(...given), kind: 'medium effect' };
}

/** An effect that needs real waiting. The medium suite checks these concurrently. */
export function realTimeEffect(...given: Parameters<typeof effect>): Effect {
  return { ...effect(...given), kind: 'real-time effect' };
}

/** Names a test that fails if the member ignores the setting. */
export function testedIn(file: string, title: string): Entry {
  return { kind: 'tested elsewhere', file, title };
}

export function noEffect(reason: string): Entry {
  return { kind: 'no effect', reason };
}

/** Rejects unless each value gives its expected result, and the first two results differ. */
export async function checkEffect(flag: FlagName, { kind, observe, cases }: Effect): Promise<void> {
  const run = async ([value]: Case): Promise<Case> => [
    value,
    await observe({ [KIT_NAMES[settingName(flag)] ?? settingName(flag)]: value }),
  ];
  const results: Case[] = [];
  if (kind === 'real-time effect') results.push(...(await Promise.all(cases.map(run))));
  else for (const one of cases) results.push(await run(one));
  expect(results).toEqual(cases);
  expect(results[0]?.[1], 'the values must make a difference').not.toEqual(results[1]?.[1]);
}
