/** Reads PostgreSQL's settings as Patroni builds them for a primary or a replica. */

import { mappingAt, valueAt } from './directory.ts';
import type { Settings } from './options.ts';

/** A standby leader is a third role, which no lab runs. */
export const ROLES = ['primary', 'replica'] as const;
export type Role = (typeof ROLES)[number];

const DYNAMIC = 'bootstrap.dcs.postgresql';

/** The paths of all sections that hold parameters for one of `ROLES`. */
export const PARAMETER_SECTIONS = ['postgresql', DYNAMIC].flatMap((place) => [
  `${place}.parameters`,
  ...ROLES.map((role) => `${place}.parameters_${role}`),
]);

/** Patroni ignores these parameters in a node's own file and in the section of a role. */
export const PROTECTED =
  /^(listen_addresses|port|cluster_name|hot_standby|wal_(level|log_hints|keep_(size|segments))|track_commit_timestamp|max_(connections|wal_senders|replication_slots|worker_processes|prepared_transactions|locks_per_transaction))$/;

/** Returns where Patroni reads a role's parameters. A node's own section hides the dynamic one. */
export function roleSectionOf(settings: Settings, role: Role): string {
  const own = `postgresql.parameters_${role}`;
  return valueAt(settings, own) === undefined ? `${DYNAMIC}.parameters_${role}` : own;
}

/** Returns the setting that gives a parameter of PostgreSQL or of its recovery its value. */
export function findParameter(settings: Settings, name: string, role: Role) {
  const sectionsIn = (place: string) => [`${place}.parameters`, `${place}.recovery_conf`];
  const first = [roleSectionOf(settings, role), ...sectionsIn('postgresql')];
  return [...(PROTECTED.test(name) ? [] : first), ...sectionsIn(DYNAMIC)]
    .flatMap((section) =>
      Object.entries(mappingAt(settings, section)).map(([key, value]) => ({ section, key, value })),
    )
    .find(({ key, value }) => key.toLowerCase() === name && value !== null);
}

/**
 * Returns the rules that Patroni writes to pg_hba.conf. If a role has none, Patroni leaves the file
 * alone, so the node keeps those of the other role.
 */
export function writtenHbaOf(settings: Settings, role: Role): readonly unknown[] | undefined {
  return [`pg_hba_${role}`, 'pg_hba', ...ROLES.map((other) => `pg_hba_${other}`)]
    .map((key) => valueAt(settings, `postgresql.${key}`) ?? valueAt(settings, `${DYNAMIC}.${key}`))
    .filter((rules) => Array.isArray(rules))
    .find(({ length }) => length > 0);
}
