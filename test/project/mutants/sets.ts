// What `npm run mutants` can mutate, and the tests that judge each set.

import { SEEDS } from './judge.ts';

export interface MutantSet {
  readonly mutated: RegExp;
  /** Chooses, among all test files, those that run the mutated code in their own process. */
  judges(tests: readonly string[]): string[];
}

const CORE = /^src\/(raft|replica|wal|lease)\//;
const CORE_JUDGES = [
  CORE,
  /^src\/(cluster|member|repair|background|v2|server\/services)\//,
  /^test\/cluster\/raft\//,
  /^test\/server\/(maintenance|v2|v2-backups)\./,
  /^test\/cli\/etcdutl\/(forced|salvage)\./,
  /^test\/storage\/(donors|exchange|take-over)\./,
  /^test\/cluster\/sim\/(cancelled-calls|failover|slow-disks|stalled-leases|stuck-joint-change)\./,
];

const API = /^src\/(server\/services|server\/calls|auth|credentials|mvcc|client|v2\/store)\//;
const API_JUDGES = [
  API,
  /^src\/(server\/http|replica\/apply|repair)\//,
  /^src\/replica\/snapshot\/snapshot-file\./,
  /^test\/kit\//,
  /^test\/server\/(faults|maintenance|reads|retention|v2)/,
  /^test\/storage\/(donors|exchange)\./,
  /^test\/cluster\/sim\/(cancelled-calls|paused-clients|stalled-leases)\./,
];

const DATA = /^src\/(storage|cluster)\//;
const DATA_JUDGES = [
  DATA,
  /^src\/(repair|cli\/etcdutl)\//,
  // The list of syncs is checked by line numbers, which instrumented code does not keep.
  /^test\/storage\/(?!syncs\/list)/,
  /^test\/kit\/(embed-cluster|embed-join|idle-leases|joint-changes)\./,
  /^test\/server\/maintenance\./,
  /^test\/cluster\/sim\/(stalled-leases|stuck-joint-change|unstarted-voters)\./,
];

const ACCESS = /^src\/(member|tls|peer|v2\/http)\//;
const ACCESS_JUDGES = [
  /^src\/(member|tls|peer|v2)\//,
  /^test\/server\/(access|settings|reads|v2)/,
  /^test\/cluster\/tls-cluster\./,
  /^test\/kit\/(embed-cluster|embed-join)\./,
  /^test\/storage\/(exchange|syncs\/losses)/,
];

const UNIT = /(?<!\.(medium|slow|long|cluster))\.test\.ts$/;
const UNIT_OR_MEDIUM = /(?<!\.slow|\.long)\.test\.ts$/;

function matching(tests: readonly string[], suites: RegExp, paths: readonly RegExp[]): string[] {
  return tests.filter((file) => suites.test(file) && paths.some((path) => path.test(file)));
}

export const SETS: ReadonlyMap<string, MutantSet> = new Map([
  [
    'core',
    { mutated: CORE, judges: (all) => [...matching(all, UNIT_OR_MEDIUM, CORE_JUDGES), SEEDS] },
  ],
  ['api', { mutated: API, judges: (all) => matching(all, UNIT, API_JUDGES) }],
  ['data', { mutated: DATA, judges: (all) => matching(all, UNIT, DATA_JUDGES) }],
  ['access', { mutated: ACCESS, judges: (all) => matching(all, UNIT, ACCESS_JUDGES) }],
]);
