/** The HTTP headers that identify a member in peer requests, and their validation. */

import type { IncomingHttpHeaders } from 'node:http';
import { must } from '../base/assert.ts';
import { type ClusterId, hexId, type MemberId } from '../base/types.ts';
import { compareMinor, parseVersion, type Version } from '../base/version.ts';
import type { PeerContext } from './context.ts';

type Identity = Pick<
  PeerContext,
  'memberId' | 'clusterId' | 'peerUrls' | 'serverVersion' | 'minClusterVersion'
>;

export function requestHeaders(self: Identity): Record<string, string> {
  return {
    'X-Server-From': hexId(self.memberId),
    'X-Server-Version': self.serverVersion,
    'X-Min-Cluster-Version': self.minClusterVersion,
    'X-Etcd-Cluster-ID': hexId(self.clusterId),
    'X-PeerURLs': self.peerUrls.join(','),
  };
}

/** The version that etcd assumes for a peer that sends no version header. */
const DEFAULT_VERSION = '2.0.0';

export const INCOMPATIBLE_VERSION = 'incompatible version';
export const CLUSTER_ID_MISMATCH = 'cluster ID mismatch';
export const MEMBER_REMOVED = 'the member has been permanently removed from the cluster';

/** Set on `/version` responses by members that support joint consensus (only etcd-node). */
export const JOINT_CHANGES_HEADER = 'X-Etcd-Joint-Changes';
/** Set on `/version` responses by etcd-node with a v2 store: `data`, `empty` or `incomplete`. */
export const V2_STORE_HEADER = 'X-Etcd-V2-Store';
/**
 * A member sets this to `true` on its stream requests. The member thereby promises to drop
 * forwarded proposals that are bound to any term but its current one (see `replica/proposals.ts`).
 */
export const PROPOSAL_TERMS_HEADER = 'X-Etcd-Proposal-Terms';

/** Returns a header's value, or '' if it is missing. etcd does not send repeated headers. */
export function headerOf(headers: IncomingHttpHeaders, name: string): string {
  const value = headers[name];
  return (Array.isArray(value) ? value[0] : value) ?? '';
}

interface RemoteVersions {
  readonly server: Version;
  readonly minCluster: Version;
}

/**
 * Parses a peer's server version and minimum cluster version. Returns `null` if either is
 * malformed, in which case etcd closes the connection.
 */
export function remoteVersions(headers: IncomingHttpHeaders): RemoteVersions | null {
  const server = parseVersion(headerOf(headers, 'x-server-version') || DEFAULT_VERSION);
  const minCluster = parseVersion(headerOf(headers, 'x-min-cluster-version') || DEFAULT_VERSION);
  return server === null || minCluster === null ? null : { server, minCluster };
}

/** Returns why the versions are incompatible, or `null`. Patch versions are ignored. */
export function versionProblem(
  self: Pick<Identity, 'serverVersion' | 'minClusterVersion'>,
  remote: RemoteVersions,
): string | null {
  const own = must(parseVersion(self.serverVersion), 'the local version is valid');
  const min = must(parseVersion(self.minClusterVersion), 'the lowest version is valid');
  if (compareMinor(remote.server, min) < 0) return 'remote version is too low';
  if (compareMinor(own, remote.minCluster) < 0) return 'local version is too low';
  return null;
}

/** The first version that has both kinds of streams. */
const STREAMS_SINCE: Version = { major: 2, minor: 1, patch: 0 };

export function hasStreams(headers: IncomingHttpHeaders): boolean {
  const version = parseVersion(headerOf(headers, 'x-server-version') || DEFAULT_VERSION);
  return version !== null && compareMinor(version, STREAMS_SINCE) >= 0;
}

/** Parses like Go's `ParseUint` with base 16. Returns `null` for invalid input. */
export function parseHexId(text: string): MemberId | null {
  if (!/^[0-9a-fA-F]+$/.test(text)) return null;
  const digits = text.replace(/^0+(?=.)/, '');
  return digits.length > 16 ? null : (BigInt(`0x${digits}`) as MemberId);
}

export function parseClusterId(text: string): ClusterId | null {
  return parseHexId(text) as bigint | null as ClusterId | null;
}

/** A member's request for a Raft stream from the member `to`. */
export interface Call {
  readonly clusterId: ClusterId;
  readonly from: MemberId;
  readonly to: MemberId;
  /** The caller's peer URLs, if the request includes them. */
  readonly peerUrls: readonly string[];
}

/** Parses a stream request's headers. Returns `null` for other requests, which lack `X-Raft-To`. */
export function callOf(headers: IncomingHttpHeaders): Call | null {
  const clusterId = parseClusterId(headerOf(headers, 'x-etcd-cluster-id'));
  const from = parseHexId(headerOf(headers, 'x-server-from'));
  const to = parseHexId(headerOf(headers, 'x-raft-to'));
  if (clusterId === null || from === null || to === null) return null;
  const urls = headerOf(headers, 'x-peerurls').split(',');
  return { clusterId, from, to, peerUrls: arePeerUrls(urls) ? urls : [] };
}

/** Whether every URL is valid, has a supported scheme and has no path. */
export function arePeerUrls(urls: readonly string[]): boolean {
  return urls.every((url) => /^(https?|unixs?):\/\/[^/\s]+$/.test(url) && URL.canParse(url));
}

/**
 * The responder's ID on `/members` (etcd-node only), so a member can detect that it called itself.
 */
export const MEMBER_ID_HEADER = 'X-Etcd-Member-ID';
