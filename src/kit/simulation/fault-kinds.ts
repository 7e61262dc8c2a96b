/** The kinds of faults, and the sets of them that `simulate` offers. */

/** A kind of fault that `simulate` can inject. */
export type SimulationFault =
  | 'member-crash'
  | 'member-pause'
  | 'member-partition'
  | 'slow-network'
  | 'disk'
  | 'worker-pause'
  | 'worker-partition'
  | 'connection-reset'
  | 'worker-crash'
  | 'compaction'
  | 'late-delivery';

export const DEFAULT_FAULTS: readonly SimulationFault[] = [
  'member-crash',
  'member-pause',
  'member-partition',
  'slow-network',
  'disk',
  'worker-pause',
  'worker-partition',
  'connection-reset',
];
/** The kinds that `'all'` selects. Never add one: users' passing tests could start to fail. */
export const ALL_FAULTS: readonly SimulationFault[] = [
  ...DEFAULT_FAULTS,
  'worker-crash',
  'compaction',
];
export const FAULT_KINDS: readonly SimulationFault[] = [...ALL_FAULTS, 'late-delivery'];
