/**
 * Counters, gauges and histograms, and their metric families. An update only changes a number, and
 * nothing is formatted until a scrape (`prom-registry.ts`).
 *
 * As in Go's client, a labelled family exports only the series that have been created, and a family
 * without series is omitted.
 */

import { assert, must } from '../base/assert.ts';

export type MetricType = 'counter' | 'gauge' | 'histogram' | 'summary';

export type LabelValues = Readonly<Record<string, string>>;

export interface Sample {
  /** Added to the family's name: `_bucket`, `_sum`, `_count` or nothing. */
  readonly suffix: string;
  /**
   * The sample's labels. Scrapes cache their text by object identity, so reuse the object where
   * possible, and never modify it.
   */
  readonly labels: LabelValues;
  readonly value: number;
}

export interface Family {
  readonly name: string;
  readonly help: string;
  readonly type: MetricType;
  readonly labelNames: readonly string[];
  readonly samples: () => Sample[];
}

/** A value that only increases. Hot paths write `counter.value++`. */
class Counter {
  value = 0;

  inc(by = 1): void {
    this.value += by;
  }
}

class Gauge {
  value = 0;

  set(value: number): void {
    this.value = value;
  }

  inc(by = 1): void {
    this.value += by;
  }

  dec(by = 1): void {
    this.value -= by;
  }
}

/** A histogram with fixed buckets. Recording a value costs a short scan and two additions. */
export class Histogram {
  sum = 0;
  readonly #bounds: readonly number[];
  readonly #counts: number[];
  #bucketLabels: LabelValues[] | null = null;

  constructor(bounds: readonly number[]) {
    assert(bounds.length > 0, 'a histogram has buckets');
    this.#bounds = bounds;
    this.#counts = zeros(bounds.length + 1);
  }

  /** Records a value in the metric's unit, usually seconds. */
  observe(value: number): void {
    const bounds = this.#bounds;
    let at = 0;
    while (at < bounds.length && value > (bounds[at] as number)) at++;
    this.#counts[at] = (this.#counts[at] as number) + 1;
    this.sum += value;
  }

  get count(): number {
    return this.#counts.reduce((total, each) => total + each, 0);
  }

  /** Cumulative counts by upper bound; the last bound is infinite. */
  buckets(): readonly (readonly [bound: number, count: number])[] {
    let total = 0;
    return [...this.#bounds, Number.POSITIVE_INFINITY].map((bound, at) => {
      total += must(this.#counts[at], 'there is one more count than bounds');
      return [bound, total] as const;
    });
  }

  /** Returns the histogram's samples. `labels` are cached, so they must be equal in every call. */
  samples(labels: LabelValues): Sample[] {
    const buckets = this.buckets();
    this.#bucketLabels ??= buckets.map(([bound]) => ({ ...labels, le: goFloat(bound) }));
    const samples = this.#bucketLabels.map(
      (labels, at): Sample => ({ suffix: '_bucket', labels, value: buckets[at]?.[1] ?? 0 }),
    );
    samples.push({ suffix: '_sum', labels, value: this.sum });
    samples.push({ suffix: '_count', labels, value: this.count });
    return samples;
  }
}

/** Returns a plain array, because allocating hundreds of typed arrays would slow down startup. */
export function zeros(count: number): number[] {
  return new Array<number>(count).fill(0);
}

/** Series exported per family. It is capped because label values can come from clients. */
const SERIES_MAX = 2000;

/** One instrument per combination of label values. Hot paths should cache the result of `with`. */
export class Vec<L extends string, I> {
  readonly #names: readonly L[];
  readonly #make: () => I;
  readonly #series = new Map<string, readonly [labels: LabelValues, item: I]>();

  constructor(names: readonly L[], make: () => I) {
    this.#names = names;
    this.#make = make;
  }

