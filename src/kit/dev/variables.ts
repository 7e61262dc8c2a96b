/** Builds the environment variables of `run` and `serve`, and parses `--env` and `--omit-env`. */

import type { EtcdCluster } from '../embed/cluster.ts';
import { type OwnFlag, usageError } from './arguments.ts';

/** Environment variables for a child process. An undefined value unsets an inherited variable. */
export type Variables = Readonly<Record<string, string | undefined>>;

const NAMES = [
  'ETCD_ENDPOINTS',
  'ETCDCTL_ENDPOINTS',
  'ETCDCTL_API',
  'ETCD_CACERT',
  'ETCDCTL_CACERT',
  'ETCD_USERNAME',
  'ETCD_PASSWORD',
  'ETCDCTL_USER',
  'ETCD_CONTROL_URL',
  'ETCD_CONTROL_TOKEN',
  'ETCD_CONTROL_CLUSTER',
] as const;

/** Parses `--env NAME=VALUE`. Placeholders such as `{url}` are filled in once the cluster runs. */
export const ENV: OwnFlag<Readonly<Record<string, string>>> = {
  usage:
    "set a variable, as NAME=VALUE; VALUE may contain the first member's {url}, {host} and " +
    '{port}, or a variable that this command sets, such as {ETCD_ENDPOINTS}; may be repeated',
  parse(text, flag, earlier) {
    const [, name, value = ''] = /^([^=]+)=(.*)$/s.exec(text) ?? [];
    if (name !== undefined) return { ...earlier, [name]: value };
    throw usageError(`--${flag} takes NAME=VALUE, such as 'ETCD_URL={url}', not "${text}"`);
  },
};

/** Parses `--omit-env PATTERNS` into the names of the variables that match. */
export const OMIT_ENV: OwnFlag<readonly string[]> = {
  usage:
    "leave out some of the variables that this command sets, such as 'ETCDCTL_*', " +
    'even if they are inherited',
  parse(text, flag, earlier = []) {
    const names = text.split(',').flatMap((pattern) => {
      const form = /^[\w*]+$/.test(pattern) ? RegExp(`^${pattern.replace(/\*+/g, '.*')}$`) : null;
      const matching = NAMES.filter((name) => form?.test(name));
      if (matching.length > 0) return matching;
      throw usageError(`--${flag} "${pattern}" matches none of ${NAMES.join(', ')}`);
    });
    return [...earlier, ...names];
  },
};

/** Returns the program's environment variables. `control` is null without the control API. */
export function variablesOf(
  { clientUrls, caFile, connectOptions, program }: EtcdCluster,
  control: Readonly<Record<'url' | 'token' | 'path', string>> | null,
  { env, omitted }: { env: Readonly<Record<string, string>>; omitted: readonly string[] },
): Variables {
  const endpoints = clientUrls.join(',');
  const { username, password = '' } = connectOptions;
  const standard: { readonly [Name in (typeof NAMES)[number]]?: string } = {
    ETCD_ENDPOINTS: endpoints,
    ETCDCTL_ENDPOINTS: endpoints,
    ETCDCTL_API: '3',
    ...(caFile !== null && { ETCD_CACERT: caFile, ETCDCTL_CACERT: caFile }),
    ...(username !== undefined && {
      ETCD_USERNAME: username,
      ETCD_PASSWORD: password,
      ETCDCTL_USER: `${username}:${password}`,
    }),
    ...(control !== null && {
      ETCD_CONTROL_URL: control.url,
      ETCD_CONTROL_TOKEN: control.token,
      ETCD_CONTROL_CLUSTER: control.path,
    }),
  };
  // A regular expression splits the URL, because `URL.port` would be empty for 80 and 443.
  const [url = '', host = '', port = ''] = /^.*\/(.*):(.*)$/.exec(clientUrls[0] ?? '') ?? [];
  const placeholders = new Map(Object.entries({ url, host, port, ...standard }));
  return {
    ...standard,
    ...(program !== null && { ETCD_NODE_PROGRAM: program }),
    // Omitted variables are unset, because an inherited value would point at some other etcd.
    ...Object.fromEntries(omitted.map((name) => [name, undefined])),
    ...Object.fromEntries(
      Object.entries(env).map(([name, value]) => [name, expand(value, placeholders)]),
    ),
  };
}

function expand(text: string, placeholders: ReadonlyMap<string, string>): string {
  return text.replace(/\{([a-z]\w*)\}/gi, (placeholder, name: string) => {
    const value = placeholders.get(name);
    if (value !== undefined) return value;
    const known = [...placeholders.keys()].map((each) => `{${each}}`).join(', ');
    throw usageError(`--env has no value for ${placeholder}, only for ${known}`);
  });
}
