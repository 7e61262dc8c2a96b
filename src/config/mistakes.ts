/** Names common mistakes in the URLs of a cluster. The warnings never change how a member starts. */

import { ValueError } from '../base/value-error.ts';
import type { Settings } from './flags.ts';
import { type LogNote, note } from './note.ts';
import { initialClusterUrls } from './start.ts';
import { splitUrl } from './url.ts';

type Members = ReadonlyMap<string, readonly string[]>;

const LOCAL_HOST = /^(localhost|127\.[\d.]+|0\.0\.0\.0|::1?)$/i;

/** Warns of the mistakes that show when a member's settings are compared with its peers' URLs. */
export function clusterMistakes(config: Settings): LogNote[] {
  try {
    const members = initialClusterUrls(config.initialCluster);
    return [...unreachableUrls(config, members), ...copiedName(config, members)];
  } catch (error) {
    // A first start reports an invalid list, and a restart ignores it.
    if (error instanceof ValueError) return [];
    throw error;
  }
}

function isLocal(url: string): boolean {
  const { scheme, host } = splitUrl(url);
  return scheme.startsWith('unix') || LOCAL_HOST.test(host);
}

function* unreachableUrls(config: Settings, members: Members): Generator<LogNote> {
  // Each member counts once, because one host can have several addresses.
  const remote = [...members.values()].flatMap((urls) => urls.find((url) => !isLocal(url)) ?? []);
  if (new Set(remote.map((url) => splitUrl(url).host)).size < 2) return;
  const advertised = {
    'advertise-client-urls': config.advertiseClientUrls,
    'initial-advertise-peer-urls': config.initialAdvertisePeerUrls,
  };
  for (const [flag, urls] of Object.entries(advertised)) {
    if (urls.length === 0 || !urls.every(isLocal)) continue;
    yield note('configured', 'warn', 'other hosts cannot reach the advertised URLs', {
      [flag]: urls,
      advice: `set --${flag} to this host's own address. Peers, and clients such as Patroni, connect to what a member advertises`,
    });
  }
}

function* copiedName(config: Settings, members: Members): Generator<LogNote> {
  const { name, initialAdvertisePeerUrls: own } = config;
  const owners = [...members].filter(([, urls]) => urls.some((url) => own.includes(url)));
  const [owner] = owners;
  if (owner === undefined || owners.length > 1) return;
  const [listedName, urls] = owner;
  // A name that is listed for several hosts has more URLs than this member advertises.
  if (listedName === name && urls.length <= own.length) return;
  if (!members.has(name)) return;
  yield note(
    'configured',
    'warn',
    "--initial-cluster gives this member's name to another peer URL",
    {
      name,
      advice:
        listedName === name
          ? 'give each member its own --name, and list it under that name'
          : `each member needs its own --name, and this one is listed as ${listedName}`,
    },
  );
}
