// The seeds that `.ci/run` runs. operator.long.test.ts shows that the first two fail on 0.12.0.
export const SECOND_RECOVERY = 22;
export const REUSED_HOST = 30;
/** With the two above, these have every procedure, trait and form of settings. */
export const OTHERS = [3, 49, 95];
/** Seeds of mistake mode. operator.long.test.ts shows that each does harm on 0.12.0. */
export const MISTAKEN = [
  ['force-new-cluster beside a quorum', 398],
  ['force-new-cluster on all members', 23],
  ['a misspelled initial-cluster', 107],
  ['data-dir beside a configuration file', 66],
] as const;
