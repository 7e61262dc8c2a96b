/**
 * Refuses the arguments and options that a public call does not use. Plain JavaScript has no type
 * check, so the call would otherwise succeed with another meaning.
 */

/**
 * The number of arguments before a call's options, and the names of those options. `tolerated` is
 * what else a call accepts there: a `number`, such as the index that `Array.from(keys, op.get)`
 * passes, or `anything` that an event passes to its listener.
 */
export type Signature = readonly [
  count: number,
  options: readonly string[],
  tolerated?: 'number' | 'anything',
];

export const NO_ARGUMENTS: Signature = [0, []];
export const ONE_ARGUMENT: Signature = [1, [], 'number'];

type Method = (...args: never[]) => unknown;

/** Every method needs an entry. It is null if the method checks or ignores all its arguments. */
type Signatures<T> = {
  readonly [Name in keyof T & string as T[Name] extends Method ? Name : never]: Signature | null;
};

/** Makes the methods of an object or prototype check their arguments. Errors name `owner` too. */
export function checkCalls<T extends object>(owner: string, target: T, all: Signatures<T>): void {
  const methods = target as Record<string, (...args: unknown[]) => unknown>;
  for (const [name, signature] of Object.entries(all as Record<string, Signature | null>)) {
    const method = methods[name];
    if (signature === null || method === undefined) continue;
    const shown = owner + name;
    methods[name] = function (this: unknown, ...args: unknown[]): unknown {
      try {
        return method.apply(this, usedArguments(shown, args, signature));
      } catch (error) {
        if (Reflect.get(method, Symbol.toStringTag) !== 'AsyncFunction') throw error;
        return Promise.reject(error);
      }
    };
  }
}

/** Checks the arguments of a call, and returns them without those that `map` or `forEach` adds. */
export function usedArguments(call: string, args: unknown[], signature: Signature): unknown[] {
  const [count, known, tolerated] = signature;
  if (args.length <= count) return args;
  if (args.length === count + 2 && isCollection(args[count + 1])) return args.slice(0, count);
  if (tolerated !== 'anything') {
    const isTolerated = typeof args[count] === tolerated || isOptions(args[count]);
    for (let at = isTolerated ? count + 1 : count; at < args.length; at++) {
      if (args[at] === undefined || args[at] === null) continue;
      // Safety: the message omits the value, which may be a password.
      const cure = known.length === 0 ? 'remove it' : `its options are { ${known.join(', ')} }`;
      throw new TypeError(`${call}() does not use argument ${at + 1}: ${cure}`);
    }
  }
  checkOptions(call, args[count], known);
  return args;
}

function isCollection(given: unknown): boolean {
  return typeof given === 'object' && given !== null && 'forEach' in given;
}

/** A signal has no fields to refuse, but belongs inside the options. */
function isOptions(given: unknown): boolean {
  return typeof given === 'object' && given !== null && !('aborted' in given);
}

/** Options that the client's own modules pass to its public methods. */
const INTERNAL_OPTIONS = ['isBackground', 'onUnanswered', 'retriesSilently', 'series'];

/** What to write instead of the options that other clients have. */
const CURES: ReadonlyMap<string, string> = new Map([
  ['ttl', 'A key expires with its lease: { lease: await client.lease(10) }'],
  ['prefix', "Give { prefix: 'a/' } in place of the key"],
  ['revision', 'Read the past with client.find(key, { revision }), or watch it with { from }'],
]);

export function checkOptions(call: string, options: unknown, known: readonly string[]): void {
  const name = unusedField(options, known, INTERNAL_OPTIONS);
  if (name === undefined) return;
  const only = known.length === 0 ? ' nor any other' : ` only ${known.join(', ')}`;
  const cure = CURES.has(name) ? `. ${CURES.get(name)}` : '';
  throw new TypeError(`${call}() has no option ${name},${only}${cure}`);
}

/** Checks an object other than a call's options, such as a range. */
export function checkFields(what: string, given: unknown, known: readonly string[]): void {
  const name = unusedField(given, known);
  if (name === undefined) return;
  throw new TypeError(`${what} has no field ${name}, only ${known.join(', ')}`);
}

/** Returns the first field of `given` that has a value and is in neither list. */
export function unusedField(
  given: unknown,
  known: readonly string[],
  hidden: readonly string[] = [],
): string | undefined {
  if (typeof given !== 'object' || given === null) return undefined;
  return Object.keys(given).find(
    (name) =>
      !known.includes(name) && !hidden.includes(name) && Reflect.get(given, name) !== undefined,
  );
}
