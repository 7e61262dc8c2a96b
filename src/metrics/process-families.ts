/**
 * Process metrics with the names of Go's client. Most process_* metrics come from /proc and are
 * omitted without it. The go_* metrics report Node's nearest equivalents, such as the V8 heap, or
 * active resources for goroutines. Memory statistics without an equivalent are 0.
 */

import { readdirSync, readFileSync, statSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { PerformanceObserver } from 'node:perf_hooks';
import { getHeapStatistics, type HeapInfo } from 'node:v8';
import { monotonicMs } from '../base/host.ts';
import type { Families, MetricType, Sample } from './instruments.ts';

/** The number of recent garbage collection durations used for the quantiles. */
const COLLECTIONS_KEPT = 256;
/** Linux reports times in hundredths of a second to user space. */
const TICKS_PER_SECOND = 100;
const UNLIMITED = 2 ** 64;

/** Reads a metric's value for a scrape. Returns null if this system does not provide it. */
type Reading = () => number | null;

function addReading(
  families: Families,
  type: MetricType,
  name: string,
  help: string,
  read: Reading,
): void {
  const samples = (): Sample[] => {
    const value = read();
    return value === null ? [] : [{ suffix: '', labels: {}, value }];
  };
  families.add({ name, help, type, labelNames: [], samples });
}

// ---- process_* ------------------------------------------------------------------------------

/**
 * Registers the process_* metrics. `descriptors` returns the number of open files. The caller
 * counts them once per scrape, because counting can be slow.
 */
export function addProcessFamilies(families: Families, descriptors: Reading): void {
  const add = (type: MetricType, name: string, help: string, read: Reading) =>
    addReading(families, type, `process_${name}`, help, read);
  add('counter', 'cpu_seconds_total', 'Total user and system CPU time spent in seconds.', () => {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1_000_000;
  });
  add('gauge', 'max_fds', 'Maximum number of open file descriptors.', openFilesLimit);
  add(
    'counter',
    'network_receive_bytes_total',
    'Number of bytes received by the process over the network.',
    () => networkBytes('InOctets'),
  );
  add(
    'counter',
    'network_transmit_bytes_total',
    'Number of bytes sent by the process over the network.',
    () => networkBytes('OutOctets'),
  );
  add('gauge', 'open_fds', 'Number of open file descriptors.', descriptors);
  add('gauge', 'resident_memory_bytes', 'Resident memory size in bytes.', () =>
    process.memoryUsage.rss(),
  );
  add(
    'gauge',
    'start_time_seconds',
    'Start time of the process since unix epoch in seconds.',
    startTime,
  );
  add('gauge', 'virtual_memory_bytes', 'Virtual memory size in bytes.', () => statField(22));
  add(
    'gauge',
    'virtual_memory_max_bytes',
    'Maximum amount of virtual memory available in bytes.',
    () => softLimit('Max address space'),
  );
}

export function openFiles(): number | null {
  try {
    // Since Linux 6.2, this directory's size is the number of open files. Older kernels report 0.
    return statSync('/proc/self/fd').size || readdirSync('/proc/self/fd').length;
  } catch {
    // Not Linux: the metric is left out.
    return null;
  }
}

/**
 * How long the open files limit is cached. Each member reads it from /proc at startup, and tests
 * start many members per second.
 */
const LIMIT_CACHE_MS = 1000;
let filesLimit: { readonly value: number | null; readonly readMs: number } | null = null;

export function openFilesLimit(): number | null {
  if (filesLimit === null || monotonicMs() - filesLimit.readMs > LIMIT_CACHE_MS) {
    filesLimit = { value: softLimit('Max open files'), readMs: monotonicMs() };
  }
  return filesLimit.value;
}

function readProc(path: string): string | null {
  try {
    return readFileSync(`/proc/${path}`, 'latin1');
  } catch {
    // Not Linux: the metrics that need /proc are omitted.
    return null;
  }
}

function softLimit(name: string): number | null {
  const line = readProc('self/limits')
    ?.split('\n')
    .find((each) => each.startsWith(name));
  const value = line?.slice(name.length).trim().split(/\s+/)[0];
  if (value === undefined) return null;
  return value === 'unlimited' ? UNLIMITED : Number(value);
}

/**
 * Returns field `at` of /proc/self/stat, counted from 0. Splitting starts after field 1, the
 * program's name in parentheses, because the name may contain spaces.
 */
function statField(at: number): number | null {
  const text = readProc('self/stat');
  if (text === null) return null;
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ');
  return Number(fields[at - 2]);
}

function startTime(): number | null {
  const booted = /^btime (\d+)$/m.exec(readProc('stat') ?? '')?.[1];
  const ticks = statField(21);
  if (booted === undefined || ticks === null) return null;
  return Number(booted) + ticks / TICKS_PER_SECOND;
}

function networkBytes(column: string): number | null {
  const lines = readProc('self/net/netstat')?.split('\n') ?? [];
  const [names = '', values = ''] = lines.filter((line) => line.startsWith('IpExt:'));
  const at = names.split(' ').indexOf(column);
  return at < 0 ? null : Number(values.split(' ')[at]);
}

// ---- go_* -----------------------------------------------------------------------------------

/** V8 heap statistics under Go's names. Null means that there is no equivalent, and reports 0. */
const memory: readonly (readonly [string, MetricType, ((heap: HeapInfo) => number) | null])[] = [
  ['alloc_bytes', 'gauge', (heap) => heap.used_heap_size],
  ['buck_hash_sys_bytes', 'gauge', null],
  ['frees_total', 'counter', null],
  ['gc_sys_bytes', 'gauge', null],
  ['heap_alloc_bytes', 'gauge', (heap) => heap.used_heap_size],
  ['heap_idle_bytes', 'gauge', (heap) => heap.total_heap_size - heap.used_heap_size],
  ['heap_inuse_bytes', 'gauge', (heap) => heap.used_heap_size],
  ['heap_objects', 'gauge', null],
  ['heap_released_bytes', 'gauge', null],
  ['heap_sys_bytes', 'gauge', (heap) => heap.total_heap_size],
  ['mallocs_total', 'counter', null],
  ['mcache_inuse_bytes', 'gauge', null],
  ['mcache_sys_bytes', 'gauge', null],
  ['mspan_inuse_bytes', 'gauge', null],
  ['mspan_sys_bytes', 'gauge', null],
  ['next_gc_bytes', 'gauge', (heap) => heap.heap_size_limit],
  ['other_sys_bytes', 'gauge', (heap) => heap.malloced_memory + heap.external_memory],
  ['stack_inuse_bytes', 'gauge', null],
  ['stack_sys_bytes', 'gauge', null],
  ['sys_bytes', 'gauge', (heap) => heap.total_heap_size + heap.malloced_memory],
];

/** Registers the go_* metrics. Returns a function that stops observing garbage collections. */
export function addRuntimeFamilies(families: Families): () => void {
  const collections = new Collections();
  const add = (type: MetricType, name: string, help: string, read: Reading) =>
    addReading(families, type, `go_${name}`, help, read);
  families.add({
    name: 'go_gc_duration_seconds',
    help: 'V8 garbage collection durations.',
    type: 'summary',
    labelNames: [],
    samples: () => collections.samples(),
  });
  families.add({
    name: 'go_info',
    help: 'The runtime: Node.js.',
    type: 'gauge',
    labelNames: ['version'],
    samples: () => [{ suffix: '', labels: { version: process.version }, value: 1 }],
  });
  add('gauge', 'gc_gogc_percent', 'Always 100: no counterpart in Node.js.', () => 100);
  add('gauge', 'gc_gomemlimit_bytes', 'V8 heap size limit.', () => heap().heap_size_limit);
  add('gauge', 'goroutines', 'Active resources of the Node.js event loop.', () => {
    return process.getActiveResourcesInfo().length;
  });
  add('gauge', 'sched_gomaxprocs_threads', 'Number of usable CPUs.', availableParallelism);
  add('gauge', 'threads', 'Number of OS threads.', () => statField(19));
  add('gauge', 'memstats_last_gc_time_seconds', 'Unix time of the last garbage collection.', () => {
    return collections.lastAt;
  });
  let allocated = 0;
  add('counter', 'memstats_alloc_bytes_total', 'Peak V8 heap usage seen by a scrape.', () => {
    allocated = Math.max(allocated, heap().used_heap_size);
    return allocated;
  });
  for (const [name, type, read] of memory) {
    const help =
      read === null ? 'No counterpart in Node.js, always 0.' : 'V8 heap statistic, in bytes.';
    add(type, `memstats_${name}`, help, () => read?.(heap()) ?? 0);
  }
  return () => collections.close();
}

function heap(): HeapInfo {
  return getHeapStatistics();
}

/**
 * Garbage collection statistics. Observation starts at the first scrape, because it would slow down
 * startup and many members are never scraped.
 */
class Collections {
  #observer: PerformanceObserver | null = null;
  readonly #recent: number[] = [];
  #count = 0;
  #sum = 0;
  #lastAt = 0;

  get lastAt(): number {
    return this.#lastAt;
  }

  samples(): Sample[] {
    this.#observer ??= this.#observe();
    const sorted = this.#recent.toSorted((a, b) => a - b);
    const quantiles = [0, 0.25, 0.5, 0.75, 1].map((quantile): Sample => {
      const at = Math.ceil(quantile * (sorted.length - 1));
      return { suffix: '', labels: { quantile: String(quantile) }, value: sorted[at] ?? 0 };
    });
    return [
      ...quantiles,
      { suffix: '_sum', labels: {}, value: this.#sum },
      { suffix: '_count', labels: {}, value: this.#count },
    ];
  }

  close(): void {
    this.#observer?.disconnect();
  }

  #observe(): PerformanceObserver {
    const observer = new PerformanceObserver((list) => {
      for (const { duration } of list.getEntries()) this.#note(duration / 1000);
    });
    observer.observe({ entryTypes: ['gc'] });
    return observer;
  }

  #note(seconds: number): void {
    this.#lastAt = Date.now() / 1000;
    this.#recent[this.#count % COLLECTIONS_KEPT] = seconds;
    this.#count++;
    this.#sum += seconds;
  }
}
