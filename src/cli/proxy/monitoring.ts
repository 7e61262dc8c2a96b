/** The gRPC proxy's HTTP endpoints: health and metrics. */

import http from 'node:http';
import https from 'node:https';
import { text } from 'node:stream/consumers';
import type { TlsOptions } from '../../client/runtime.ts';
import type { CertificateExpiry } from '../../member/observation/certificates.ts';
import { Families } from '../../metrics/instruments.ts';
import { CONTENT_TYPE, renderFamilies } from '../../metrics/prom-registry.ts';
import { certificateExpiryGauge } from '../../metrics/server-families.ts';
import { type PageRequest, pageRefusal, pageRulesOf } from '../../server/http/web-pages.ts';
import { verifyingAgent } from '../../tls/dial.ts';
import { Batcher } from './batcher.ts';
import type { Services } from './services.ts';
import type { Upstream } from './upstream.ts';

export interface Page {
  readonly status: number;
  readonly type: string;
  readonly body: string;
}

export type Monitor = (request: PageRequest, isSecure: boolean) => Promise<Page>;

const PAGE_REFUSED =
  'web pages of other sites are refused, and a browser needs TLS, an IP address or localhost\n';
const TEXT = 'text/plain; charset=utf-8';
const SCRAPE_TIMEOUT_MS = 5000;

/** Returns a handler that maps a request to a health or metrics response, and never rejects. */
export function monitoring(
  upstream: Upstream,
  services: Services,
  tls: TlsOptions | undefined,
  certificates: CertificateExpiry,
): Monitor {
  const batcher = new Batcher<Page>();
  const rules = pageRulesOf({});
  return async (request, isSecure) => {
    if (pageRefusal(rules, request, isSecure) !== null) {
      return { status: 403, type: TEXT, body: PAGE_REFUSED };
    }
    switch (request.url?.split('?')[0]) {
      case '/health':
      case '/proxy/health':
        return batcher.run('health', () => health(upstream));
      case '/metrics':
        return batcher.run('metrics', () => memberMetrics(upstream, tls));
      case '/proxy/metrics':
        return ownMetrics(services, certificates);
      default:
        return { status: 404, type: TEXT, body: '404 page not found\n' };
    }
  };
}

async function health(upstream: Upstream): Promise<Page> {
  const problem = await upstream.problem();
  const reason = problem === null ? '' : `GET ERROR:${problem}`;
  const body = JSON.stringify({ health: String(problem === null), reason });
  return { status: problem === null ? 200 : 503, type: 'application/json', body };
}

async function memberMetrics({ connection }: Upstream, tls: TlsOptions | undefined): Promise<Page> {
  const [endpoint = ''] = connection.endpoints.urls;
  const [scheme, client] = connection.isSecure(endpoint) ? ['https', https] : ['http', http];
  const url = `${scheme}://${endpoint.replace(/^https?:\/\/|\/$/g, '')}/metrics`;
  const deadline = connection.waits.now() + SCRAPE_TIMEOUT_MS;
  try {
    if (/^unixs?:/.test(endpoint)) throw new Error('it is a Unix socket');
    return await connection.waits.wait<Page>({ deadline }, (resolve, reject) => {
      const agent = scheme === 'https' && verifyingAgent();
      const request = client.get(url, { ...tls, agent }, (response) => {
        const status = response.statusCode ?? 502;
        text(response).then((body) => resolve({ status, type: CONTENT_TYPE, body }), reject);
      });
      request.on('error', reject);
      return () => void request.destroy();
    });
  } catch (error) {
    return { status: 502, type: TEXT, body: `cannot read the metrics of ${endpoint}: ${error}\n` };
  }
}

function ownMetrics({ cache, groups }: Services, certificates: CertificateExpiry): Promise<Page> {
  const families = new Families();
  const gauge = (name: string, help: string, value: number): void =>
    families.gauge(`etcd_grpc_proxy_${name}`, help).set(value);
  gauge('cache_hits_total', 'Reads served from the cache.', cache.hits);
  gauge('cache_keys_total', 'Cached ranges.', cache.size);
  gauge('cache_misses_total', 'Cacheable reads sent to a member.', cache.misses);
  gauge('watchers_coalescing_total', 'Upstream watches saved.', groups.watchersCoalesced);
  families
    .counter('etcd_grpc_proxy_events_coalescing_total', 'Upstream events saved.')
    .inc(groups.eventsCoalesced);
  certificates.setGauge(certificateExpiryGauge(families));
  return renderFamilies(families).then(
    (body) => ({ status: 200, type: CONTENT_TYPE, body }),
    (error) => ({ status: 500, type: TEXT, body: `cannot render the metrics: ${error}\n` }),
  );
}
