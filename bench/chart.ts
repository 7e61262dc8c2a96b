/** Draws the throughput of every load as a ratio to etcd's, in SVG. */

import { type Result, type Results, valuesOf } from './results.ts';
import { ROWS } from './rows.ts';
import { ratioOf } from './statistics.ts';

const [WIDTH, LEFT, TOP, ROW_HEIGHT] = [720, 160, 70, 22];
const TICKS = [0.5, 0.75, 1, 1.5, 2, 3];
const RUNS = [
  { run: 'cold', colour: '#0072b2', offset: -4 },
  { run: 'warm', colour: '#d55e00', offset: 4 },
];

/** The scale is logarithmic, so half and twice etcd's throughput are equally far from 1. */
function xOf(ratio: number): number {
  return Math.round(LEFT + 240 + 180 * Math.log2(ratio));
}

/** A dot at the median of each run, on a line over the range of its rounds. */
function marksOf(result: Result, y: number): string[] {
  return RUNS.flatMap(({ run, colour, offset }) => {
    const rates = (side: number): number[] => valuesOf(result, side, `${run}.rate`);
    if (rates(1).length === 0) return [];
    const { median, min, max } = ratioOf(rates(0), rates(1));
    return [
      `<path d="M${xOf(min)} ${y + offset}H${xOf(max)}" stroke="${colour}"/>`,
      `<circle cx="${xOf(median)}" cy="${y + offset}" r="3.5" fill="${colour}"/>`,
    ];
  });
}

export function chartOf(results: Results): string {
  const loads = ROWS.flatMap(({ name, group, lines }) => {
    const result = results[name];
    const isLoad = lines === undefined && group !== 'faults';
    return isLoad && result !== undefined ? [{ name, result }] : [];
  });
  const height = TOP + loads.length * ROW_HEIGHT;
  const grid = TICKS.flatMap((tick) => [
    `<path d="M${xOf(tick)} ${TOP - 14}V${height}" stroke="${tick === 1 ? '#333' : '#ddd'}"/>`,
    `<text x="${xOf(tick)}" y="${TOP - 20}" text-anchor="middle">${tick}×</text>`,
  ]);
  const rows = loads.flatMap(({ name, result }, i) => {
    const y = TOP + i * ROW_HEIGHT;
    return [
      `<text x="${LEFT}" y="${y + 4}" text-anchor="end">${name}</text>`,
      `<path d="M${LEFT + 8} ${y}H${WIDTH}" stroke="#eee"/>`,
      ...marksOf(result, y),
    ];
  });
  const legend = RUNS.map(({ run, colour }) => `<tspan fill="${colour}">● ${run}</tspan>`);
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}"`,
    '  font-family="sans-serif" font-size="13">',
    "<title>Throughput as a ratio to etcd's</title>",
    '<rect width="100%" height="100%" fill="#fff"/>',
    `<text x="${LEFT}" y="22">Throughput as a ratio to etcd's: ${legend.join(' ')}</text>`,
    ...grid,
    ...rows,
    '</svg>\n',
  ].join('\n');
}
