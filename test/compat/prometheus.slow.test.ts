// Debian's Prometheus scrapes three members under load, with the rules that Pigsty and this project
// ship, and then every expression is evaluated: of Pigsty's dashboards and rules, of etcd's mixin,
// and of the dashboard and the rules under docs/monitoring. An alert must be silent here, and what
// it looks at must have data. The alerts about latency are tested with given latencies instead.
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import type { EtcdCluster } from '../../src/index.ts';
import { startCluster, startEtcd } from '../support/kit.ts';
import { freePort } from '../support/ports.ts';
import { postJson, postText } from '../support/post.ts';
import { Program } from '../support/program.ts';
import { until } from '../support/until.ts';
import { LineStream } from './http-client.ts';

interface Alert {
  readonly alert: string;
  readonly expr: string;
}

interface Expressions {
  readonly rules: readonly { readonly record: string; readonly expr: string }[];
  readonly alerts: readonly (Alert & {
    /** What the alert compares. */
    readonly operands: readonly string[];
  })[];
  readonly panels: readonly { readonly panel: string; readonly expr: string }[];
}

interface Dashboard {
  readonly panels: readonly {
    readonly title: string;
    readonly targets: readonly { readonly expr: string }[];
  }[];
}

interface Rules {
  readonly groups: readonly { readonly rules: readonly Alert[] }[];
}

const HERE = new URL('.', import.meta.url);
const MONITORING = new URL('../../docs/monitoring/', HERE);
const prometheus = (process.env['PATH'] ?? '')
  .split(delimiter)
  .map((dir) => join(dir, 'prometheus'))
  .find((path) => existsSync(path));

