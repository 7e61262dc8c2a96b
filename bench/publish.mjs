// Generates the table and plot of bench/README.md from a result file.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ratioPlot } from './ratio-plot.mjs';
import { markdownOf } from './tables.mjs';

const GENERATED = /(?<=<!-- results -->\n).*(?=<!-- \/results -->)/s;
const PLOT = '![Ratios to etcd](results/current.svg)';

/**
 * Replaces the published tables and plot, or adds the tables below them.
 * @param {import('./tables.mjs').Results} results
 * @param {{ append?: boolean | undefined, directory?: string }} options
 *   `directory` holds README.md and results/
 */
export function publishResults(results, { append, directory = import.meta.dirname }) {
  const path = join(directory, 'README.md');
  const page = readFileSync(path, 'utf8');
  if (!GENERATED.test(page)) throw new Error(`${path} has no <!-- results --> section`);
  if (!append) {
    writeFileSync(join(directory, 'results/current.svg'), ratioPlot(results.comparisons[0]));
  }
  const tables = markdownOf(results);
  writeFileSync(
    path,
    page.replace(GENERATED, (old) => (append ? `${old}\n${tables}\n` : `${tables}\n\n${PLOT}\n`)),
  );
}
