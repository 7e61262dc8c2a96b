/** The cluster view: members, leader, database size and request rates, as this member sees them. */

import { useRef } from 'preact/hooks';
import type { Gateway, Status } from './gateway.ts';
import { type Health, SAMPLES_MAX } from './health.ts';
import { Fact } from './parts.tsx';
import { Progress, useQuery } from './query.tsx';
import { nameOf, type ReachedMember, toleranceText } from './reach.ts';
import { sizeOf } from './value.tsx';

const EVERY_MS = 3000;
/** Limit: the number of methods shown, busiest first. */
const METHODS_MAX = 8;
const CHART_WIDTH = 600;
const CHART_HEIGHT = 80;

interface ClusterViewProps {
  readonly gateway: Gateway;
  readonly health: Health;
}

export function ClusterView({ gateway, health }: ClusterViewProps) {
  const { status, reach, isReachable, servers, subjectOf } = health;
  if (status === null) return null;
  const isOwn = (id: string): boolean => id === status.memberId && servers.length <= 1;
  return (
    <section class="pane wide" aria-label="Cluster">
      <Progress of={reach} />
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
          {reach.data?.members.map((member) => (
            <tr key={member.id}>
              <td>
                {member.name || <span class="dim">not started</span>}
                {isOwn(member.id) && <span class="dim"> (this one)</span>}
              </td>
              <td data-name="Id">
                <code>{BigInt(member.id).toString(16)}</code>
              </td>
              <td>
                {isReachable ? (
                  <Role member={member} leader={status.leader} />
                ) : (
                  <LostRole isOwn={isOwn(member.id)} />
                )}
              </td>
              <td data-name="Clients">{member.clientUrls.join(' ')}</td>
              <td data-name="Peers">{member.peerUrls.join(' ')}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {isReachable && reach.data !== null && reach.errorText === null && (
        <p class={reach.data.members.every((member) => member.isReachable) ? 'dim' : 'bad'}>
          {toleranceText(subjectOf(reach.data.reporterId), reach.data.members)}
        </p>
      )}
      {isReachable && <Figures gateway={gateway} health={health} status={status} />}
    </section>
  );
}

function Figures({ gateway, health, status }: ClusterViewProps & { status: Status }) {
  return (
    <>
      <h2>Writes</h2>
      <Chart rates={health.rates} />
      <Requests gateway={gateway} health={health} />
      <h2>{health.subjectOf(status.memberId)}</h2>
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

interface Counted {
  readonly atMs: number;
  readonly counts: ReadonlyMap<string, number>;
  /** The busiest methods since the member's poll before. */
  readonly rates: readonly (readonly [string, number])[];
}

function counted(counts: Counted['counts'], before: Counted | undefined): Counted {
  const atMs = performance.now();
  if (before === undefined) return { atMs, counts, rates: [] };
  const seconds = Math.max(1, (atMs - before.atMs) / 1000);
  const rates = [...counts]
    .map(
      ([method, count]) => [method, (count - (before.counts.get(method) ?? 0)) / seconds] as const,
    )
    .filter(([, rate]) => rate > 0)
    .sort(([, a], [, b]) => b - a);
  return { atMs, counts, rates: rates.slice(0, METHODS_MAX) };
}

/** Shows the request rates of each member that serves the page, including the page's own requests. */
function Requests({ gateway, health: { servers } }: ClusterViewProps) {
  const byMember = useRef(new Map<string, Counted>()).current;
  const ask = async (): Promise<void> => {
    const { memberId, requests } = await gateway.metrics();
    byMember.set(memberId, counted(requests, byMember.get(memberId)));
  };
  if (useQuery(ask, gateway, EVERY_MS).errorText !== null) return null;
  return servers.map((member) => {
    const rates = byMember.get(member.id)?.rates ?? [];
    if (rates.length === 0 || !member.isReachable) return null;
    return (
      <>
        <h2>Requests per second{servers.length > 1 && ` on ${nameOf(member)}`}</h2>
        <dl class="facts">
          {rates.map(([method, rate]) => (
            <Fact key={method} name={method}>
              {rate < 10 ? rate.toFixed(1) : Math.round(rate).toLocaleString()}
            </Fact>
          ))}
        </dl>
      </>
    );
  });
}

function Space({ status: { bytes, bytesInUse, bytesMax } }: { status: Status }) {
  return (
    <p>
      <meter min={0} max={bytesMax} high={bytesMax * 0.8} value={bytes} /> {sizeOf(bytes)} of{' '}
      {sizeOf(bytesMax)}, {sizeOf(bytesInUse)} in use
    </p>
  );
}

function Chart({ rates }: Pick<Health, 'rates'>) {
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
