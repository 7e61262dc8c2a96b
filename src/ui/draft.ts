/** Asks before an unsaved edit is discarded. The page has at most one editor at a time. */

import { useLayoutEffect } from 'preact/hooks';

let isUnsaved = false;

export function hasDraft(): boolean {
  return isUnsaved;
}

export function dropDraft(): void {
  isUnsaved = false;
}

/** Whether the editor may be closed. If it has changes, the user decides. */
export function mayLeave(): boolean {
  if (isUnsaved && window.confirm('Discard your unsaved changes?')) dropDraft();
  return !isUnsaved;
}

/** Registers the editor's state, and guards it against a reload too. */
export function useDraft(isChanged: boolean): void {
  useLayoutEffect(() => {
    if (!isChanged) return;
    isUnsaved = true;
    const warn = (event: Event): void => event.preventDefault();
    window.addEventListener('beforeunload', warn);
    return () => {
      dropDraft();
      window.removeEventListener('beforeunload', warn);
    };
  }, [isChanged]);
}
