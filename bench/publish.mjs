// Generates the table and plot of bench/README.md from a result file.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ratioPlot } from './ratio-plot.mjs';
import { markdownOf } from './tables.mjs';

const GENERATED = /(?<=<!-- results -->\n).*(?=<!-- \/results -->)/s;
const LINKS = '![Ratios to etcd](results/current.svg)\n\n[Every round](results/current.json)';

/** @typedef {import('./tables.mjs').Results} Results */

/**
 * The published run, followed by one more.
 * @param {Results} results
 * @param {string} directory
 */
export function appended(results, directory = import.meta.dirname) {
  const published = JSON.parse(readFileSync(join(directory, 'results/current.json'), 'utf8'));
  return { ...published, appended: [...(published.appended ?? []), results] };
}

/**
 * @param {Results & { appended?: Results[] }} results
 * @param {string} directory holds README.md and results/
 */
export function publishResults(results, directory = import.meta.dirname) {
  const path = join(directory, 'README.md');
  const page = readFileSync(path, 'utf8');
  if (!GENERATED.test(page)) throw new Error(`${path} has no <!-- results --> section`);
  writeFileSync(join(directory, 'results/current.json'), `${JSON.stringify(results, null, 1)}\n`);
  writeFileSync(join(directory, 'results/current.svg'), ratioPlot(results.comparisons[0]));
  const parts = [markdownOf(results), LINKS, ...(results.appended ?? []).map(markdownOf)];
  writeFileSync(
    path,
    page.replace(GENERATED, () => `${parts.join('\n\n')}\n`),
  );
}
