import { expect, it } from 'vitest';
import { clusterOf } from '../../../../test/support/lab-result.ts';
import { A, filesWith, soundFile, withValues } from '../../../../test/support/patroni-rules.ts';
import type { Call } from '../../../cli/commands/command.ts';
import type { Settings } from '../../config/options.ts';
import { planned } from '../plan.ts';
import { describeMissing } from './missing-inputs.ts';

const CALL: Call = Object({ args: ['a.yml'], isGiven: () => false, isSet: () => false });

/** Returns the untested findings in these files, and the advice on them. */
function adviceOn(files: Settings[], assumesSandbox = true): string {
  const given = { cluster: clusterOf(...files), walBytes: 0, maxDowntimeMs: null, assumesSandbox };
  const { readings } = planned({ ...given, options: { nodes: 2 } });
  const untested = readings.filter(({ status }) => status === 'unknown');
  return [...untested.map(({ text }) => text), describeMissing(CALL, [], readings, [])].join('\n');
}

const HBA = 'bootstrap.dcs.postgresql.pg_hba';
const LOOPBACK = {
  'postgresql.connect_address': '127.0.0.1:5432',
  'restapi.connect_address': '127.0.0.1:8008',
  'etcd3.hosts': '127.0.0.1:2379',
};
const v2 = (etcd: Settings) => filesWith({ both: { etcd3: null, etcd } });

it('files with loopback addresses need an edit, and no further argument', () => {
  const loopback = { ...LOOPBACK, [HBA]: ['host all,replication all 127.0.0.1/32 md5'] };
  const text = adviceOn(filesWith({ both: loopback }));
  expect(text).toMatch(/so it gave them 198.18.1.1, 198.18.1.2\. Replace the loopback addresses/);
  expect(text).toMatch(
    /^Edit your files as these findings say: same-address, postgresql-address, restapi-address, addresses, etcd-hosts\.\n$/m,
  );
  expect(text).not.toMatch(/file for each node|lab patroni check/);
});

it.each<[string, Settings[], string]>([
  ['one file', [soundFile('a', A)], 'OTHER_NODE_FILES'],
  ['one file with a host name', [soundFile('a', 'a')], 'OTHER_NODE_FILES --hosts=HOSTS_FILE'],
  ['host names', [soundFile('a', 'a'), soundFile('b', 'b')], '--hosts=HOSTS_FILE'],
  ['the v2 API', v2({ hosts: 'x,y,z' }), '--etcd=PATH_TO_ETCD_PROGRAM'],
  ['no etcd', filesWith({ both: { etcd3: null } }), '--env=ENV_FILES'],
  [
    'one file with one etcd member',
    [withValues(soundFile('a', A), { 'etcd3.hosts': 'x' })],
    'OTHER_NODE_FILES --members=NUMBER_OF_ETCD_MEMBERS',
  ],
])('the command for %s has only the arguments that help', (_, files, words) => {
  const text = adviceOn(files);
  expect(text).toContain(` check a.yml ${words}\n`);
  expect(text).not.toContain('--accept');
});

it('the advice mentions --accept and words in capitals only if its command has them', () => {
  const text = adviceOn(filesWith({ both: { 'citus.group': 0 } }));
  expect(text).toMatch(/each finding in --accept is harmless\.\n.* --accept=citus\n/);
  expect(text).not.toContain('capitals');
});

it.each<[Settings[], boolean, RegExp]>([
  [
    v2({ hosts: 'x,y,z' }),
    true,
    /^The check cannot verify .*section "etcd".*\. Rename .* to etcd3/,
  ],
  [v2({ host: 'x' }), false, /^The check cannot verify .*\. List all members in etcd\.hosts,/],
  [v2({ protocol: 'http' }), true, /\. Give PATRONI_ETCD_HOSTS with --env\.$/m],
  [filesWith({ b: { 'etcd3.hosts': '10.0.2.1,10.0.2.2,10.0.2.3' } }), true, /the same members/],
  [[soundFile('a', 'a'), soundFile('b', 'b')], false, /\. Run the check in the sandbox\.$/m],
])(
  'a finding states its problem, and a cure that suits the files (case %#)',
  (files, isIn, text) => {
    expect(adviceOn(files, isIn)).toMatch(text);
    expect(adviceOn(files, isIn)).not.toContain('ETCD3');
  },
);
