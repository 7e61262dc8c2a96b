/** The OpenAPI description of the control API. */

import { about, fields, TEXT } from '../embed/remote/schemas.ts';
import { STATUSES } from './errors.ts';
import { PROCESS_ROUTES } from './process-routes.ts';
import { DESCRIPTIONS, ROUTES, type Route } from './routes.ts';
import { allowingNulls } from './validate.ts';

export const OPENAPI_PATH = '/openapi.json';

const json = (schema: object) => ({ content: { 'application/json': { schema } } });
const named = (name: string) => ({ $ref: `#/components/schemas/${name}` });

export function openApi(): object {
  const self = { description: 'This description', ...json({ type: 'object' }) };
  const paths: Record<string, object> = {
    [OPENAPI_PATH]: {
      get: { operationId: 'openApi', summary: 'Describe this API', responses: { 200: self } },
    },
  };
  for (const { method, name, summary, response } of PROCESS_ROUTES) {
    const responses = { 200: { description: 'The result', ...json(response) } };
    paths[`/${name}`] = { [method.toLowerCase()]: { operationId: name, summary, responses } };
  }
  for (const route of ROUTES) {
    paths[route.path] = { ...paths[route.path], [route.method.toLowerCase()]: described(route) };
  }
  const statuses = Object.entries(STATUSES).map(([status, meaning]) => `- ${status}: ${meaning}`);
  return {
    openapi: '3.1.0',
    info: { title: 'etcd-node control API', version: '1' },
    security: [{ token: [] }],
    paths,
    components: {
      securitySchemes: { token: { type: 'http', scheme: 'bearer' } },
      schemas: {
        ...DESCRIPTIONS,
        error: fields({ error: about(TEXT, 'what went wrong') }, ['error']),
      },
      responses: { error: { description: statuses.join('\n'), ...json(named('error')) } },
    },
  };
}

function described({ method, path, resource, name, operation, request, result }: Route): object {
  const { summary, returns } = operation;
  const response = returns ? fields({ [returns[0]]: returns[1] }, [returns[0]]) : named(result);
  const requestBody = {
    required: Boolean(request.required?.length),
    ...json(allowingNulls(request)),
  };
  return {
    operationId: resource === null ? name : `${resource}_${name}`,
    summary,
    parameters: [...path.matchAll(/\{(\w+)\}/g)].map(([, name]) => ({
      name,
      in: 'path',
      required: true,
      schema: TEXT,
    })),
    ...(method === 'POST' ? { requestBody } : {}),
    responses: {
      200: { description: `The ${returns?.[0] ?? result}`, ...json(response) },
      default: { $ref: '#/components/responses/error' },
    },
  };
}
