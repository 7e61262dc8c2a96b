// The ordinary mistakes of which a sequence in mistake mode has one.
import type { Form, Start } from './commands.ts';

/** Mistakes in a member's settings. Each returns `null` if it cannot be made in this start. */
const IN_SETTINGS = {
  'data-dir is misspelled': misspelled('data-dir'),
  'wal-dir is misspelled': misspelled('wal-dir'),
  'initial-cluster is misspelled': misspelled('initial-cluster'),
  'initial-cluster-state is misspelled': misspelled('initial-cluster-state'),
  'initial-cluster-token is misspelled': misspelled('initial-cluster-token'),
  'force-new-cluster is misspelled': misspelled('force-new-cluster'),
  'data-dir is a flag beside the file'(start: Start): Start | null {
    const { 'data-dir': directory = '', ...settings } = start.settings;
    return start.form === 'file' ? { ...start, settings, flags: { 'data-dir': directory } } : null;
  },
  'initial-cluster-state is left at new'(start: Start): Start | null {
    if (start.role !== 'joiner') return null;
    return { ...start, settings: { ...start.settings, 'initial-cluster-state': 'new' } };
  },
  'force-new-cluster is given where it is not needed'(start: Start): Start | null {
    if (start.settings['force-new-cluster']) return null;
    return { ...start, settings: { ...start.settings, 'force-new-cluster': true } };
  },
};

/** Mistakes that the procedures make themselves. */
const IN_PROCEDURES = [
  'force-new-cluster is left on',
  'a lost member returns with its old data',
  'an emptied member is started without being replaced',
  'the restore misses a host',
  'the restore omits wal-dir',
  'the restore omits the member list',
] as const;

export type Mistake = keyof typeof IN_SETTINGS | (typeof IN_PROCEDURES)[number];
export const MISTAKES = [...Object.keys(IN_SETTINGS), ...IN_PROCEDURES] as readonly Mistake[];

export function mistakenStart(mistake: Mistake | undefined, start: Start): Start | null {
  const change = Object.entries(IN_SETTINGS).find(([name]) => name === mistake)?.[1];
  return change?.(start) ?? null;
}

function misspelled(name: string) {
  // Every etcd refuses an unknown flag, so that mistake would test nothing.
  const spellings: Partial<Record<Form, string>> = {
    variables: name.replace('-', ''),
    file: name.replaceAll('-', '_'),
  };
  return (start: Start): Start | null => {
    const { [name]: value, ...others } = start.settings;
    const spelling = spellings[start.form];
    if (value === undefined || spelling === undefined) return null;
    return { ...start, settings: { ...others, [spelling]: value } };
  };
}
