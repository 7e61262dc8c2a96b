/** The cluster view: members, leader, database size and request rates, as this member sees them. */

import { useRef } from 'preact/hooks';
import type { Gateway, Status } from './gateway.ts';
import { Fact } from './parts.tsx';
import { Progress, type Query, useQuery } from './query.tsx';
import { type ReachedMember, toleranceText } from './reach.ts';
import { sizeOf } from './value.tsx';

const EVERY_MS = 3000;
/** Limit: the number of methods shown, busiest first. */
const METHODS_MAX = 8;
const CHART_WIDTH = 600;
const CHART_HEIGHT = 80;

export interface Sample {
  readonly atMs: number;
  readonly status: Status;
}

/** Limit: the number of status samples kept. One is taken every second. */
export const SAMPLES_MAX = 120;

interface ClusterViewProps {
  readonly gateway: Gateway;
  readonly samples: readonly Sample[];
  /** Whether the member that serves the web UI responds. If not, the other props are stale. */
  readonly isReachable: boolean;
  readonly members: Query<readonly ReachedMember[]>;
}

export function ClusterView({ gateway, samples, isReachable, members: query }: ClusterViewProps) {
  const { data: members, errorText } = query;
  const status = samples.at(-1)?.status;
  if (status === undefined) return null;
  return (
    <section class="pane wide" aria-label="Cluster">
      <Progress of={query} />
      <h2>Members</h2>
      <table>
        <thead>
          <tr>
            <th>Name</th>
            <th>ID</th>
            <th>Raft</th>
            <th>Clients</th>
            <th>Peers</th>
          </tr>
        </thead>
        <tbody>
          {members?.map((member) => (
            <tr key={member.id}>
              <td>
                {member.name || <span class="dim">not started</span>}
                {member.id === status.memberId && <span class="dim"> (this one)</span>}
              </td>
              <td data-name="Id">
                <code>{BigInt(member.id).toString(16)}</code>
              </td>
              <td>
                {isReachable ? (
                  <Role member={member} leader={status.leader} />
                ) : (
                  <LostRole isOwn={member.id === status.memberId} />
                )}
              </td>
              <td data-name="Clients">{member.clientUrls.join(' ')}</td>
              <td data-name="Peers">{member.peerUrls.join(' ')}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {isReachable && members !== null && errorText === null && (
        <p class={members.every((member) => member.isReachable) ? 'dim' : 'bad'}>
          {toleranceText(members)}
        </p>
      )}
      {isReachable && <Figures gateway={gateway} samples={samples} status={status} />}
    </section>
  );
}

interface FiguresProps extends Pick<ClusterViewProps, 'gateway' | 'samples'> {
  readonly status: Status;
}

function Figures({ gateway, samples, status }: FiguresProps) {
  return (
    <>
      <h2>Writes</h2>
      <Chart samples={samples} />
      <Requests gateway={gateway} />
      <h2>This member</h2>
      <Space status={status} />
      <dl class="facts">
        <Fact name="etcd">{status.version}</Fact>
        <Fact name="revision">{status.revision.toLocaleString()}</Fact>
        <Fact name="raft term">{status.raftTerm.toLocaleString()}</Fact>
        <Fact name="raft index">{status.raftIndex.toLocaleString()}</Fact>
        <Fact name="applied">{status.applied.toLocaleString()}</Fact>
      </dl>
    </>
  );
}

function Role({ member, leader }: { member: ReachedMember; leader: string }) {
  if (!member.isReachable) return <b class="bad">unreachable{member.isLearner && ' learner'}</b>;
  if (member.id === leader) return <b class="good">leader</b>;
  return <>{member.isLearner ? 'learner' : 'follower'}</>;
}

/** The role shown while the web UI's own member is unreachable, which leaves the others unknown. */
function LostRole({ isOwn }: { isOwn: boolean }) {
  return isOwn ? <b class="bad">unreachable</b> : <span class="dim">unknown</span>;
}

/** Shows the request rate per method since the last poll, including the web UI's own requests. */
function Requests({ gateway }: { gateway: Gateway }) {
  const last = useRef<{ atMs: number; counts: ReadonlyMap<string, number> } | null>(null);
  const ask = async (): Promise<readonly (readonly [string, number])[]> => {
    const counts = await gateway.requests();
    const atMs = performance.now();
    const before = last.current ?? { atMs, counts };
    last.current = { atMs, counts };
    const seconds = Math.max(1, (atMs - before.atMs) / 1000);
    return [...counts]
      .map(
        ([method, count]) =>
          [method, (count - (before.counts.get(method) ?? 0)) / seconds] as const,
      )
      .filter(([, rate]) => rate > 0)
      .sort(([, a], [, b]) => b - a)
      .slice(0, METHODS_MAX);
  };
  const { data: rates, errorText } = useQuery(ask, gateway, EVERY_MS);
  if (rates === null || rates.length === 0 || errorText !== null) return null;
  return (
    <>
      <h2>Requests per second</h2>
      <dl class="facts">
        {rates.map(([method, rate]) => (
          <Fact key={method} name={method}>
            {rate < 10 ? rate.toFixed(1) : Math.round(rate).toLocaleString()}
          </Fact>
        ))}
      </dl>
    </>
  );
}

function Space({ status: { bytes, bytesInUse, bytesMax } }: { status: Status }) {
  return (
    <p>
      <meter min={0} max={bytesMax} high={bytesMax * 0.8} value={bytes} /> {sizeOf(bytes)} of{' '}
      {sizeOf(bytesMax)}, {sizeOf(bytesInUse)} in use
    </p>
  );
}

/** Returns the revisions per second between consecutive samples. */
export function ratesOf(samples: readonly Sample[]): readonly number[] {
  return samples.slice(1).map(({ atMs, status }, i) => {
    const before = samples[i] ?? { atMs, status };
    const seconds = Math.max(0.001, (atMs - before.atMs) / 1000);
    return Math.max(0, status.revision - before.status.revision) / seconds;
  });
}

function Chart({ samples }: { samples: readonly Sample[] }) {
  const rates = ratesOf(samples);
  const max = Math.max(1, ...rates);
  const step = CHART_WIDTH / (SAMPLES_MAX - 1);
  const points = rates.map((rate, i) => {
    const x = CHART_WIDTH - (rates.length - 1 - i) * step;
    return `${x.toFixed(1)},${(CHART_HEIGHT - 1 - (rate / max) * (CHART_HEIGHT - 2)).toFixed(1)}`;
  });
  const first = (CHART_WIDTH - (rates.length - 1) * step).toFixed(1);
  return (
    <figure>
      <svg viewBox={`0 0 ${CHART_WIDTH} ${CHART_HEIGHT}`} preserveAspectRatio="none" role="img">
        <title>Revisions per second in the last two minutes</title>
        <polygon
          points={`${points.join(' ')} ${CHART_WIDTH},${CHART_HEIGHT} ${first},${CHART_HEIGHT}`}
        />
        <polyline points={points.join(' ')} />
      </svg>
      <figcaption>
        {Math.round(rates.at(-1) ?? 0).toLocaleString()} revisions/s, at most{' '}
        {Math.round(max).toLocaleString()} in the last two minutes
      </figcaption>
    </figure>
  );
}
