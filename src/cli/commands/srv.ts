/** Discovers client endpoints from a domain's SRV records. TLS endpoints come first. */

import { errorMessage } from '../../base/errors.ts';
import { serviceResolver } from '../../platform/hosts.ts';
import { CommandError, Exit } from './command.ts';

const LOOKUP_MS_MAX = 10_000;

interface ClientRecord {
  readonly url: string;
  readonly priority: number;
}

export async function recordsOfDomain(domain: string, suffix: string): Promise<ClientRecord[]> {
  const resolver = serviceResolver(AbortSignal.timeout(LOOKUP_MS_MAX));
  const endpoints: ClientRecord[] = [];
  const problems: string[] = [];
  for (const [scheme, service] of [
    ['https', 'etcd-client-ssl'],
    ['http', 'etcd-client'],
  ] as const) {
    const name = suffix === '' ? service : `${service}-${suffix}`;
    try {
      for (const { name: host, port, priority } of await resolver.srv(name, domain)) {
        endpoints.push({ url: `${scheme}://${host.replace(/\.$/, '')}:${port}`, priority });
      }
    } catch (error) {
      problems.push(errorMessage(error));
    }
  }
  if (problems.length < 2) return endpoints;
  throw new CommandError(Exit.ERROR, `dns lookup errors: ${problems.join(' and ')}`);
}

export async function endpointsOfDomain(domain: string, suffix: string): Promise<string[]> {
  return (await recordsOfDomain(domain, suffix)).map(({ url }) => url);
}
