/** Draws an SVG chart of how many times better or worse than etcd's the main results are. */

import { shortfallsOf } from './faults/verdict.ts';
import { type Result, type Results, valuesOf } from './results.ts';
import { ROWS } from './rows.ts';
import { ratioOf } from './statistics.ts';

interface Section {
  readonly title: string;
  /** The figure of the lines that name none. Lower is better, unless it is `rate`. */
  readonly figure: string;
  readonly lines: readonly (readonly [row: string, label: string, figure?: string])[];
}

export const SECTIONS: readonly Section[] = [
  {
    title: 'Throughput of three members',
    figure: 'rate',
    lines: [
      ['page-put-1', 'Writes, 1 client'],
      ['page-put-leader', 'Writes to the leader, 1 000 clients'],
      ['page-put-all', 'Writes to all members, 1 000 clients'],
      ['page-range-1', 'Reads, 1 client'],
      ['page-range', 'Reads, 1 000 clients'],
      ['page-serializable-1', 'Serializable reads, 1 client'],
      ['page-serializable', 'Serializable reads, 1 000 clients'],
      ['three-put-1', 'Short run: writes, 1 client'],
      ['three-put-500', 'Short run: writes, 500 clients'],
      ['three-range-1', 'Short run: reads, 1 client'],
      ['three-stm', 'Short run: read-modify-write transactions'],
    ],
  },
  {
    title: 'Throughput of one member',
    figure: 'rate',
    lines: [
      ['put-1', 'Writes, 1 client'],
      ['put-1000', 'Writes, 1 000 clients'],
      ['put-large', 'Writes of 8 KiB'],
      ['range-1000', 'Reads, 1 000 clients'],
      ['progress', 'Reads of 5 MB', 'reads'],
      ['txn-put', 'Transactions of 8 writes'],
      ['txn-mixed', 'Transactions that read or write'],
      ['lease-keepalive', 'Lease renewals'],
      ['watch-create', 'Creating watches'],
      ['watch-events', 'Events to 1 000 watches'],
      ['watch-latency', 'Writes to a key with 100 watches'],
      ['watch-get', 'Watches catching up'],
      ['gateway', 'JSON writes', 'put'],
      ['gateway', 'JSON reads', 'range'],
      ['v2', 'v2 writes, against etcd 3.4', 'sets'],
      ['v2', 'v2 reads, against etcd 3.4', 'gets'],
    ],
  },
  {
    title: 'Latency (p99) of three members',
    figure: 'p99',
    lines: [
      ['page-put-1', 'Writes, 1 client'],
      ['page-put-all', 'Writes to all members, 1 000 clients'],
      ['page-range-1', 'Reads, 1 client'],
      ['page-range', 'Reads, 1 000 clients'],
      ['three-put-500', 'Short run: writes, 500 clients'],
    ],
  },
  {
    title: "A client's longest wait during a fault",
    figure: 'wait',
    lines: [
      ['failover-kill', 'The leader is killed'],
      ['hung-leader', "The leader's disk hangs, at a follower"],
      ['slow-800-all', 'Every disk takes 0.8 s to sync'],
      ['kill-all', 'All members crash and restart'],
      ['cpu-all', 'Each new member gets 5 % of a core'],
    ],
  },
  {
    title: 'Duration',
    figure: 'ms',
    lines: [
      ['start', 'First start, until the first write'],
      ['million', 'Restart with a million keys', 'restartMs'],
      ['join-snapshot', 'Joining from a snapshot, until it votes', 'voterMs'],
      ['join-log', 'Joining from the log, until it votes', 'voterMs'],
      ['take-over', "Restart on a data directory of Go's etcd"],
      ['etcdctl', 'One etcdctl command'],
    ],
  },
  {
    title: 'Peak memory',
    figure: 'rss',
    lines: [
      ['start', 'An empty store'],
      ['page-put-all', 'Writes to all members, 1 000 clients'],
      ['lease-keepalive', 'Lease renewals'],
      ['million', 'A million keys'],
    ],
  },
];

