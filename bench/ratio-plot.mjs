// Plots a comparison's ratios as SVG: a dot for the median, a line from minimum to maximum.

import { loadRows, ratioOf } from './tables.mjs';

const LEFT = 290;
const TOP = 56;
const ROW = 22;
const PANEL = 240;
const TICKS = [0.125, 0.25, 0.5, 1, 2, 4, 8];
const PIXELS_PER_DOUBLING = 34;
const COLOURS = { cold: '#1f6fb2', warm: '#d1605e' };
const PANELS = /** @type {const} */ ([
  ['perSecond', 'throughput (higher is better)'],
  ['p99Ms', 'p99 latency (lower is better)'],
  ['cpuMicros', 'CPU per request (lower is better)'],
]);

/** @param {string} content */
const escaped = (content) => content.replaceAll('&', '&amp;').replaceAll('<', '&lt;');

/** @type {(x: number, y: number, anchor: string, content: string) => string} */
const text = (x, y, anchor, content) =>
  `<text x="${x}" y="${y}" text-anchor="${anchor}">${escaped(content)}</text>`;

/** @param {import('./rounds.mjs').Comparison} comparison */
export function ratioPlot(comparison) {
  const rows = loadRows(comparison);
  const y = (/** @type {number} */ row) => TOP + row * ROW;
  const panels = PANELS.flatMap(([name, title], panel) => {
    const middle = LEFT + (panel + 0.5) * PANEL;
    const x = (/** @type {number} */ ratio) =>
      Math.round(middle + Math.max(-3, Math.min(3, Math.log2(ratio))) * PIXELS_PER_DOUBLING);
    const grid = TICKS.flatMap((tick) => [
      text(x(tick), 38, 'middle', tick < 1 ? `1/${1 / tick}` : `${tick}×`),
      `<path d="M${x(tick)} 44V${y(rows.length - 0.5)}" stroke="${tick === 1 ? '#333' : '#ddd'}"/>`,
    ]);
    const marks = rows.flatMap(({ run, of }, row) => {
      const { median, min, max } = ratioOf(of(name));
      return [
        `<path d="M${x(min)} ${y(row)}H${x(max)}" stroke="${COLOURS[run]}" stroke-width="2"/>`,
        `<circle cx="${x(median)}" cy="${y(row)}" r="4" fill="${COLOURS[run]}"/>`,
      ];
    });
    return [text(middle, 18, 'middle', title), ...grid, ...marks];
  });
  const size = `width="${LEFT + PANELS.length * PANEL}" height="${y(rows.length)}"`;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" ${size} font-family="sans-serif" font-size="12">`,
    `<rect ${size} fill="white"/>`,
    text(LEFT, 18, 'end', comparison.servers.join(' / ')),
    ...rows.map(({ title, run }, row) => text(LEFT, y(row) + 4, 'end', `${title}, ${run}`)),
    ...panels,
    '</svg>\n',
  ].join('\n');
}
