/** Helpers that declare a command's flags, one for each type of value. */

import type { Flag } from './command.ts';

export function text(name: string, value: string, usage: string): Flag {
  return { name, kind: 'string', default: value, usage };
}

export function isSet(name: string, usage: string, value = false): Flag {
  return { name, kind: 'bool', default: String(value), usage };
}

export function int(name: string, usage: string, value = 0): Flag {
  return { name, kind: 'int', default: String(value), usage };
}

export function duration(name: string, value: string, usage: string): Flag {
  return { name, kind: 'duration', default: value, usage };
}
