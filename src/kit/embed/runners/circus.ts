/** Reads the state of jest-circus, which is Jest's default test runner. */

/** A `describe` block, or a test, which has neither hooks nor children. */
export interface Block {
  readonly hooks?: unknown[];
  readonly children?: readonly Block[];
}

export interface CircusTest {
  readonly name: string;
  readonly concurrent?: boolean;
  /** An entry is an error, or the pair of an error and the place of its hook or test. */
  readonly errors: unknown[];
}

/** The part of the state that describes the running test, and the block being declared. */
interface CircusState {
  readonly currentDescribeBlock?: Block;
  readonly currentlyRunningTest?: CircusTest | null;
}

/**
 * Jest tells a hook neither its test nor that test's outcome. It passes this state only to custom
 * environments, but also keeps it in a global property. Without that, `jestHooks` fails each test.
 */
export function circusState(): CircusState | undefined {
  const key = Object.getOwnPropertySymbols(globalThis).find(
    ({ description }) => description === 'JEST_STATE_SYMBOL',
  );
  return key && Reflect.get(globalThis, key);
}
