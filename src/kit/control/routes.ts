/** The routes of the control API, derived from the kit's table of operations. */

import { must } from '../../base/assert.ts';
import { type Kind, OPERATIONS, type Operation } from '../embed/remote/operations.ts';
import {
  about,
  allOf,
  BOOLEAN,
  COUNT,
  fields,
  type Schema,
  TEXT,
  TEXTS,
} from '../embed/remote/schemas.ts';
import { ControlError } from './errors.ts';

/** The kinds of objects that have a URL path. A store is a single member outside a cluster. */
export const RESOURCES = {
  store: { kind: 'member', path: '/stores/{id}' },
  cluster: { kind: 'cluster', path: '/clusters/{id}' },
  member: { kind: 'member', path: '/clusters/{id}/members/{name}' },
  link: { kind: 'link', path: '/links/{id}' },
  fault: { kind: 'fault', path: '/faults/{id}' },
  hold: { kind: 'hold', path: '/holds/{id}' },
} as const satisfies Record<string, { readonly kind: Kind; readonly path: string }>;

export type Resource = keyof typeof RESOURCES;

/**
 * Operations offered only on the cluster, not on its members. They either affect all members, or
 * involve a stopped member, which has no URL path.
 */
const CLUSTER_WIDE = [
  'advance',
  'expireLeases',
  'heal',
  'reset',
  'checkpoint',
  'rewind',
  'put',
  'serverLog',
  'stop',
  'crash',
  'restart',
  'close',
  'beginCleanup',
  'beginTest',
  'endTest',
];

const optional = (description: string): Schema => ({ type: ['string', 'null'], description });

const FAULT = allOf({
  path: about(TEXT, 'its path in this API'),
  cause: { type: 'string', description: 'the request that injected it' },
  hits: { ...COUNT, description: 'calls, messages or writes affected; 0 means nothing was tested' },
  isActive: about(BOOLEAN, 'false once it has been cleared or used up'),
  message: optional('why it has tested nothing so far; null if it has, or if it is optional'),
});
const ENDPOINT = {
  path: about(TEXT, 'its path in this API'),
  clientUrls: about(TEXTS, 'the URLs for etcd clients'),
  ca: optional('the generated CA certificate, in PEM'),
  caFile: optional('the path of a file with that certificate'),
  username: optional('the user to log in as, if auth is set'),
  password: optional('the password of that user'),
};
const unhitFaults = about(
  { type: 'array', items: FAULT },
  'the faults that have tested nothing; a skipped outage has the path of its store or cluster',
);
const ignoresUnhitFaults = about(BOOLEAN, "whether the option unhitFaults is 'ignore'");
const program = optional('the etcd program that the members run; null for the embedded server');
const orderSeed: Schema = {
  type: ['integer', 'null'],
  description:
    "the seed in use, to print if a test fails; null with behaveAs etcd-node, or on Go's etcd",
};

/** An object with all of these fields, and with the one that `stop`, `crash` and `restart` add. */
function withOutage(properties: Record<string, Schema>): Schema {
  const outage = about(TEXT, 'only after stop, crash and restart: the path of that fault');
  return fields({ ...properties, outage }, Object.keys(properties));
}

/** The response schema of each resource. */
export const DESCRIPTIONS: Readonly<Record<Resource, Schema>> = {
  store: withOutage({ ...ENDPOINT, program, orderSeed, unhitFaults, ignoresUnhitFaults }),
  cluster: withOutage({
    ...ENDPOINT,
    names: about(TEXTS, 'the names of all members'),
    program,
    orderSeed,
    unhitFaults,
    ignoresUnhitFaults,
  }),
  member: withOutage({
    ...ENDPOINT,
    name: about(TEXT, "the member's name"),
    memberId: about(TEXT, 'the member ID in hexadecimal'),
    isLeader: about(BOOLEAN, 'whether it considers itself the leader'),
  }),
  link: allOf({ ...ENDPOINT, name: about(TEXT, 'its name in the call log') }),
  hold: FAULT,
  fault: FAULT,
};

