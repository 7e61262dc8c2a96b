/**
 * The versions this server claims. etcd's clients and peers switch features by these, so they are
 * dotted integers only (Patroni parses each part as a number).
 */

import manifest from '../../package.json' with { type: 'json' };

/** The etcd release whose behaviour is matched. */
export const SERVER_VERSION = '3.7.5';
/** The lowest cluster version this member can join. */
export const MIN_CLUSTER_VERSION = '3.0.0';

/** The name and version of this package. The build copies the version from package.json. */
export const PACKAGE_NAME = 'etcd-node';
export const PACKAGE_VERSION: string = manifest.version;
/** The format of the backend that this release writes (`docs/internals/storage.md`). */
export const STORAGE_FORMAT = 3;

/** Starts with "Not provided", as the Git SHA of an etcd built without its build script does. */
export const GIT_SHA = `Not provided (${PACKAGE_NAME} ${PACKAGE_VERSION})`;

/** Maps Node's `process.arch` to Go's GOARCH. */
export function goArch(arch: string): string {
  const names: Readonly<Record<string, string>> = { x64: 'amd64', ia32: '386', ppc64: 'ppc64le' };
  return names[arch] ?? arch;
}

export interface Version {
  readonly major: number;
  readonly minor: number;
  readonly patch: number;
}

/** Parses a semantic version, ignoring pre-release and build suffixes. `null` if it is invalid. */
export function parseVersion(text: string): Version | null {
  const match = /^v?(\d+)\.(\d+)\.(\d+)(?:[-+][0-9A-Za-z.+-]+)?$/.exec(text);
  if (match === null) return null;
  return { major: Number(match[1]), minor: Number(match[2]), patch: Number(match[3]) };
}

/** Compares major and minor versions only. The result is negative if `a` is older. */
export function compareMinor(a: Version, b: Version): number {
  return a.major - b.major || a.minor - b.minor;
}

/** Whether Go's etcd of this version has dropped the v2 store. */
export function lacksV2(version: string): boolean {
  const parsed = parseVersion(version);
  return parsed !== null && compareMinor(parsed, { major: 3, minor: 6, patch: 0 }) >= 0;
}

/**
 * Whether a cluster of this version may have a member older than etcd `3.minor`. That includes a
 * cluster whose version is not set yet.
 */
export function isBefore(cluster: string, minor: number): boolean {
  const version = parseVersion(cluster);
  return version === null || compareMinor(version, { major: 3, minor, patch: 0 }) < 0;
}

/** Formats a cluster version. As in etcd, its patch number is always 0. */
export function clusterVersionText({ major, minor }: Version): string {
  return `${major}.${minor}.0`;
}

/** The previous minor version, which is the only downgrade target that etcd allows. */
export function oneMinorBelow({ major, minor }: Version): Version {
  return { major, minor: minor - 1, patch: 0 };
}

/** Why this server cannot be part of a cluster of that version; `null` when it can. */
export function clusterVersionProblem(cluster: string): string | null {
  const version = parseVersion(cluster);
  const own = parseVersion(SERVER_VERSION);
  if (version === null || own === null || compareMinor(own, version) >= 0) return null;
  return 'invalid downgrade; server version is lower than determined cluster version';
}
