import { expect, it } from 'vitest';
import { ValueError } from '../base/value-error.ts';
import { parseRotation } from './validate.ts';

it('the log rotation configuration uses defaults for missing fields', () => {
  expect(parseRotation('{"maxsize": 1, "MaxAge": 2, "compress": true, "other": {}}')).toEqual({
    maxSize: 1,
    maxAge: 2,
    maxBackups: 0,
    localTime: false,
    compress: true,
  });
});

const IMPROPER = 'improperly formatted log rotation config: ';
const INVALID = 'invalid log rotation config: json: cannot unmarshal ';
const FIELD = 'into Go struct field logRotationConfig.Logger.';

it.each(['', '{"maxsize":', 'x', '{} x', '{"a":1,}'])(
  'the log rotation configuration %j is refused as malformed',
  (json) => expect(() => parseRotation(json)).toThrow(IMPROPER),
);

it.each([
  ['[]', `${INVALID}array into Go value of type embed.logRotationConfig`],
  ['3', `${INVALID}number into Go value of type embed.logRotationConfig`],
  ['true', `${INVALID}bool into Go value of type embed.logRotationConfig`],
  ['{"maxsize":1.5}', `${INVALID}number 1.5 ${FIELD}maxsize of type int`],
  ['{"maxage":"1"}', `${INVALID}string ${FIELD}maxage of type int`],
  ['{"maxbackups":[1]}', `${INVALID}array ${FIELD}maxbackups of type int`],
  ['{"localtime":{}}', `${INVALID}object ${FIELD}localtime of type bool`],
  ['{"compress":1}', `${INVALID}number ${FIELD}compress of type bool`],
])("the invalid log rotation configuration %s is refused as in Go's etcd", (json, message) => {
  expect(() => parseRotation(json)).toThrow(new ValueError(message));
});
