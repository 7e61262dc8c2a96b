/** A live view of a member's metrics as a prom-client registry. Loaded on first use. */

import { type Metric, Registry } from 'prom-client';
import type { Families, Family, Sample } from './instruments.ts';

/** `refresh` updates the gauges that are computed on demand. */
export function promRegistry(families: Families, refresh: () => void): Registry {
  // A registry collects all its metrics in one tick, so this refreshes once per scrape.
  let refreshing: Promise<void> | null = null;
  const refreshed = (): Promise<void> => {
    refreshing ??= Promise.resolve().then(() => {
      refreshing = null;
      refresh();
    });
    return refreshing;
  };
  const registry = new Registry();
  for (const family of families.all()) {
    // These describe the host program, and would collide with its collectDefaultMetrics().
    if (!family.name.startsWith('process_'))
      registry.registerMetric(metricOf(family, refresh, refreshed));
  }
  return registry;
}

/** Read-only, because prom-client's own histograms cannot be set from bucket counts. */
function metricOf(family: Family, refresh: () => void, refreshed: () => Promise<void>): Metric {
  const { help, type, labelNames } = family;
  const seriesOf = ({ suffix, labels }: Sample): string => `${suffix} ${labels}`;
  let atReset = new Map<string, number>();
  const metric = {
    ...{ name: family.name, help, type, labelNames, aggregator: 'sum' },
    async get() {
      await refreshed();
      // An OpenMetrics registry renames counters.
      const { name, aggregator } = this;
      const values = family.samples().map((sample) => ({
        metricName: `${name}${sample.suffix}`,
        labels: parseLabels(sample.labels),
        value: sample.value - (atReset.get(seriesOf(sample)) ?? 0),
      }));
      return { name, help, type, aggregator, values };
    },
    /** Restarts counts in this view only. Gauges keep showing the member's state. */
    reset(): void {
      if (type === 'counter') refresh();
      const counts = family.samples().filter(({ suffix }) => type === 'counter' || suffix !== '');
      atReset = new Map(counts.map((sample) => [seriesOf(sample), sample.value]));
    },
  };
  return metric as unknown as Metric;
}

function parseLabels(text: string): Readonly<Record<string, string>> {
  const pairs = [...text.matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)];
  return Object.fromEntries(
    pairs.map(([, name = '', value = '']) => [
      name,
      value.replace(/\\(.)/g, (_, character: string) => (character === 'n' ? '\n' : character)),
    ]),
  );
}

export type { Registry } from 'prom-client';
