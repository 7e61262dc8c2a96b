/**
 * Flags of older releases, etcd's and ours, that systemd units, containers and test setups still
 * pass. etcd 3.7 rejects them. We translate or ignore each with a warning, and reject only values
 * that need a removed feature.
 */

import type { FlagName } from './flags.ts';
import type { FeatureGate } from './kinds.ts';

export type RemovedFlag =
  /** The same setting under another name. */
  | { readonly kind: 'alias'; readonly to: FlagName; readonly isBool: boolean }
  /** A boolean that became a feature gate. */
  | { readonly kind: 'gate'; readonly gate: FeatureGate; readonly isBool: true }
  /** A boolean flag that was replaced by giving the flag `to` the value `value`. */
  | {
      readonly kind: 'switch';
      readonly to: FlagName;
      readonly value: string;
      readonly isBool: true;
    }
  /** A flag of a removed feature. `harmless` lists the values still accepted; null means all. */
  | {
      readonly kind: 'gone';
      readonly harmless: readonly string[] | null;
      readonly isBool: boolean;
      readonly hint: string;
    };

function alias(to: FlagName, isBool = false): RemovedFlag {
  return { kind: 'alias', to, isBool };
}

function gate(name: FeatureGate): RemovedFlag {
  return { kind: 'gate', gate: name, isBool: true };
}

function ignored(hint: string, isBool = false): RemovedFlag {
  return { kind: 'gone', harmless: null, isBool, hint };
}

const proxyHint = 'the v2 proxy is not supported';
const patroniHint = 'an older Patroni needs no setting';
const discoveryHint = 'use --discovery-token and --discovery-endpoints';

/** Flags that have lost their `experimental-` prefix. */
const graduated: readonly FlagName[] = [
  'bootstrap-defrag-threshold-megabytes',
  'compact-hash-check-time',
  'compaction-batch-limit',
  'compaction-sleep-interval',
  'corrupt-check-time',
  'distributed-tracing-address',
  'distributed-tracing-instance-id',
  'distributed-tracing-sampling-rate',
  'distributed-tracing-service-name',
  'downgrade-check-time',
  'max-learners',
  'snapshot-catchup-entries',
  'warning-apply-duration',
  'warning-unary-request-duration',
  'watch-progress-notify-interval',
  'backend-bbolt-freelist-type',
];
const graduatedBools: readonly FlagName[] = [
  'enable-distributed-tracing',
  'memory-mlock',
  'peer-skip-client-san-verification',
];

export const removedFlags: ReadonlyMap<string, RemovedFlag> = new Map([
  ['experimental-enable-v2v3', ignored('use --enable-v2, which keeps v2 keys in their own store')],
  ['ext-old-patroni', ignored(patroniHint, true)],
  ['ext-open-member-list', ignored(patroniHint, true)],
  ['log-output', alias('log-outputs')],
  ['log-package-levels', ignored('use --log-level')],
  ['debug', { kind: 'switch', to: 'log-level', value: 'debug', isBool: true }],
  ['proxy', { kind: 'gone', harmless: ['', 'off'], isBool: false, hint: proxyHint }],
  ...['failure-wait', 'refresh-interval', 'dial-timeout', 'write-timeout', 'read-timeout'].map(
    (name): [string, RemovedFlag] => [`proxy-${name}`, ignored(proxyHint)],
  ),
  ['discovery', { kind: 'gone', harmless: [''], isBool: false, hint: discoveryHint }],
  ['discovery-proxy', { kind: 'gone', harmless: [''], isBool: false, hint: discoveryHint }],
  ['experimental-initial-corrupt-check', gate('InitialCorruptCheck')],
  ['experimental-compact-hash-check-enabled', gate('CompactHashCheck')],
  ['experimental-enable-lease-checkpoint', gate('LeaseCheckpoint')],
  ['experimental-enable-lease-checkpoint-persist', gate('LeaseCheckpointPersist')],
  ['experimental-txn-mode-write-with-shared-buffer', gate('TxnModeWriteWithSharedBuffer')],
  ['experimental-stop-grpc-service-on-defrag', gate('StopGRPCServiceOnDefrag')],
  ['experimental-snapshot-catch-up-entries', alias('snapshot-catchup-entries')],
  ...graduated.map((name): [string, RemovedFlag] => [`experimental-${name}`, alias(name)]),
  ...graduatedBools.map((name): [string, RemovedFlag] => [
    `experimental-${name}`,
    alias(name, true),
  ]),
] as readonly [string, RemovedFlag][]);

/** Values that older releases accepted and 3.7 rejects. Each is replaced by the current default. */
const removedValues: Partial<Record<FlagName, { readonly value: string; readonly hint: string }>> =
  {
    'auto-compaction-mode': { value: '', hint: 'using "periodic"' },
    'discovery-fallback': { value: 'proxy', hint: `using "exit", ${proxyHint}` },
    'v2-deprecation': { value: 'not-yet', hint: 'ignored, --enable-v2 serves the v2 API' },
  };

/** Returns the warning for a value in `removedValues`, or null for any other value. */
export function removedValueWarning(name: FlagName, value: unknown): string | null {
  const removed = removedValues[name];
  if (removed === undefined || removed.value !== value) return null;
  return `--${name}=${removed.value} is not a setting of etcd 3.7: ${removed.hint}`;
}

/** Flags that etcd has silently ignored since 2.x. They all parse as boolean flags. */
export const ignoredFlags: ReadonlySet<string> = new Set([
  'cluster-active-size',
  'cluster-remove-delay',
  'cluster-sync-interval',
  'config',
  'force',
  'max-result-buffer',
  'max-retry-attempts',
  'peer-heartbeat-interval',
  'peer-election-timeout',
  'retry-interval',
  'snapshot',
  'v',
  'vv',
  'test.coverprofile',
  'test.outputdir',
]);
