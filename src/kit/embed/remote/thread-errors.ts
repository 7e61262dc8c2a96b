/** Carries an error between threads with its class and fields, which `postMessage` would lose. */

import { EtcdError } from '../../../base/errors.ts';
import { ValueError } from '../../../base/value-error.ts';
import { ClientError, CompactedError } from '../../../client/errors.ts';
import { BootstrapError } from '../../../replica/bootstrap/bootstrap.ts';
import { ListenError } from '../../../server/front/listener.ts';
import { EngineError } from '../../../storage/errors.ts';
import { TlsError } from '../../../tls/material.ts';
import { EmbeddedOnlyError } from '../embedded-only-error.ts';
import { UnhitFaultError } from '../unhit-fault-error.ts';

/** Subclasses precede their base classes, because the first `instanceof` match is used. */
const CLASSES = [
  ValueError,
  UnhitFaultError,
  EmbeddedOnlyError,
  ListenError,
  EngineError,
  TlsError,
  BootstrapError,
  CompactedError,
  ClientError,
  EtcdError,
  TypeError,
  RangeError,
];

export interface SentError {
  readonly classIndex: number;
  readonly message: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

export function errorToSend(thrown: unknown): SentError {
  const error = Error.isError(thrown) ? thrown : new Error(String(thrown));
  const primitives = Object.entries(error).filter(([, value]) => Object(value) !== value);
  return {
    classIndex: CLASSES.findIndex((each) => error instanceof each),
    message: error.message,
    fields: Object.fromEntries(primitives),
  };
}

export function errorFrom({ classIndex, message, fields }: SentError): Error {
  return Object.assign(Reflect.construct(Error, [message], CLASSES[classIndex] ?? Error), fields);
}
