/** No runner announces the end of a test's body, so the kit finds it in state that may change. */

/** Fails a test that has otherwise passed. Its cleanup met the faults, and any hit would count. */
export function refuseUnseenEnd(): never {
  throw new Error(
    "this version of the test runner is not supported: the kit did not see the test's body end, " +
      'so it could not heal before the cleanup. Upgrade etcd-node, or use an earlier runner',
  );
}
