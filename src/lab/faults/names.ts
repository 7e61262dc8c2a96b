/** Lists the synonyms of fault names. Each synonym works as an action, a scenario and a failure. */

/** The first name in each row is the preferred one, which the manual and the help use. */
const SYNONYMS = [
  ['patroni-hang', 'freeze-patroni', 'frozen-patroni'],
  ['postgres-hang', 'hang-postgres'],
  ['postgres-crash', 'crash-postgres'],
  ['node-crash', 'crash'],
  ['partition', 'isolate'],
  ['dcs-outage', 'lose-quorum'],
  ['site-loss', 'lose-site'],
  ['site-cut', 'cut-site'],
];

/** Returns all names of a fault, the preferred first. Keeps a suffix such as `-sync` or a site. */
export function synonymsOf(name: string): string[] {
  for (const row of SYNONYMS) {
    const used = row.find((one) => `${name}-`.startsWith(`${one}-`));
    if (used !== undefined) return row.map((one) => name.replace(used, one));
  }
  return [name];
}

export const taughtNameOf = (name: string): string => synonymsOf(name)[0] ?? name;