export interface Route {
  readonly method: 'GET' | 'POST' | 'DELETE';
  readonly path: string;
  /** The resource that the route acts on. Null for the routes that start a store or cluster. */
  readonly resource: Resource | null;
  /** The name of the test kit method to call, or `get` if the route only reads the resource. */
  readonly name: string;
  readonly operation: Operation;
  readonly request: Schema;
  /** The resource that the response describes, unless the operation returns a value. */
  readonly result: Resource;
}

export const ROUTES: readonly Route[] = [
  routeOf('POST', '/stores', null, 'startEtcd', OPERATIONS.kit.startEtcd),
  routeOf('POST', '/clusters', null, 'startCluster', OPERATIONS.kit.startCluster),
  ...(Object.keys(RESOURCES) as Resource[]).flatMap(routesOf),
];

function routesOf(resource: Resource): Route[] {
  const { kind, path } = RESOURCES[resource];
  const operations = Object.entries<Operation>(OPERATIONS[kind]).filter(
    ([name, { summary }]) => summary && !(resource === 'member' && CLUSTER_WIDE.includes(name)),
  );
  return [
    routeOf('GET', path, resource, 'get', { summary: `Describe the ${resource}` }),
    ...operations.map(([name, operation]) =>
      name === 'close'
        ? routeOf('DELETE', path, resource, name, operation)
        : routeOf('POST', `${path}/${name}`, resource, name, operation),
    ),
  ];
}

function routeOf(
  method: Route['method'],
  path: string,
  resource: Resource | null,
  name: string,
  operation: Operation,
): Route {
  const params = paramsOf(operation);
  const request = fields(
    Object.assign({}, ...params.map(([key, schema]) => schema.properties ?? { [key]: schema })),
    params
      .filter(([, { properties, type }]) => properties === undefined && !type.includes('null'))
      .map(([key]) => key),
  );
  const { creates, isOutage } = operation;
  const created = isOutage && creates === 'fault' ? undefined : (creates as Resource | undefined);
  const isStore = created === 'member' && resource !== 'cluster';
  const result = isStore ? 'store' : must(created ?? resource, 'the kit only creates');
  return { method, path, resource, name, operation, request, result };
}

function paramsOf({ params = {} }: Operation): [string, Schema][] {
  return Object.entries(params).map(([key, schema]) => [key, must(schema, 'a JSON argument')]);
}

/**
 * Builds an operation's arguments from a request body. The fields of an options argument are at the
 * top level of the body, and are collected into an object here.
 */
export function argumentsOf({ operation }: Route, body: Record<string, unknown>): unknown[] {
  return paramsOf(operation).map(([key, { properties }]) =>
    properties === undefined
      ? body[key]
      : Object.fromEntries(
          Object.keys(properties)
            .map((name) => [name, body[name]])
            .filter(([, value]) => value !== undefined),
        ),
  );
}

const patternOf = (path: string): string => path.replace(/\{\w+\}/g, '([^/]+)');
const PATTERNS = ROUTES.map((route) => ({ route, pattern: RegExp(`^${patternOf(route.path)}$`) }));

/** Returns the matching route, followed by the path's values for `{id}` and `{name}`. */
export function findRoute(method: string, path: string): [Route, ...string[]] {
  const atPath = PATTERNS.filter(({ pattern }) => pattern.test(path));
  const found = atPath.find(({ route }) => route.method === method);
  if (found !== undefined) return [found.route, ...(found.pattern.exec(path)?.slice(1) ?? [])];
  if (atPath.length > 0) {
    const methods = atPath.map(({ route }) => route.method).join(' or ');
    throw new ControlError(405, `${path} takes ${methods}, not ${method}`);
  }
  const parent = path.replace(/\/[^/]*$/, '');
  const { resource } = PATTERNS.find(({ pattern }) => pattern.test(parent))?.route ?? {};
  if (!resource) throw new ControlError(400, `unknown path ${path}: see /openapi.json`);
  const names = ROUTES.filter((route) => route.resource === resource && route.method === 'POST');
  throw new ControlError(
    400,
    `a ${resource} has no operation ${path.slice(parent.length + 1)}, ` +
      `only ${names.map(({ name }) => name).join(', ')}`,
  );
}
