// The package managers take a later release for an upgrade. Needs dpkg and rpm.
import { execFileSync, spawnSync } from 'node:child_process';
import { expect, it } from 'vitest';
import manifest from '../../package.json' with { type: 'json' };
import { VERSION } from './package-files.ts';

const OLDER = VERSION.replace(manifest.version, '0.9.0');
const NEWER = VERSION.replace(manifest.version, '0.10.0');

it('dpkg orders the deb of 0.10.0 after that of 0.9.0', () => {
  expect(spawnSync('dpkg', ['--compare-versions', NEWER, 'gt', OLDER]).status).toBe(0);
  expect(spawnSync('dpkg', ['--compare-versions', OLDER, 'gt', NEWER]).status).toBe(1);
});

it('rpm orders the RPM of 0.10.0 after that of 0.9.0', () => {
  const macro = `%[v"${NEWER}" > v"${OLDER}"] %[v"${OLDER}" > v"${NEWER}"]`;
  expect(execFileSync('rpm', ['--eval', macro], { encoding: 'utf8' })).toBe('1 0\n');
});
