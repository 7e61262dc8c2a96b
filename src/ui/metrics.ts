/**
 * What the web UI reads from /metrics. Each response names its member, because a load balancer may
 * pass it to another member than the status request.
 */

const SERVER_ID = /^etcd_server_id\{server_id="([0-9a-f]+)"\} 1$/m;
/** Matches the request counters, which have one line per method and status code. */
const HANDLED = /^grpc_server_handled_total\{.*grpc_method="(\w+)".*\} (\S+)$/gm;
const ACTIVE_PEER = /^etcd_network_active_peers\{.*Remote="([0-9a-f]+)".*\} 1$/gm;

export interface Metrics {
  readonly memberId: string;
  readonly hasLeader: boolean;
  /** The IDs of the other members that this one can reach. */
  readonly peers: ReadonlySet<string>;
  /** The number of client requests that the member has handled, by method. */
  readonly requests: ReadonlyMap<string, number>;
}

export function metricsOf(text: string): Metrics {
  const id = SERVER_ID.exec(text)?.[1];
  if (id === undefined) throw new Error('Cannot read /metrics: it names no member');
  const requests = new Map<string, number>();
  for (const [, method = '', count = ''] of text.matchAll(HANDLED)) {
    requests.set(method, (requests.get(method) ?? 0) + Number(count));
  }
  return {
    memberId: decimal(id),
    hasLeader: !/^etcd_server_has_leader 0$/m.test(text),
    peers: new Set(Array.from(text.matchAll(ACTIVE_PEER), ([, hex = '']) => decimal(hex))),
    requests,
  };
}

function decimal(hex: string): string {
  return String(BigInt(`0x${hex}`));
}
