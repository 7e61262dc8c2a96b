/**
 * Draws the timeline chart of an HTML report, with a lane for the cluster and one for each node.
 */

import {
  type ClientKind,
  type LabRecord,
  type Message,
  type Role,
  seconds,
  type Write,
} from '../observe/record.ts';
import { isUnknown, lostIn, STALL_MS, WRITE_EVERY_MS } from '../observe/verdict.ts';
import { html, type Markup } from './markup.ts';
import type { Result } from './result.ts';

interface Bar {
  readonly fromMs: number;
  readonly toMs: number;
  /** The bar's CSS class. */
  readonly kind: string;
  readonly label: string;
}

const ROLES: Readonly<Record<Role, string>> = {
  primary: 'primary',
  replica: 'replica',
  detached: 'replica, not streaming',
  down: 'down',
  unresponsive: 'unresponsive',
  unknown: 'not observed',
};
const WRITES = {
  kept: 'acknowledged',
  lost: 'acknowledged, then lost',
  failed: 'failed',
  pending: 'stalled or outcome unknown',
};
const TICK_SECONDS = [1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1800, 3600];
const TICKS_MAX = 12;
/** The share of the width that a bar needs for a label. */
const LABELLED_MIN = 0.035;

/** Steps and messages in order of time. The page links to them by index. */
export function eventsOf({ steps, record }: Result): Message[] {
  const own = steps.map(({ atMs, text }) => ({ atMs, source: 'step', text }));
  return [...own, ...(record?.messages ?? [])].sort((a, b) => a.atMs - b.atMs);
}

/**
 * Draws a run's timeline chart. Its element IDs begin with `prefix`, so that a page can have
 * several charts. The bars show the writes over the lab's persistent connections. The counts of
 * lost rows also cover the clients in `kinds`.
 */
export function chartOf(
  result: Result,
  record: LabRecord,
  prefix: string,
  kinds: ClientKind[] = [],
) {
  const { verdict } = result;
  const events = eventsOf(result);
  const lastMs = Math.max(events.at(-1)?.atMs ?? 0, record.writes.at(-1)?.startMs ?? 0, 1000);
  const endMs = verdict?.toMs ?? lastMs;
  const lost = new Set(lostIn(verdict));
  const lostByOthers = kinds.flatMap((kind) => {
    const ids = new Set(lostIn(verdict?.clients?.[kind]));
    return record.clients[kind]?.filter(({ id }) => ids.has(id)) ?? [];
  });
  const allLost = [...record.writes.filter(({ id }) => lost.has(id)), ...lostByOthers];
  const percent = (ms: number): string =>
    `${((100 * Math.max(0, Math.min(ms, endMs))) / endMs).toFixed(3)}%`;

  const track = (name: string, bars: readonly Bar[]): Markup => {
    const shown = bars.map(({ fromMs, toMs: barMs, kind, label }) => {
      const toMs = Math.min(barMs, endMs);
      const title = `${label}: ${seconds(fromMs)} to ${seconds(toMs)}`;
      const style = `left:${percent(fromMs)};width:${percent(toMs - fromMs)}`;
      if (fromMs >= endMs) return '';
      const text = toMs - fromMs < endMs * LABELLED_MIN ? '' : label;
      return html`<div class="bar ${kind}" style="${style}" title="${title}">${text}</div>\n`;
    });
    return html`<span>${name}</span><div class="track ${name}">${shown}</div>\n`;
  };
  const marks = (name: string, source: string): Markup => {
    const links = events.map(({ atMs, text, source: from }, i) => {
      if (from !== source || atMs > endMs) return '';
      const title = `${seconds(atMs)}: ${text}`;
      return html`<a href="#${prefix}e${i}" style="left:${percent(atMs)}" title="${title}"></a>\n`;
    });
    return html`<span>${name}</span><div class="track marks">${links}</div>\n`;
  };
  const faults = (isShown: (targets: readonly string[]) => boolean): Markup[] => {
    const bars = record.faults
      .filter(({ targets }) => isShown(targets))
      .map(({ fromMs, toMs, text }) => ({
        fromMs,
        toMs: toMs ?? endMs,
        kind: 'fault',
        label: text,
      }));
    return withoutOverlap(bars).map((row) => track('fault', row));
  };
  const lane = (name: string, tracks: readonly Markup[]): Markup =>
    html`<section class="lane" aria-label="${name}"><h3>${name}</h3><div>${tracks}</div></section>`;

  const tickMs = 1000 * (TICK_SECONDS.find((s) => s * 1000 * TICKS_MAX >= endMs) ?? endMs / 1000);
  const ticks = Array.from(
    { length: Math.ceil(endMs / tickMs) },
    (_, i) => html`<i style="left:${percent(i * tickMs)}">${(i * tickMs) / 1000} s</i>`,
  );
  const cluster = lane('cluster', [
    html`<span></span><div class="track axis">${ticks}</div>`,
    track('service', serviceBars(result, record, endMs)),
    ...faults((targets) => !targets.some((target) => record.nodes.includes(target))),
    marks('steps', 'step'),
  ]);
  const nodes = record.nodes.map((node) =>
    lane(node, [
      ...faults((targets) => targets.includes(node)),
      track('role', roleBars(record, node, endMs)),
      track('writes', writeBars(record, node, allLost, endMs)),
      marks('Patroni', node),
    ]),
  );
  return html`<div id="${prefix}chart" class="chart" style="--tick:${percent(tickMs)}">
${cluster}${nodes}</div>
<p class="note">Roles: ${legendOf(ROLES)}<br>Writes: ${legendOf(WRITES)}<br>
Point at a bar or dot for details. A dot links to its message.`;
}

