/** The kinds of faults that `simulate` injects. */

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

export const FAULT_KINDS: readonly SimulationFault[] = [
  'member-crash',
  'member-pause',
  'member-partition',
  'slow-network',
  'disk',
  'worker-pause',
  'worker-partition',
  'connection-reset',
  'worker-crash',
  'compaction',
  'late-delivery',
];
