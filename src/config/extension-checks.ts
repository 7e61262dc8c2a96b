/** Validates the settings that etcd does not have. */

import { goDuration } from '../go-forms/duration.ts';
import { BEHAVIORS } from './behavior.ts';
import { extensionFlags } from './flags.ts';
import { goQuote } from './go-text.ts';

/**
 * The upper bound of `--ext-space-alarm-clear-percent`. If the NOSPACE alarm were cleared closer to
 * the quota, the next writes would raise it again.
 */
const CLEAR_PERCENT_MAX = 95;

interface JoinSettings {
  readonly extJoin: readonly string[];
  readonly extJoinCert: string;
  readonly extJoinKey: string;
  readonly extJoinMayFound: boolean;
  readonly discoverySrv: string;
  readonly discoveryEndpoints: readonly string[];
}

const ENDPOINT = /^(unixs?:\S+|(https?:\/\/)?([^\s/:=@[\]]+|\[[^\s\]]+\]):(?<port>\d+)\/?)$/;

/** Validates the settings of `--ext-join`. Returns an error message, or `null` if they are valid. */
export function joinError(config: JoinSettings): string | null {
  const { extJoin, extJoinCert, extJoinKey } = config;
  const invalid = extJoin.find((url) => {
    const match = ENDPOINT.exec(url);
    return match === null || Number(match.groups?.['port']) > 65_535;
  });
  // Safety: a comma in a password splits its URL, so no part of such a list is quoted.
  if (invalid !== undefined && extJoin.some((url) => /^(?!unixs?:).*@/s.test(url))) {
    return '--ext-join takes no user or password in a URL: put them in --ext-join-user-file';
  }
  if (invalid !== undefined) {
    return `--ext-join must list client URLs such as https://10.0.0.1:2379 (has ${goQuote(invalid)})`;
  }
  if ((extJoinCert === '') !== (extJoinKey === '')) {
    return '--ext-join-cert and --ext-join-key must be set together';
  }
  if (!config.extJoinMayFound) return null;
  if (extJoin.length === 0) return '--ext-join-may-found needs --ext-join';
  if (config.discoverySrv !== '' || config.discoveryEndpoints.length > 0) {
    return '--ext-join-may-found takes the founders from --initial-cluster, not from discovery';
  }
  return null;
}

/** Validates the extension settings. Returns an error message, or `null` if they are valid. */
export function extensionError(config: {
  readonly extBehaveAs: string;
  readonly extBackupDir: string;
  readonly extBackupInterval: number;
  readonly extBackupRetention: number;
  readonly extSpaceWarningPercent: number;
  readonly extSpaceAlarmClearPercent: number;
  readonly extUi: boolean;
  readonly enableGrpcGateway: boolean;
}): string | null {
  if (!BEHAVIORS.some((name) => name === config.extBehaveAs)) {
    return `--ext-behave-as must be ${BEHAVIORS.join(' or ')} (set to ${goQuote(config.extBehaveAs)})`;
  }
  if (config.extUi && !config.enableGrpcGateway) return '--ext-ui needs --enable-grpc-gateway';
  const { extBackupDir, extBackupInterval: interval, extBackupRetention: retention } = config;
  if (interval < 1000) {
    return `--ext-backup-interval must be >=1s (set to ${goDuration(interval)})`;
  }
  const isScheduled =
    interval !== extensionFlags['ext-backup-interval'].default ||
    retention !== extensionFlags['ext-backup-retention'].default;
  if (isScheduled && extBackupDir === '') {
    return '--ext-backup-interval and --ext-backup-retention need --ext-backup-dir';
  }
  const { extSpaceWarningPercent: warning, extSpaceAlarmClearPercent: clear } = config;
  if (warning > 100) return `--ext-space-warning-percent must be <=100 (set to ${warning})`;
  if (clear <= CLEAR_PERCENT_MAX) return null;
  return `--ext-space-alarm-clear-percent must be <=${CLEAR_PERCENT_MAX} (set to ${clear})`;
}
