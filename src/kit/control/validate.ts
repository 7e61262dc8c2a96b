/** Checks a JSON value against a schema, with errors that name the field. */

import { ValueError } from '../../base/value-error.ts';
import { shownKey } from '../../config/key-file.ts';
import { shapeOf } from '../../config/options.ts';
import { type JsonType, orNull, type Schema } from '../embed/remote/schemas.ts';

const SHAPES: Readonly<Record<JsonType, string>> = {
  string: 'a string',
  number: 'a number',
  integer: 'an integer',
  boolean: 'a boolean',
  object: 'an object',
  array: 'an array',
  null: 'null',
};

/**
 * Throws a `ValueError` unless `value` matches `schema`. `path` names the value in the error, and
 * is empty for the whole request body.
 */
export function validate(schema: Schema, value: unknown, path = ''): void {
  const refuse = (wanted: string, found: unknown): never => {
    throw new ValueError(`${path || 'the body'} must be ${wanted}, not ${found}`);
  };
  const shapes = [schema.type].flat().map((type) => SHAPES[type]);
  const isInteger = Number.isSafeInteger(value) && shapes.includes(SHAPES.integer);
  if (!isInteger && !shapes.includes(shapeOf(value))) {
    const isFraction = typeof value === 'number' && shapes.includes(SHAPES.integer);
    const hint = schema.description === undefined || isFraction ? '' : ` (${schema.description})`;
    refuse(shapes.join(' or ') + hint, typeof value === 'number' ? value : shapeOf(value));
  }
  if (typeof value === 'string') {
    if (schema.enum?.includes(value) === false) {
      refuse(`one of ${schema.enum.join(', ')}`, shownKey(value));
    }
  } else if (typeof value === 'number') {
    if (value < (schema.minimum ?? value)) refuse(`at least ${schema.minimum}`, value);
    if (value > (schema.maximum ?? value)) refuse(`at most ${schema.maximum}`, value);
  } else if (Array.isArray(value)) {
    for (const [i, item] of value.entries()) {
      if (schema.items !== undefined) validate(schema.items, item, `${path}[${i}]`);
    }
  } else if (typeof value === 'object' && value !== null) validateFields(schema, value, path);
}

function validateFields(schema: Schema, object: object, path: string): void {
  const { properties = {}, required = [], additionalProperties } = schema;
  const pathOf = (name: string): string => (path === '' ? '' : `${path}.`) + shownKey(name);
  for (const [name, value] of Object.entries(object)) {
    const field = Object.hasOwn(properties, name) ? properties[name] : additionalProperties;
    if (field === false) {
      const known = Object.keys(properties).join(', ') || 'none';
      throw new ValueError(`unknown field ${pathOf(name)}: expected ${known}`);
    }
    if (field !== undefined) validate(field, value, pathOf(name));
  }
  const missing = required.find((name) => !Object.hasOwn(object, name));
  if (missing !== undefined) throw new ValueError(`missing field ${pathOf(missing)}`);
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
