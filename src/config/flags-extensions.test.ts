import { describe, expect, it } from 'vitest';
import { flagsText, parseCommandLine } from './command-line.ts';
import { extensionFlags } from './flags.ts';

function parse(...flags: string[]) {
  return parseCommandLine(flags, {}, () => '');
}

function refused(...flags: string[]): string {
  const parsed = parse(...flags);
  return parsed.kind === 'fail' ? JSON.stringify(parsed.notes) : '';
}

describe('settings that etcd does not have', () => {
  it('are off by default', () => {
    const parsed = parse();
    expect(parsed).toMatchObject({
      kind: 'run',
      config: {
        extBehaveAs: 'etcd-node',
        extBackupDir: '',
        extSpaceWarningPercent: 0,
        extSpaceAlarmClearPercent: 0,
        extAuditLogPath: '',
        extUserRequestsPerSecond: 0,
        extGatewayCertAuth: false,
        extUi: false,
      },
    });
    const off = [0, '', false, []];
    const {
      'ext-behave-as': _behavior,
      'ext-backup-interval': _interval,
      'ext-backup-retention': _retention,
      ...switches
    } = extensionFlags;
    for (const flag of Object.values(switches)) expect(off).toContainEqual(flag.default);
  });

  it('have their own section in --help', () => {
    const [, section = ''] = flagsText().split('Extensions that etcd does not have:\n');
    for (const [name, flag] of Object.entries(extensionFlags)) {
      const shown = name === 'ext-backup-interval' ? '1h0m0s' : flag.default;
      expect(section).toMatch(new RegExp(`--${name} '${shown}s?'`));
    }
  });

  it('reject out-of-range values', () => {
    const warning = '--ext-space-warning-percent must be <=100 (set to 101)';
    expect(refused('--ext-space-warning-percent=101')).toContain(warning);
    const clear = '--ext-space-alarm-clear-percent must be <=95 (set to 96)';
    expect(refused('--ext-space-alarm-clear-percent=96')).toContain(clear);
    expect(refused('--ext-space-alarm-clear-percent=95')).toBe('');
    const dir = '--ext-backup-dir=backups';
    expect(refused(dir, '--ext-backup-interval=0')).toContain('must be >=1s (set to 0s)');
    expect(refused('--ext-backup-interval=5m')).toContain('need --ext-backup-dir');
    expect(refused('--ext-backup-retention=3')).toContain('need --ext-backup-dir');
    expect(refused(dir, '--ext-backup-interval=1s', '--ext-backup-retention=0')).toBe('');
    const gateway = '--ext-ui needs --enable-grpc-gateway';
    expect(refused('--ext-ui', '--enable-grpc-gateway=false')).toContain(gateway);
    expect(refused('--ext-ui')).toBe('');
  });

  it('read --ext-join as a list of client URLs', () => {
    const urls = ['https://a.example:2379/', '10.0.0.1:2379', 'http://[::1]:2379', 'unix://a:1'];
    expect(parse(`--ext-join=${urls.join(', ')}`)).toMatchObject({ config: { extJoin: urls } });
    for (const text of [`ext-join: ${urls.join()}`, `ext-join: ${JSON.stringify(urls)}`]) {
      const parsed = parseCommandLine(['--config-file=etcd.yml'], {}, () => text);
      expect(parsed).toMatchObject({ config: { extJoin: urls } });
    }
    for (const url of [
      'a',
      '',
      'a:2379,',
      's1=http://a:2380',
      'ftp://a:1',
      'a:70000',
      'http://a:1/v3',
    ]) {
      expect(refused(`--ext-join=${url}`)).toContain('--ext-join must list client URLs');
    }
    expect(refused('--ext-join-cert=a.crt')).toContain('must be set together');
    expect(refused('--ext-join-may-found')).toContain('needs --ext-join');
    expect(refused('--ext-join-may-found', '--ext-join=a:1', '--discovery-srv=a.test')).toContain(
      'not from discovery',
    );
  });

  it('reject --ext-gateway-cert-auth if the gateway would never see a certificate', () => {
    const url = 'https://127.0.0.1:2379';
    const working = ['--ext-gateway-cert-auth', '--client-cert-auth', '--trusted-ca-file=ca'];
    working.push(`--listen-client-urls=${url}`, `--advertise-client-urls=${url}`);
    const plain = '--listen-client-urls=http://127.0.0.1:2379';
    for (const [flag, needed] of [
      ['--enable-grpc-gateway=false', '--enable-grpc-gateway'],
      ['--client-cert-auth=false', '--client-cert-auth'],
      [plain, 'an https URL in --listen-client-urls'],
      ['--listen-client-http-urls=http://[::1]:2378', 'an https URL in --listen-client-http-urls'],
    ] as const) {
      expect(refused(...working, flag)).toContain(`--ext-gateway-cert-auth needs ${needed}`);
    }
    expect(refused(...working)).toBe('');
    expect(refused(...working, '--auto-tls')).toContain('--auto-tls checks no certificates');
    expect(refused(...working, '--auto-tls', '--cert-file=a.crt', '--key-file=a.key')).toBe('');
    expect(refused(...working, plain, '--listen-client-http-urls=https://[::1]:2378')).toBe('');
  });
});