/** Expressions that have nothing to show in a cluster that is well, or that is this young. */
const EMPTY: readonly (readonly [pattern: RegExp, reason: string])[] = [
  [/^(?!.*or on\(\) vector).*\bALERTS\{/, 'no alert is raised'],
  [/up\{job!~"\(node\|/, 'only etcd is scraped here'],
  [/\[15m:1m\]/, 'needs samples of several minutes'],
  [/grpc_code!~"OK\|Canceled"/, 'no request failed'],
];

/** The alerts about latency, which are rightly raised if other programs keep the machine busy. */
const ABOUT_LATENCY = /Slow|Durations|FarApart/;

/** The histograms that those alerts read, and the alerts that a high latency in each must raise. */
const LATENCY_ALERTS: Readonly<Record<string, readonly string[]>> = {
  etcd_disk_wal_fsync_duration_seconds: [
    'EtcdFsyncSlow',
    'EtcdWalFsyncSlow',
    'etcdHighFsyncDurations',
  ],
  etcd_disk_backend_commit_duration_seconds: ['etcdHighCommitDurations'],
  etcd_network_peer_round_trip_time_seconds: [
    'EtcdMembersFarApart',
    'EtcdNetworkPeerRTSlow',
    'etcdMemberCommunicationSlow',
  ],
  grpc_server_handling_seconds: ['etcdGRPCRequestsSlow'],
};

let cluster: EtcdCluster;
let dir: string;
let scraper: Program | undefined;
let base: string;
let watches: readonly LineStream[] = [];
let expressions: Expressions;
/** A time at which every member was scraped. A scrape that times out makes all its series stale. */
let scrapedAtMs: number;

beforeAll(async () => {
  if (prometheus === undefined) return;
  expressions = JSON.parse(await readFile(new URL('prometheus/expressions.json', HERE), 'utf8'));
  dir = await mkdtemp(join(tmpdir(), 'etcd-prometheus-'));
  cluster = await startCluster(3, { memory: true, metrics: 'extensive', extBackupDir: dir });
  const port = await freePort();
  base = `http://127.0.0.1:${port}`;
  await writeFile(join(dir, 'recording.yml'), JSON.stringify(recordingRules(expressions)));
  const ours = await readFile(new URL('rules.yml', MONITORING), 'utf8');
  await writeFile(join(dir, 'rules.yml'), ours);
  await writeFile(join(dir, 'prometheus.yml'), JSON.stringify(scraping(cluster.clientUrls)));
  scraper = new Program(
    [
      prometheus,
      `--config.file=${join(dir, 'prometheus.yml')}`,
      `--storage.tsdb.path=${join(dir, 'data')}`,
      `--web.listen-address=127.0.0.1:${port}`,
      '--log.level=error',
    ],
    { writeTo: 2 },
  );
  watches = cluster.clientUrls.map((url) => {
    const body = '{"create_request":{"key":"aw==","range_end":"bA=="}}';
    return new LineStream(Number(new URL(url).port), { method: 'POST', path: '/v3/watch', body });
  });
  await loadUntil(async () => {
    // Scrapes that began before this time have ended.
    scrapedAtMs = Date.now() - 2000;
    const [up] = await query('sum(min_over_time(up{job="etcd"}[3s]))').catch(() => []);
    const [scraped] = await query('min(count_over_time(up{job="etcd"}[1m]))').catch(() => []);
    const [pings] = await query('count(etcd_network_peer_round_trip_time_seconds_count)').catch(
      () => [],
    );
    return up === '3' && Number(scraped) >= 8 && Number(pings) === 6;
  });
}, 90_000);

afterAll(async () => {
  for (const watch of watches) watch.close();
  await scraper?.stop();
  await cluster?.close();
  if (dir !== undefined) await rm(dir, { recursive: true, force: true });
});

function recordingRules({ rules, alerts }: Expressions): object {
  const alerting = alerts.map(({ alert, expr }) => ({ alert, expr, for: '5s' }));
  return { groups: [{ name: 'recording', interval: '1s', rules: [...rules, ...alerting] }] };
}

function scraping(urls: readonly string[]): object {
  const targets = urls.map((url, i) => ({
    targets: [new URL(url).host],
    labels: { cls: 'etcd', ins: `etcd-${i + 1}`, ip: `10.10.10.1${i}` },
  }));
  return {
    global: { scrape_interval: '1s', scrape_timeout: '1s', evaluation_interval: '1s' },
    rule_files: [join(dir, 'recording.yml'), join(dir, 'rules.yml')],
    scrape_configs: [{ job_name: 'etcd', static_configs: targets }],
  };
}

/** Something of everything that dashboards draw, over and over, through each member. */
async function loadUntil(isEnough: () => Promise<boolean>): Promise<void> {
  await until(
    'samples of the load',
    async () => {
      for (const url of cluster.clientUrls) await changeSomething(url);
      return isEnough();
    },
    60_000,
  );
}

async function changeSomething(url: string): Promise<void> {
  await postText(url, 'kv/put', { key: 'a2E=', value: 'dg==' });
  await postText(url, 'kv/range', { key: 'a2E=' });
  await postText(url, 'kv/deleterange', { key: 'a2E=' });
  const { ID } = await postJson(url, 'lease/grant', { TTL: 60 });
  await postText(url, 'lease/revoke', { ID });
}

/** The values of an instant query; throws what Prometheus says of a bad one. */
async function query(expr: string, atMs = scrapedAtMs): Promise<readonly string[]> {
  const filled = expr
    .replaceAll('$__rate_interval', '1m')
    .replaceAll('$__all', '.*')
    .replaceAll(/\$(cls|cluster|job)\b/g, 'etcd')
    .replaceAll('$instance', '.*')
    .replaceAll('$members', '10.10.10.1.')
    .replaceAll('$ip', '10.10.10.10');
  const answer = await fetch(`${base}/api/v1/query`, {
    method: 'POST',
    body: new URLSearchParams({ query: filled, time: String(atMs / 1000) }),
  });
  const { status, error, data } = (await answer.json()) as {
    readonly status: string;
    readonly error?: string;
    readonly data: {
      readonly resultType: string;
      readonly result: readonly { readonly value: readonly [number, string] }[];
    };
  };
  if (status !== 'success') throw new Error(`${filled}: ${error}`);
  if (data.resultType === 'scalar') return [String(data.result[1])];
  return data.result.map(({ value }) => value[1]);
}

async function withoutData(exprs: readonly string[]): Promise<readonly string[]> {
  const empty: string[] = [];
  for (const expr of new Set(exprs)) {
    const values = await query(expr);
    const isExpected = EMPTY.some(([pattern]) => pattern.test(expr));
    if (values.length === 0 && !isExpected) empty.push(expr);
  }
  return empty;
}

/** The alerts whose condition holds, except those about latency. */
async function raised(alerts: readonly Alert[]): Promise<readonly string[]> {
  const fired: string[] = [];
  for (const { alert, expr } of alerts) {
    if (!ABOUT_LATENCY.test(alert) && (await query(expr)).length > 0) fired.push(alert);
  }
  return fired;
}

async function ourAlerts(): Promise<readonly Alert[]> {
  const { groups } = parse(await readFile(new URL('rules.yml', MONITORING), 'utf8')) as Rules;
  return groups.flatMap(({ rules }) => rules);
}

/** The lines of a member's `/metrics`. */
async function scrape([url]: readonly string[]): Promise<string[]> {
  return (await (await fetch(`${url}/metrics`)).text()).split('\n');
}

/**
 * Input for promtool: the buckets of a histogram as a member exports them, with the counts that they
 * would have for 20 minutes if 100 operations a minute took `seconds` each.
 */
function bucketSeries(lines: readonly string[], histogram: string, seconds: number) {
  return lines
    .filter((line) => line.startsWith(`${histogram}_bucket{`))
    .map((line) => {
      const bound = Number(/\ble="(.*?)"/.exec(line)?.[1]?.replace('Inf', 'Infinity'));
      return {
        series: line.replace(/\} \S+$/, ',job="etcd",instance="m1"}'),
        values: seconds <= bound ? '0+100x20' : '0x20',
      };
    });
}

/** Must not block: the members run in this process. */
async function testRules(test: object, ruleFiles = ['rules.yml']): Promise<string> {
  const file = join(dir, 'rules-test.yml');
  await writeFile(file, JSON.stringify({ rule_files: ruleFiles, tests: [test] }));
  const run = promisify(execFile);
  return (await run('promtool', ['test', 'rules', file], { timeout: 30_000 })).stdout;
}

describe.runIf(prometheus !== undefined)('Prometheus', () => {
  it("finds data for every panel of Pigsty's dashboards and of etcd's mixin", async () => {
    const { panels, rules } = expressions;
    expect(panels.length).toBeGreaterThan(80);
    const recorded = rules.map(({ record }) => record);
    expect(await withoutData([...panels.map(({ expr }) => expr), ...recorded])).toEqual([]);
  });

  it("finds data for the alerts of Pigsty and of etcd's mixin, and none is firing", async () => {
    const { alerts } = expressions;
    expect(await withoutData(alerts.flatMap(({ operands }) => operands))).toEqual([]);
    expect(await raised(alerts)).toEqual([]);
  });

  it('finds data for every panel of our dashboard', async () => {
    const text = await readFile(new URL('dashboard.json', MONITORING), 'utf8');
    const { panels } = JSON.parse(text) as Dashboard;
    expect(panels.length).toBeGreaterThan(20);
    const exprs = panels.flatMap(({ targets }) => targets.map(({ expr }) => expr));
    expect(await withoutData(exprs)).toEqual([]);
  });

  it('fires none of our alerts on a healthy cluster', async () => {
    expect(await raised(await ourAlerts())).toEqual([]);
    const everDiffered = 'max_over_time(etcd_ext_data_differing_peers[5m])';
    expect(await query(everDiffered, Date.now())).toEqual(['0', '0', '0']);
  });

  it('alerts about latency each have a test case in this file', async () => {
    const names = [...(await ourAlerts()), ...expressions.alerts].map(({ alert }) => alert);
    expect(new Set(names.filter((name) => ABOUT_LATENCY.test(name)))).toEqual(
      new Set(Object.values(LATENCY_ALERTS).flat()),
    );
  });

  it.each(Object.entries(LATENCY_ALERTS))(
    'raises only the alerts about %s when that latency is 2 s and the others are 20 ms',
    async (slow, alerts) => {
      const lines = await scrape(cluster.clientUrls);
      const test = {
        interval: '1m',
        input_series: Object.keys(LATENCY_ALERTS).flatMap((histogram) =>
          bucketSeries(lines, histogram, histogram === slow ? 2 : 0.02),
        ),
        promql_expr_test: [
          {
            expr: 'group by (alertname) (ALERTS{alertstate="firing"})',
            eval_time: '20m',
            exp_samples: alerts.map((alert) => ({ labels: `{alertname="${alert}"}`, value: 1 })),
          },
        ],
      };
      const { rules, alerts: theirs } = expressions;
      const latency = theirs.filter(({ alert }) => ABOUT_LATENCY.test(alert));
      const group = {
        name: 'latency',
        rules: [
          ...rules,
          ...latency.map(({ alert, expr }, i) => ({ alert, expr, labels: { i: `${i}` } })),
        ],
      };
      await writeFile(join(dir, 'latency.yml'), JSON.stringify({ groups: [group] }));
      expect(await testRules(test, ['rules.yml', 'latency.yml'])).toContain('SUCCESS');
    },
  );

  it('scrapes the duration of a slow sync, and of the call that waits for it, in seconds', async () => {
    await using etcd = await startEtcd({ time: 'manual', metrics: 'extensive' });
    const slowDisk = etcd.disturbDisk({ delay: '300ms' });
    const startedMs = performance.now();
    const put = etcd.client.put('k', 'v');
    await expect.poll(() => slowDisk.hits).toBe(1);
    await etcd.advance('300ms');
    await put;
    const putSeconds = (performance.now() - startedMs) / 1000;
    const lines = await scrape(etcd.clientUrls);
    const sample = (name: RegExp) => Number(lines.find((line) => name.test(line))?.split(' ')[1]);
    expect(sample(/^etcd_disk_wal_fsync_duration_seconds_sum/)).toBeCloseTo(0.3);
    // Calls are timed in real time, also in a member with manual time.
    const handling = sample(/^grpc_server_handling_seconds_sum.*"Put"/);
    expect(handling).toBeGreaterThan(0);
    expect(handling).toBeLessThan(putSeconds);
  });

  it('raises an alert in the last 30 days of a certificate, and after them', async () => {
    const days = { expired: -1, soon: 29, later: 31 };
    const test = {
      interval: '1m',
      input_series: Object.entries(days).map(([file, left]) => ({
        series: `etcd_ext_certificate_expiry_timestamp_seconds{job="etcd",file="${file}"}`,
        values: `${left * 86_400}x10`,
      })),
      promql_expr_test: [
        {
          expr: 'count by (file) (ALERTS{alertname="EtcdCertificateExpiring",alertstate="firing"})',
          eval_time: '5m',
          exp_samples: ['expired', 'soon'].map((file) => ({
            labels: `{file="${file}"}`,
            value: 1,
          })),
        },
      ],
    };
    expect(await testRules(test, ['rules.yml'])).toContain('SUCCESS');
  });

  it('raises alerts for backups that are old, missing, future-dated or failing', async () => {
    const age = 'time() - etcd_ext_backup_last_success_timestamp_seconds';
    expect(await query(`${age} < etcd_ext_backup_interval_seconds`)).toHaveLength(3);
    const series = (instance: string, lastSuccess: string) =>
      [
        ['last_success_timestamp', lastSuccess],
        ['interval', '600x60'],
      ].map(([name, values]) => ({
        series: `etcd_ext_backup_${name}_seconds{job="etcd",instance="${instance}"}`,
        values,
      }));
    const firing = 'count by (instance) (ALERTS{alertname="EtcdBackupTooOld",alertstate="firing"})';
    const test = {
      interval: '1m',
      input_series: [
        series('ok', '0+60x60'),
        series('old', '900x60'),
        series('none', '0x60'),
        series('ahead', '1000000x60'),
        Object.entries({ never: '0x60', once: '0x44 1x15', always: '0x44 1+1x15' }).map(
          ([instance, values]) => ({
            series: `etcd_ext_backup_failures_total{job="etcd",instance="${instance}"}`,
            values,
          }),
        ),
      ].flat(),
      promql_expr_test: [
        {
          expr: firing.replace('TooOld', 'Failing'),
          eval_time: '1h',
          exp_samples: [{ labels: '{instance="always"}', value: 1 }],
        },
        {
          expr: firing,
          eval_time: '1h',
          exp_samples: ['old', 'none', 'ahead'].map((one) => ({
            labels: `{instance="${one}"}`,
            value: 1,
          })),
        },
      ],
    };
    expect(await testRules(test)).toContain('SUCCESS');
  });

  it.each([
    ['EtcdMembersHaveDifferentData', 'etcd_ext_data_differing_peers'],
    ['EtcdDataNotCompared', 'etcd_ext_data_uncompared'],
    ['EtcdOlderPermissionRules', 'etcd_ext_auth_older_peers'],
  ])(
    'raises the alert %s for a lasting condition, but not for a brief one',
    async (alert, metric) => {
      expect(await query(metric)).toEqual(['0', '0', '0']);
      const test = {
        interval: '1m',
        input_series: Object.entries({ brief: '0x59 1', lasting: '1x60' }).map(
          ([name, values]) => ({
            series: `${metric}{job="etcd",instance="${name}"}`,
            values,
          }),
        ),
        promql_expr_test: [
          {
            expr: `count by (instance) (ALERTS{alertname="${alert}",alertstate="firing"})`,
            eval_time: '1h',
            exp_samples: [{ labels: '{instance="lasting"}', value: 1 }],
          },
        ],
      };
      expect(await testRules(test)).toContain('SUCCESS');
    },
  );

  it('raises the alert for a member that is down', async () => {
    await cluster.stop('m3');
    const down = 'ALERTS{alertname="EtcdMemberDown", alertstate="pending", ins="etcd-3"}';
    await until('the alert', async () => (await query(down, Date.now()))[0] ?? null);
    const up = () => query('sum by (job) (up{job="etcd"})', Date.now());
    await expect.poll(up, { timeout: 15_000 }).toEqual(['2']);
  });
});
