// The table of settings has an entry for every row of src/config/flags.ts: the difference that two
// values make to an assembled member, a test that shows it, or the reason why there is none.
import { flagNames } from '../../../src/config/flags.ts';
import { bootstrapSettings } from './bootstrap.ts';
import { clientSettings } from './clients.ts';
import { clusterSettings } from './cluster.ts';
import { type Entry, type Table, testedIn } from './entry.ts';
import { monitoringSettings } from './monitoring.ts';
import { storageSettings } from './storage.ts';
import { tlsSettings } from './tls.ts';

export const table: Table = {
  ...bootstrapSettings,
  ...clientSettings,
  ...clusterSettings,
  ...monitoringSettings,
  ...storageSettings,
  ...tlsSettings,
  'config-file': testedIn(
    'test/server/settings/settings.medium.test.ts',
    '--config-file takes the place of the other flags',
  ),
  version: testedIn(
    'test/cli/version.test.ts',
    "--version prints the package version and storage format after etcd's lines",
  ),
};

/** Returns the entries of one kind, each after the name of its flag. */
export function entriesOf<Kind extends Entry['kind']>(kind: Kind) {
  const isOfKind = (entry: Entry): entry is Entry & { kind: Kind } => entry.kind === kind;
  return flagNames.flatMap((flag) => {
    const entries = [table[flag] ?? []].flat();
    return entries.filter(isOfKind).map((entry) => [flag, entry] as const);
  });
}
