// The memory for responses, for tests of parts that have no member around them.
import {
  CallAccount,
  ConnectionAccount,
  ResponseMemory,
} from '../../src/base/flow/response-memory.ts';

export function newResponseMemory(monotonic = () => performance.now()): ResponseMemory {
  return new ResponseMemory({ log: { warn() {} }, monotonic });
}

/** The account of a call on a connection of its own. */
export function newAccount(memory: ResponseMemory, reset = () => {}): CallAccount {
  const connection = new ConnectionAccount(memory, { peer: '', destroy: reset });
  return new CallAccount(connection, { isWindowClosed: false, reset }, '');
}
