/** A change of one source file, in which `from` occurs exactly once. */
export interface Patch {
  readonly file: string;
  readonly from: string;
  readonly to: string;
}

/** A plugin for Rolldown or Vite. It adds each patch that it has applied to `applied`. */
export function patching(
  patches: readonly Patch[],
  applied?: Set<Patch>,
): { name: string; enforce: 'pre'; transform(code: string, id: string): string | null };
