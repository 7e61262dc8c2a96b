import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import * as version from './version.ts';

it('the newest changelog entry names the current package version and storage format', () => {
  const text = readFileSync(new URL('../../CHANGELOG.md', import.meta.url), 'utf8');
  const newest = /^## (\d\S*)\n\n.*?Storage format (\d+)/m.exec(text);
  expect(newest?.slice(1)).toEqual([version.PACKAGE_VERSION, String(version.STORAGE_FORMAT)]);
});

it('the server version and the minimum cluster version have the form major.minor.patch', () => {
  for (const claimed of [version.SERVER_VERSION, version.MIN_CLUSTER_VERSION]) {
    expect(claimed).toMatch(/^\d+\.\d+\.\d+$/);
  }
});

describe('versions', () => {
  it('are parsed strictly, ignoring pre-release and build suffixes', () => {
    expect(version.parseVersion('3.4.23')).toEqual({ major: 3, minor: 4, patch: 23 });
    expect(version.parseVersion('v3.8.0-alpha.0+x')).toEqual({ major: 3, minor: 8, patch: 0 });
    for (const text of ['', 'not_decided', '3.4', '3.4.x', '3.4.0.1', ' 3.4.0']) {
      expect(version.parseVersion(text)).toBeNull();
    }
  });

  it("of a cluster are rejected if newer than the server's minor version", () => {
    expect(version.clusterVersionProblem('3.7.0')).toBeNull();
    expect(version.clusterVersionProblem('3.4.0')).toBeNull();
    expect(version.clusterVersionProblem('')).toBeNull();
    const refused = 'invalid downgrade; server version is lower than determined cluster version';
    expect(version.clusterVersionProblem('3.8.0')).toBe(refused);
    expect(version.clusterVersionProblem('3.10.0')).toBe(refused);
    expect(version.clusterVersionProblem('4.0.0')).toBe(refused);
  });
});