function legendOf(labels: Readonly<Record<string, string>>): Markup[] {
  return Object.entries(labels).map(([kind, text]) => html`<i class="key ${kind}"></i>${text} `);
}

/**
 * Returns the bars that show the cluster's availability. Later bars are drawn over earlier ones.
 */
function serviceBars({ verdict }: Result, record: LabRecord, endMs: number): Bar[] {
  const bar = (kind: string, text: string, [fromMs, toMs]: readonly [number, number]): Bar => {
    return { fromMs, toMs, kind, label: text };
  };
  if (verdict === null) return [{ fromMs: 0, toMs: endMs, kind: 'unknown', label: 'no verdict' }];
  const { outages, splitBrain } = verdict;
  return [
    { fromMs: 0, toMs: endMs, kind: 'available', label: 'writable' },
    ...outages.map((span) => bar('outage', 'no writes', span)),
    ...record.blind.map(({ fromMs, toMs }) =>
      bar('unknown', 'not observed', [fromMs, toMs ?? endMs]),
    ),
    ...(isUnknown(splitBrain) ? [] : splitBrain.spans).map((span) =>
      bar('split', 'two primaries', span),
    ),
  ];
}

function roleBars({ roles }: LabRecord, node: string, endMs: number): Bar[] {
  const own = roles.filter((change) => change.node === node);
  return own.map(({ atMs, role }, i) => ({
    fromMs: atMs,
    toMs: own[i + 1]?.atMs ?? endMs,
    kind: role,
    label: ROLES[role],
  }));
}

/** Merges consecutive writes with the same outcome into one bar. Lost rows are drawn on top. */
function writeBars(record: LabRecord, node: string, allLost: Write[], endMs: number): Bar[] {
  const lost = new Set(allLost.toSorted((a, b) => a.startMs - b.startMs));
  const kindOf = ({ outcome, startMs, endMs: toMs }: Write): keyof typeof WRITES => {
    if (outcome === 'failed') return 'failed';
    return outcome === 'unknown' || (toMs ?? endMs) - startMs > STALL_MS ? 'pending' : 'kept';
  };
  const runs: { fromMs: number; toMs: number; kind: keyof typeof WRITES; count: number }[] = [];
  for (const write of [...record.writes.filter((one) => !lost.has(one)), ...lost]) {
    if (write.node !== node || write.startMs > endMs) continue;
    const kind = lost.has(write) ? 'lost' : kindOf(write);
    const toMs = (write.endMs ?? endMs) + WRITE_EVERY_MS;
    const last = runs.at(-1);
    if (last?.kind === kind && write.startMs - last.toMs < STALL_MS) {
      last.toMs = toMs;
      last.count++;
    } else runs.push({ fromMs: write.startMs, toMs, kind, count: 1 });
  }
  return runs.map(({ count, ...run }) => ({
    ...run,
    label: `${count} ${run.kind === 'lost' ? 'lost' : WRITES[run.kind]}`,
  }));
}

/** Distributes bars that are in order of time over as few rows as possible. */
function withoutOverlap(bars: readonly Bar[]): Bar[][] {
  const rows: Bar[][] = [];
  for (const bar of bars) {
    const row = rows.find((one) => (one.at(-1)?.toMs ?? 0) < bar.fromMs);
    if (row === undefined) rows.push([bar]);
    else row.push(bar);
  }
  return rows;
}
