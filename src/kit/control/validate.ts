/** Checks a JSON value against a schema, with errors that name the field. */

import { Ajv, type ErrorObject } from 'ajv';
import { ValueError } from '../../base/value-error.ts';
import { shownKey } from '../../config/key-file.ts';
import { orNull, type Schema } from '../embed/remote/schemas.ts';

/** Ajv compiles each schema on its first use. Ours are constants, which it need not check. */
const ajv = new Ajv({
  allErrors: true,
  verbose: true,
  allowUnionTypes: true,
  meta: false,
  validateSchema: false,
});

/** Throws a `ValueError` unless the request body `value` matches `schema`. */
export function validate(schema: Schema, value: unknown): void {
  const errors = ajv.validate(schema, value) ? [] : (ajv.errors ?? []);
  // A misspelled field is also a missing one, but its own name shows the mistake.
  const error = errors.find(({ keyword }) => keyword === 'additionalProperties') ?? errors[0];
  if (error !== undefined) throw new ValueError(textOf(error));
}

function textOf({ instancePath, keyword, params, message, parentSchema }: ErrorObject): string {
  const path = instancePath.slice(1);
  if (keyword === 'additionalProperties') {
    const name = (path && `${path}/`) + params['additionalProperty'];
    const known = Object.keys(parentSchema?.['properties'] ?? {}).join(', ') || 'none';
    return `unknown field ${shownKey(name)}: expected ${known}`;
  }
  const hint = params['allowedValues']?.join(', ') ?? parentSchema?.['description'];
  return `${path ? shownKey(path) : 'the body'} ${message}${hint ? ` (${hint})` : ''}`;
}

/** Removes the optional fields that are null, which is how many JSON libraries omit a field. */
export function dropNulls(schema: Schema, value: unknown): void {
  if (typeof value !== 'object' || value === null) return;
  const { properties = {}, required = [], additionalProperties } = schema;
  for (const [name, each] of Object.entries(value)) {
    const isDeclared = Object.hasOwn(properties, name);
    const field = isDeclared ? properties[name] : additionalProperties;
    if (each === null && isDeclared && !required.includes(name))
      Reflect.deleteProperty(value, name);
    else if (field) dropNulls(field, each);
  }
}

/** Returns `schema` with its optional fields nullable, since `dropNulls` accepts null for them. */
export function allowingNulls(schema: Schema): Schema {
  const { properties, required = [], additionalProperties: others } = schema;
  const declared = Object.entries(properties ?? {}).map(([name, field]) => [
    name,
    allowingNulls(required.includes(name) ? field : orNull(field)),
  ]);
  return {
    ...schema,
    ...(properties && { properties: Object.fromEntries(declared) }),
    ...(others && { additionalProperties: allowingNulls(others) }),
  };
}
