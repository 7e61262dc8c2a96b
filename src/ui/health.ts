/**
 * Polls the state of the cluster. Behind a load balancer each response may come from another
 * member, so figures are compared only with earlier ones of the same member.
 */

import { useRef, useState } from 'preact/hooks';
import type { Gateway, Status } from './gateway.ts';
import { type Query, useQuery } from './query.tsx';
import {
  bestReport,
  type Connections,
  nameOf,
  noQuorumText,
  type ReachedMember,
  reached,
} from './reach.ts';

const STATUS_EVERY_MS = 1000;
const MEMBERS_EVERY_MS = 2000;
/** Limit: the number of status samples kept. */
export const SAMPLES_MAX = 120;
/** One of this many earlier responses may stand in for that of a member that is cut off. */
const RECENT = 10;

export interface Sample {
  readonly atMs: number;
  readonly status: Status;
}

export interface Reach {
  readonly members: readonly ReachedMember[];
  /** The member whose connections decide which are reachable. */
  readonly reporterId: string;
}

export interface Health {
  readonly status: Status | null;
  /** The store's revisions per second, oldest first. */
  readonly rates: readonly number[];
  /** Whether the page's address responds. If not, the other fields are stale. */
  readonly isReachable: boolean;
  readonly reach: Query<Reach>;
  /** The members that have recently responded at the page's address. */
  readonly servers: readonly ReachedMember[];
  /** Returns "This member", or the member's name if several serve the page. */
  readonly subjectOf: (id: string) => string;
  /** `healthy`, `unknown`, or the most severe problem. */
  readonly state: string;
  /** Says why no request can be served. */
  readonly outage: string | null;
  /** The error of the last attempt to confirm the quorum. */
  readonly errorText: string | null;
}

export function useHealth(gateway: Gateway): Health {
  const [samples, setSamples] = useState<readonly Sample[]>([]);
  const sample = async (): Promise<true> => {
    const status = await gateway.status();
    setSamples((last) => [...last, { atMs: performance.now(), status }].slice(-SAMPLES_MAX));
    return true;
  };
  const reports = useRef<readonly Connections[]>([]);
  const readReach = async (): Promise<Reach> => {
    const members = await gateway.members();
    const sole = members.length === 1 ? members[0] : undefined;
    const latest = sole ? { memberId: sole.id, peers: new Set<string>() } : await gateway.metrics();
    const best = bestReport(members, latest, reports.current);
    reports.current = [...reports.current, latest].slice(-RECENT);
    const all = reached(members, best);
    gateway.cutOffIds = new Set(all.filter(({ isReachable }) => !isReachable).map(({ id }) => id));
    return { members: all, reporterId: best.memberId };
  };
  // The queries are separate, because a confirmation hangs while there is no quorum.
  const sampling = useQuery(sample, gateway, STATUS_EVERY_MS);
  const quorum = useQuery(() => gateway.confirmQuorum(), gateway, MEMBERS_EVERY_MS);
  const reach = useQuery(readReach, gateway, MEMBERS_EVERY_MS);

  const members = reach.data?.members ?? [];
  const answers = [...samples.map(({ status }) => status), ...reports.current];
  const servers = members.filter(({ id }) => answers.some(({ memberId }) => memberId === id));
  const subjectOf = (id: string): string => {
    const member = servers.length > 1 ? servers.find((one) => one.id === id) : undefined;
    return member === undefined ? 'This member' : `Member ${nameOf(member)}`;
  };
  const current = reach.errorText === null ? reach.data : null;
  const isConnected = ({ status }: Sample): boolean =>
    current?.members.find(({ id }) => id === status.memberId)?.isReachable !== false;
  const status = (samples.slice(-RECENT).findLast(isConnected) ?? samples.at(-1))?.status ?? null;
  const noLeader = status?.leader === '0' ? `${subjectOf(status.memberId)} has no leader.` : null;
  const noQuorum = current && noQuorumText(subjectOf(current.reporterId), current.members);
  const stateOf = (): string => {
    if (sampling.errorText !== null) return 'unreachable';
    if (noLeader !== null) return 'no leader';
    if (noQuorum !== null) return 'no quorum';
    if (status?.alarms.length) return 'alarm';
    if (current?.members.some(({ isReachable }) => !isReachable)) return 'degraded';
    return current && quorum.data && quorum.errorText === null ? 'healthy' : 'unknown';
  };
  return {
    status,
    rates: ratesOf(samples.filter(isConnected)),
    isReachable: sampling.errorText === null,
    reach,
    servers,
    subjectOf,
    state: stateOf(),
    outage: sampling.errorText ?? noQuorum ?? noLeader,
    errorText: quorum.errorText,
  };
}

/** Returns the revisions per second from each sample to the next one of the same member. */
function ratesOf(samples: readonly Sample[]): readonly number[] {
  const last = new Map<string, Sample>();
  return samples.flatMap(({ atMs, status }) => {
    const before = last.get(status.memberId);
    last.set(status.memberId, { atMs, status });
    if (before === undefined) return [];
    const seconds = Math.max(0.001, (atMs - before.atMs) / 1000);
    return Math.max(0, status.revision - before.status.revision) / seconds;
  });
}
