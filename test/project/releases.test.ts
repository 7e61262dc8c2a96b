// The table of releases is complete, and the tests order versions by their numbers.
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { PACKAGE_VERSION } from '../../src/base/version.ts';
import { commitOf, PREVIOUS_RELEASE, RELEASES } from '../support/releases.mjs';
import { compareVersions } from '../support/versions.ts';

it('the table of releases has those of the changelog, oldest first', () => {
  const changelog = readFileSync(new URL('../../CHANGELOG.md', import.meta.url), 'utf8');
  const listed = changelog.match(/(?<=^## )\d\S+/gm) ?? [];
  // A release cannot contain its own commit, so its row is added afterwards.
  expect([...new Set([...RELEASES, PACKAGE_VERSION])]).toEqual(listed.toSorted(compareVersions));
});

it('a release is found by its version or commit, and an unknown version is refused', () => {
  const commit = commitOf(PREVIOUS_RELEASE);
  expect(commit).toMatch(/^[\da-f]{7,}$/);
  expect(commitOf(commit)).toBe(commit);
  expect(() => commitOf('0.0.1')).toThrow('0.0.1 is not a release');
});

it('0.10.0 sorts after 0.9.0', () => {
  expect(['0.10.0', '0.9.0', '0.1.0'].sort(compareVersions)).toEqual(['0.1.0', '0.9.0', '0.10.0']);
});
