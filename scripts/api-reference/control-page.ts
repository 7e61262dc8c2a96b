/** Renders the control API's OpenAPI description. Routes of the same operation share a section. */

import type { Schema } from '../../src/kit/embed/remote/schemas.ts';
import { anchorOf, code, page, table } from './markdown.ts';

interface Body {
  readonly content: {
    readonly 'application/json': { readonly schema: Schema & { $ref?: string } };
  };
}

interface Operation {
  readonly operationId: string;
  readonly summary: string;
  readonly requestBody?: Body;
  readonly responses: { readonly 200: Body };
}

export interface OpenApi {
  readonly paths: Record<string, Record<string, Operation>>;
  readonly components: {
    readonly schemas: Record<string, Schema>;
    readonly responses: { readonly error: { readonly description: string } };
  };
}

type Route = Operation & { readonly route: string };
type Field = readonly [path: string, schema: Schema, isRequired: boolean];

const INTRODUCTION = `This page lists every route of the control API, which offers the test kit as
JSON over HTTP. [The guide](../testing/other-languages.md) shows how to start it, and \`GET /openapi.json\`
returns the description from which this page is generated.

Every request needs the header \`Authorization: Bearer $ETCD_CONTROL_TOKEN\`. A request field is
optional unless it is marked as required, and \`null\` is the same as omitting it. The options of
a new store or cluster default to the flags of \`run\` or \`serve\`.`;

/** Where to look for the JavaScript function or method behind an operation, in order. */
const OWNERS = [
  '',
  'Etcd.',
  'EtcdCluster.',
  'CallControls.',
  'Rewindable.',
  'ClientLink.',
  'CallHold.',
  'Fault.',
];

const schemaOf = ({ content }: Body) => content['application/json'].schema;

/** `targets` has the links to the JavaScript API. Throws if a request field has no description. */
export function controlPage(
  { paths, components }: OpenApi,
  targets: ReadonlyMap<string, string>,
): string {
  const operations = new Map<string, Route[]>();
  for (const [path, methods] of Object.entries(paths)) {
    for (const [method, operation] of Object.entries(methods)) {
      const name = operation.operationId.replace(/.*_/, '');
      const route = { ...operation, route: `${method.toUpperCase()} ${path}` };
      operations.set(name, [...(operations.get(name) ?? []), route]);
    }
  }
  return page('Control API reference', [
    INTRODUCTION,
    '## Operations',
    [...operations.keys()].map((name) => `[${code(name)}](#${anchorOf(name)})`).join(',\n'),
    ...[...operations].flatMap(([name, routes]) => section(name, routes, targets)),
    '## Objects',
    ...Object.entries(components.schemas).flatMap(([name, schema]) => [
      `### The ${name} object`,
      table(['Field', 'Type', 'Description'], fieldsOf(schema).map(responseRow)),
    ]),
    '## Errors',
    'A request that fails gets [an error object](#the-error-object) and one of these statuses:',
    components.responses.error.description,
  ]);
}

function section(
  name: string,
  routes: readonly Route[],
  targets: ReadonlyMap<string, string>,
): string[] {
  const distinct = (render: (route: Route) => string): string[] => [...new Set(routes.map(render))];
  const method = OWNERS.map((owner) => owner + name).find((full) => targets.has(full));
  const summaries = distinct(({ summary }) => `${summary}.`);
  const lines = distinct(({ route, summary, responses }) => {
    const object = schemaOf(responses[200]).$ref?.replace(/.*\//, '');
    const response =
      object === undefined ? '' : ` responds with [a ${object}](#the-${object}-object).`;
    return `- ${code(route)}${response}${summaries.length > 1 ? ` ${summary}.` : ''}`;
  });
  return [
    `### ${name}`,
    ...(summaries.length === 1 ? summaries : []),
    lines.join('\n'),
    ...distinct(requestTable),
    ...distinct(({ responses }) => {
      const schema = schemaOf(responses[200]);
      return schema.properties
        ? `The response has this form:\n\n\`\`\`ts\n${shapeOf(schema)}\n\`\`\``
        : '';
    }),
    method === undefined ? '' : `[${code(method)}](${targets.get(method)}) has the details.`,
  ];
}

function requestTable({ route, requestBody }: Route): string {
  const fields = requestBody === undefined ? [] : fieldsOf(schemaOf(requestBody));
  const rows = fields.map(([path, schema, isRequired]) => {
    if (!schema.description) throw new Error(`the field ${path} of ${route} has no description`);
    const types = typesOf(schema).filter((type) => type !== 'null');
    return [code(path) + (isRequired ? ' (required)' : ''), types.join(' or '), describe(schema)];
  });
  return table(['Request field', 'Type', 'Description'], rows);
}

function responseRow([path, schema]: Field): string[] {
  return [code(path), typesOf(schema).join(' or '), describe(schema)];
}

/** Lists the fields at any depth. In a path, `[]` is an item of an array, and `*` is any name. */
function fieldsOf(schema: Schema, parent = ''): Field[] {
  const { properties = {}, required = [], items, additionalProperties } = schema;
  if (items) return fieldsOf(items, `${parent}[]`);
  if (additionalProperties) return fieldsOf(additionalProperties, `${parent}.*`);
  return Object.entries(properties).flatMap(([name, field]): Field[] => {
    const path = parent === '' ? name : `${parent}.${name}`;
    return [[path, field, required.includes(name)], ...fieldsOf(field, path)];
  });
}

function typesOf({ type, items }: Schema): string[] {
  return [type].flat().map((name) => (name === 'array' && items ? `${typesOf(items)}[]` : name));
}

/** Writes a schema in the style of a TypeScript type. */
function shapeOf(schema: Schema): string {
  const { properties = {}, required = [], items, additionalProperties: others } = schema;
  if (items) return `${shapeOf(items)}[]`;
  const line = (name: string, field: Schema): string =>
    `${field.description ? `// ${field.description}\n` : ''}${name}: ${shapeOf(field)};`;
  const lines = Object.entries(properties).map(([name, field]) =>
    line(required.includes(name) ? name : `${name}?`, field),
  );
  if (others) lines.push(line('[key: string]', others));
  if (lines.length === 0) return typesOf(schema).join(' | ');
  return `{\n${lines.join('\n').replace(/^/gm, '  ')}\n}`;
}

function describe(schema: Schema): string {
  const values = schema.enum?.flatMap((value) => (value === null ? [] : code(value || '""')));
  const parts = [
    schema.description,
    values && `one of ${values.join(', ')}`,
    schema.minimum !== undefined && `at least ${schema.minimum}`,
    schema.maximum !== undefined && `at most ${schema.maximum}`,
  ];
  return parts.filter(Boolean).join('; ');
}
