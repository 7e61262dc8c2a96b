// Checks the table of settings, except for the effects that are left to the medium suite.
import { readFileSync } from 'node:fs';
import { expect, it, onTestFinished, vi } from 'vitest';
import { flagNames, settingName } from '../../../src/config/flags.ts';
import { warnOfIgnoredOptions } from '../../../src/kit/embed/ignored-options.ts';
import { checkEffect, effect } from './entry.ts';
import { entriesOf, table } from './table.ts';

it('the table has an entry for every setting', () => {
  expect(Object.keys(table).sort()).toEqual(flagNames);
});

it.each(entriesOf('effect'))('--%s takes effect', checkEffect);

it('an entry fails if its setting makes no difference, whatever it expects', async () => {
  const same = async () => 'same';
  await expect(checkEffect('name', effect(same, ['a', 'same'], ['b', 'other']))).rejects.toThrow();
  await expect(checkEffect('name', effect(same, ['a', 'same'], ['b', 'same']))).rejects.toThrow();
});

it.each(entriesOf('tested elsewhere'))('the test of --%s exists', (_flag, { file, title }) => {
  const source = readFileSync(new URL(`../../../${file}`, import.meta.url), 'utf8');
  const titles = source.matchAll(/(?:^ *it|\))\(\s*(['"])(.*?)\1,/gm);
  expect([...titles].map((match) => match[2])).toContain(title);
  expect(source).not.toMatch(/\b(it|describe)\.(skip|todo|fails)\b/);
});

it('the test kit warns of exactly the settings that have no effect', () => {
  const emit = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => emit.mockRestore());
  const settings = Object.fromEntries(flagNames.map((flag) => [settingName(flag), 'changed']));
  warnOfIgnoredOptions({ kit: {}, settings });
  const warnings = emit.mock.calls.map(([text]) => text);
  const warned = flagNames.filter((flag) =>
    warnings.includes(`option ${settingName(flag)} has no effect in etcd-node`),
  );
  const withoutEffect = entriesOf('no effect').map(([flag]) => flag);
  // A user who asks for SO_REUSEADDR gets it, and needs no warning.
  // In the kit, `logger` is a logger.
  const unwarned = ['socket-reuse-address', 'logger'];
  expect(warned).toEqual(withoutEffect.filter((flag) => !unwarned.includes(flag)));
});