const [WIDTH, LEFT, TOP, ROW_HEIGHT] = [900, 310, 84, 20];
const TICKS = [1 / 16, 1 / 8, 1 / 4, 1 / 2, 1, 2, 4, 8];
const RUNS = [
  { prefix: 'cold.', name: 'just started (cold)', colour: '#0072b2', offset: -3 },
  { prefix: 'warm.', name: 'warmed up', colour: '#d55e00', offset: 3 },
  { prefix: '', name: 'not measured both ways', colour: '#555', offset: 0 },
];

/** The scale is logarithmic. A ratio beyond its ends is drawn at the edge. */
function xOf(ratio: number): number {
  const x = Math.round(LEFT + 320 + 72 * Math.log2(ratio));
  return Math.min(Math.max(x, LEFT + 8), WIDTH - 8);
}

/** A dot at the median of each run, on a line over the range of its rounds. */
function marksOf(result: Result, figure: string, isRate: boolean, y: number): string[] {
  if (result.failure !== undefined) return [`<text x="${LEFT + 8}" y="${y + 4}">failed</text>`];
  return RUNS.flatMap(({ prefix, colour, offset }) => {
    const ours = valuesOf(result, 0, prefix + figure);
    const etcd = valuesOf(result, 1, prefix + figure);
    if (etcd.length === 0) return [];
    const { median, min, max } = isRate ? ratioOf(ours, etcd) : ratioOf(etcd, ours);
    return [
      `<path d="M${xOf(min)} ${y + offset}H${xOf(max)}" stroke="${colour}"/>`,
      `<circle cx="${xOf(median)}" cy="${y + offset}" r="3.5" fill="${colour}"/>`,
    ];
  });
}

function tickLabel(tick: number): string {
  if (tick === 1) return 'equal';
  return tick > 1 ? `${tick}× better` : `${1 / tick}× worse`;
}

/** The chart has room for only a few faults, so this counts them all. */
export function faultSummary(results: Results): string {
  const faults = ROWS.flatMap(({ name, group }) => {
    const result = results[name];
    return group === 'faults' && result !== undefined ? result : [];
  });
  const worse = faults.filter((result) => shortfallsOf(result).length > 0).length;
  return `Of all ${faults.length} measured faults, etcd-node does worse in ${worse}.`;
}

export function chartOf(results: Results): string {
  const rows: string[] = [];
  let y = TOP;
  for (const section of SECTIONS) {
    rows.push(`<text x="10" y="${y + 4}" font-weight="bold">${section.title}</text>`);
    for (const [row, label, figure = section.figure] of section.lines) {
      const result = results[row];
      if (result === undefined) continue;
      y += ROW_HEIGHT;
      const marks = marksOf(result, figure, section.figure === 'rate', y);
      rows.push(
        `<text x="22" y="${y + 4}">${label}</text>`,
        `<path d="M${LEFT} ${y}H${WIDTH}" stroke="#e8e8e8"/>`,
        ...marks,
      );
    }
    y += 1.5 * ROW_HEIGHT;
  }
  const [top, bottom] = [TOP - 10, y - 18];
  const grid = TICKS.flatMap((tick) => [
    `<path d="M${xOf(tick)} ${top}V${bottom}" stroke="${tick === 1 ? '#333' : '#ddd'}"/>`,
    ...[top - 6, bottom + 14].map(
      (at) =>
        `<text x="${xOf(tick)}" y="${at}" text-anchor="middle" font-size="12">${tickLabel(tick)}</text>`,
    ),
  ]);
  const legend = RUNS.map(({ name, colour }) => `<tspan fill="${colour}">● ${name}</tspan>`);
  const title = "etcd-node compared with Go's etcd";
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${y + 32}"`,
    `  viewBox="0 0 ${WIDTH} ${y + 32}" font-family="sans-serif" font-size="13">`,
    `<title>${title}</title>`,
    '<rect width="100%" height="100%" fill="#fff"/>',
    `<path d="M${LEFT} ${top}H${xOf(1)}V${bottom}H${LEFT}" fill="#f7f7f7"/>`,
    `<text x="10" y="22" font-size="16" font-weight="bold">${title}</text>`,
    `<text x="10" y="42">${legend.join(' ')}</text>`,
    ...grid,
    ...rows,
    `<text x="10" y="${y + 22}">A dot is the median, and its line the range of the rounds. ${faultSummary(results)}</text>`,
    '</svg>\n',
  ].join('\n');
}
