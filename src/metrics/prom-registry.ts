/**
 * Presents metric families through prom-client, which is loaded on first use: as the text of a
 * scrape, and as a live registry for a program that embeds the server.
 */

import type { Metric, Registry } from 'prom-client';
import {
  type Families,
  type Family,
  goFloat,
  type LabelValues,
  type Sample,
} from './instruments.ts';

/** The content type of a scrape, exactly as etcd sends it. */
export const CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8; escaping=underscores';

/**
 * Matches the sample values that Go formats differently from prom-client: from 1e6 up, below 1e-4,
 * or NaN. The lookbehind excludes comment lines, and comes last so that it rarely runs.
 */
const GO_DIFFERS = / (-?(?:\d{7}|0\.0000|[\d.]+e)[\d.e+-]*|Nan)(?=\n)(?<=\n\w[^\n]*)/g;

/** A sample in prom-client's form. A registry formats each `sharedLabels` object only once. */
interface Value {
  readonly metricName: string;
  readonly labels?: LabelValues;
  readonly sharedLabels?: LabelValues;
  readonly value: number;
}

/** Imports only prom-client's registry. Its entry point would block to load dozens of modules. */
async function newRegistry(): Promise<Registry> {
  // @ts-expect-error prom-client has type declarations only for its entry point.
  const loaded: { default: new () => Registry } = await import('prom-client/lib/registry.js');
  return new loaded.default();
}

/** The text of one scrape, with the values at the time of the call. */
export async function renderFamilies(families: Families): Promise<string> {
  const shown = families
    .all()
    .map((family) => ({ family, samples: family.samples() }))
    .filter(({ samples }) => samples.length > 0);
  const registry = await newRegistry();
  for (const { family, samples } of shown) {
    const values = samples.map(({ suffix, labels, value }) => ({
      metricName: family.name + suffix,
      sharedLabels: labels,
      value,
    }));
    registry.registerMetric(metricOf(family, () => values));
  }
  // Match etcd's format: no empty line between families, and an exponent in large values. Otherwise
  // a script that parses only digits would work here, but misread etcd.
  return (await registry.metrics())
    .replaceAll('\n\n', '\n')
    .replace(GO_DIFFERS, (_, value: string) => ` ${goFloat(Number(value))}`);
}

/**
 * Returns a prom-client registry that reads `families` on each scrape. It first calls `refresh`,
 * which updates the gauges that are computed on demand.
 */
export async function promRegistry(families: Families, refresh: () => void): Promise<Registry> {
  // A registry collects all its metrics in one tick, so this refreshes once per scrape.
  let refreshing: Promise<void> | null = null;
  const refreshed = (): Promise<void> => {
    refreshing ??= Promise.resolve().then(() => {
      refreshing = null;
      refresh();
    });
    return refreshing;
  };
  const registry = await newRegistry();
  for (const family of families.all()) {
    // Skip process_* metrics, which would collide with the host's collectDefaultMetrics().
    if (!family.name.startsWith('process_'))
      registry.registerMetric(liveMetricOf(family, refresh, refreshed));
  }
  return registry;
}

function liveMetricOf(family: Family, refresh: () => void, refreshed: () => Promise<void>): Metric {
  const isCounter = family.type === 'counter';
  const seriesOf = ({ suffix, labels }: Sample): string => suffix + JSON.stringify(labels);
  let atReset = new Map<string, number>();
  const metric = metricOf(family, async (name) => {
    await refreshed();
    return family.samples().map((sample) => ({
      metricName: name + sample.suffix,
      // Copy the labels, because the host program may modify them.
      labels: { ...sample.labels },
      value: sample.value - (atReset.get(seriesOf(sample)) ?? 0),
    }));
  });
  // A reset zeroes the counts in this registry only. Gauges keep showing the member's state.
  metric.reset = () => {
    if (isCounter) refresh();
    const counts = family.samples().filter(({ suffix }) => isCounter || suffix !== '');
    atReset = new Map(counts.map((sample) => [seriesOf(sample), sample.value]));
  };
  return metric;
}

/**
 * Wraps a family as a read-only prom-client metric. It is a plain object, because prom-client's
 * `Histogram` cannot be filled from existing bucket counts.
 */
function metricOf(family: Family, read: (name: string) => Value[] | Promise<Value[]>): Metric {
  const { help, type, labelNames } = family;
  const metric = {
    name: family.name,
    help,
    type,
    labelNames,
    aggregator: 'sum',
    async get() {
      // Read the name from `this`, because an OpenMetrics registry renames counters.
      const { name, aggregator } = this;
      return { name, help, type, aggregator, values: await read(name) };
    },
  };
  return metric as unknown as Metric;
}

export type { Registry } from 'prom-client';
