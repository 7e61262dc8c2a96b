import { Gauge, type OpenMetricsContentType, Registry } from 'prom-client';
import { expect, it } from 'vitest';
import { startEtcd } from '../../test/support/kit.ts';

it('metricsRegistry() shows current values, resets without affecting /metrics, and is readable after close', async () => {
  await using etcd = await startEtcd();
  const registry = await etcd.metricsRegistry();
  expect(registry).toBeInstanceOf(Registry);
  await etcd.client.put('a', '1');
  registry.resetMetrics();
  expect(await registry.metrics()).toContain('etcd_disk_wal_fsync_duration_seconds_count 0\n');
  await etcd.client.put('b', '2');
  const text = await registry.metrics();
  expect(text).toContain('etcd_mvcc_put_total 1\n');
  expect(text).toContain('etcd_debugging_mvcc_keys_total 2\n');
  const response = await fetch(`${etcd.clientUrls[0]}/metrics`);
  expect(await response.text()).toContain('etcd_mvcc_put_total 2\n');
  await etcd.close();
  expect(await registry.metrics()).toContain('etcd_mvcc_put_total 1\n');
});

it("metricsRegistry() merges with an application's registry, and supports default labels and OpenMetrics", async () => {
  await using etcd = await startEtcd();
  const own = new Registry();
  new Gauge({ name: 'process_open_fds', help: 'Open files.', registers: [own] }).set(3);
  const merged = Registry.merge([own, await etcd.metricsRegistry()]);
  merged.setDefaultLabels({ app: 'a' });
  (merged as unknown as Registry<OpenMetricsContentType>).setContentType(
    Registry.OPENMETRICS_CONTENT_TYPE,
  );
  const text = await merged.metrics();
  expect(text).toContain('process_open_fds{app="a"} 3\n');
  expect(text).toContain('# TYPE etcd_mvcc_put counter\netcd_mvcc_put_total{app="a"} 0\n');
});
