/**
 * DNS discovery (`--discovery-srv`): builds the initial cluster from a domain's SRV records. A
 * record belongs to this member if it resolves to the same address and port as one of the member's
 * advertised peer URLs. Service names, log lines and errors match etcd's. The caller provides the
 * DNS resolver.
 */

import { errorMessage } from '../base/errors.ts';
import type { Settings } from '../config/flags.ts';
import { joinHostPort, splitUrl } from '../config/url.ts';
import type { Log } from '../log/log.ts';
import { BootstrapError } from '../replica/bootstrap/bootstrap.ts';

interface SrvRecord {
  /** The target host name, with its trailing dot. */
  readonly name: string;
  readonly port: number;
  readonly priority: number;
}

export interface SrvResolver {
  /** Looks up `_service._tcp.domain`. Rejects with Go's error message. */
  srv(service: string, domain: string): Promise<readonly SrvRecord[]>;
  /** Resolves a host name to one address, preferring IPv4. Rejects with Go's error message. */
  host(name: string): Promise<string>;
}

/** Returns the cluster in the format of `--initial-cluster`. Rejects with `BootstrapError`. */
export async function clusterFromSrv(
  config: Settings,
  resolver: SrvResolver,
  log: Log,
): Promise<string> {
  const suffix = config.discoverySrvName === '' ? '' : `-${config.discoverySrvName}`;
  const logLookup = (name: string, scheme: string, { entries, error }: LookupResult): void =>
    log.info(`get cluster for ${name} SRV`, {
      'service-scheme': scheme,
      'service-name': `${name}${suffix}`,
      'server-name': config.name,
      'discovery-srv': config.discoverySrv,
      'advertise-peer-urls': config.initialAdvertisePeerUrls,
      'found-cluster': entries,
      ...(error === null ? {} : { error }),
    });
  const secure = await entriesOf(`etcd-server-ssl${suffix}`, 'https', config, resolver);
  logLookup('etcd-server-ssl', 'https', secure);
  const plain = await entriesOf(`etcd-server${suffix}`, 'http', config, resolver);
  const entries = [...secure.entries, ...plain.entries];
  // As in etcd, this second log line lists the entries of both the https and the http lookup.
  logLookup('etcd-server', 'http', { entries, error: plain.error });
  const problems = [secure.error, plain.error].filter((error) => error !== null);
  if (problems.length > 0) {
    log.warn('failed to resolve during SRV discovery', { error: problems.join('\n') });
  }
  if (entries.length === 0) throw failure(problems.join('\n'));
  for (const node of entries) log.info('got bootstrap from DNS for etcd-server', { node });
  if (!entries.some((entry) => entry.startsWith(`${config.name}=`))) {
    throw failure(`cannot find local etcd member "${config.name}" in SRV records`);
  }
  return entries.join(',');
}

interface LookupResult {
  readonly entries: readonly string[];
  readonly error: string | null;
}

function failure(reason: string): BootstrapError {
  return new BootstrapError(`error setting up initial cluster: ${reason}`);
}

async function entriesOf(
  service: string,
  scheme: 'https' | 'http',
  config: Settings,
  resolver: SrvResolver,
): Promise<LookupResult> {
  const own = new Map<string, string>();
  try {
    for (const url of config.initialAdvertisePeerUrls) {
      const { host, port } = splitUrl(url);
      own.set(joinHostPort(await resolver.host(host), port), url);
    }
  } catch (error) {
    return { entries: [], error: errorMessage(error) };
  }
  const errorPrefix = `error querying DNS SRV records for _${service}`;
  try {
    const records = await resolver.srv(service, config.discoverySrv);
    const { entries, problem } = await namedEntries(records, {
      service,
      scheme,
      own,
      config,
      resolver,
    });
    const error = entries.length > 0 || problem === null ? null : `${errorPrefix} ${problem}`;
    return { entries, error };
  } catch (error) {
    return { entries: [], error: `${errorPrefix} ${errorMessage(error)}` };
  }
}

interface Naming {
  readonly service: string;
  readonly scheme: string;
  /** This member's advertised peer URLs, keyed by resolved address. */
  readonly own: ReadonlyMap<string, string>;
  readonly config: Settings;
  readonly resolver: SrvResolver;
}

/**
 * Turns SRV records into `name=url` entries for `--initial-cluster`. A record has no member name,
 * so, as in etcd, this member's records get its `--name` and the other records are named 0, 1, 2
 * and so on. `problem` says why the last unusable record was left out.
 */
async function namedEntries(
  records: readonly SrvRecord[],
  { service, scheme, own, config, resolver }: Naming,
): Promise<{ readonly entries: readonly string[]; readonly problem: string | null }> {
  const entries: string[] = [];
  let problem: string | null = null;
  let others = 0;
  for (const { name: target, port } of records.toSorted((a, b) => a.priority - b.priority)) {
    let address: string;
    try {
      address = await resolver.host(target);
    } catch (error) {
      problem = errorMessage(error);
      continue;
    }
    const ownUrl = own.get(joinHostPort(address, port));
    const name = ownUrl === undefined ? String(others++) : config.name;
    const url = `${scheme}://${joinHostPort(target.replace(/\.$/, ''), port)}`;
    if (ownUrl === undefined || splitUrl(ownUrl).scheme === scheme) {
      entries.push(`${name}=${url}`);
      continue;
    }
    const what = `bootstrap at ${url} from DNS for ${service}`;
    problem = `${what} has scheme mismatch with expected peer ${ownUrl}`;
  }
  return { entries, problem };
}