  with(labels: Readonly<Record<L, string>>): I {
    const key = this.#keyOf(labels);
    const known = this.#series.get(key);
    if (known !== undefined) return known[1];
    const item = this.#make();
    if (this.#series.size < SERIES_MAX) {
      const ordered = Object.fromEntries(this.#names.map((name) => [name, labels[name]]));
      this.#series.set(key, [ordered, item]);
    }
    return item;
  }

  /** Stops exporting the series with these labels. */
  remove(labels: Readonly<Record<L, string>>): void {
    this.#series.delete(this.#keyOf(labels));
  }

  clear(): void {
    this.#series.clear();
  }

  /** Returns all series, sorted by label values. */
  entries(): readonly (readonly [labels: LabelValues, item: I])[] {
    return [...this.#series].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, entry]) => entry);
  }

  #keyOf(labels: Readonly<Record<L, string>>): string {
    return this.#names.map((name) => labels[name]).join('\xff');
  }
}

function cellSamples(labels: LabelValues, { value }: Counter | Gauge): Sample[] {
  return [{ suffix: '', labels, value }];
}

function histogramSamples(labels: LabelValues, histogram: Histogram): Sample[] {
  return histogram.samples(labels);
}

type Labels<N extends readonly string[]> = N[number];

/** The registry of one server's metric families. */
export class Families {
  readonly #families = new Map<string, Family>();

  add(family: Family): void {
    assert(!this.#families.has(family.name), 'a metric family is made once');
    this.#families.set(family.name, family);
  }

  /** Returns all families, sorted by name as in Go's client. */
  all(): readonly Family[] {
    return [...this.#families.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  counter(name: string, help: string): Counter {
    const item = new Counter();
    this.#single('counter', name, help, () => cellSamples({}, item));
    return item;
  }

  gauge(name: string, help: string): Gauge {
    const item = new Gauge();
    this.#single('gauge', name, help, () => cellSamples({}, item));
    return item;
  }

  histogram(name: string, help: string, bounds: readonly number[]): Histogram {
    const item = new Histogram(bounds);
    this.#single('histogram', name, help, () => item.samples({}));
    return item;
  }

  counterVec<const N extends readonly string[]>(
    name: string,
    help: string,
    labels: N,
  ): Vec<Labels<N>, Counter> {
    return this.#vec('counter', name, help, labels, () => new Counter(), cellSamples);
  }

  gaugeVec<const N extends readonly string[]>(
    name: string,
    help: string,
    labels: N,
  ): Vec<Labels<N>, Gauge> {
    return this.#vec('gauge', name, help, labels, () => new Gauge(), cellSamples);
  }

  histogramVec<const N extends readonly string[]>(
    name: string,
    help: string,
    labels: N,
    bounds: readonly number[],
  ): Vec<Labels<N>, Histogram> {
    const make = () => new Histogram(bounds);
    return this.#vec('histogram', name, help, labels, make, histogramSamples);
  }

  #single(type: MetricType, name: string, help: string, samples: () => Sample[]): void {
    this.add({ name, help, type, labelNames: [], samples });
  }

  #vec<const N extends readonly string[], I>(
    type: MetricType,
    name: string,
    help: string,
    labelNames: N,
    make: () => I,
    samplesOf: (labels: LabelValues, item: I) => Sample[],
  ): Vec<Labels<N>, I> {
    const vec = new Vec<Labels<N>, I>(labelNames.toSorted(), make);
    const samples = () => vec.entries().flatMap(([labels, item]) => samplesOf(labels, item));
    this.add({ name, help, type, labelNames: labelNames.toSorted(), samples });
    return vec;
  }
}

/** Returns `count` histogram bucket bounds from `start` on, each `factor` times the one before. */
export function exponential(start: number, factor: number, count: number): readonly number[] {
  return zeros(count).map((_, at) => start * factor ** at);
}

/** Formats a float like Go's shortest 'g' form, so that bucket labels match those of etcd. */
export function goFloat(value: number): string {
  if (Number.isNaN(value)) return 'NaN';
  if (!Number.isFinite(value)) return value > 0 ? '+Inf' : '-Inf';
  const [mantissa = '', exponentText = '0'] = value.toExponential().split('e');
  const exponent = Number(exponentText);
  if (value === 0 || (exponent >= -4 && exponent < 6)) return String(value);
  const size = String(Math.abs(exponent)).padStart(2, '0');
  return `${mantissa}e${exponent < 0 ? '-' : '+'}${size}`;
}
