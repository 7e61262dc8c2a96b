// The first setup file. Test files share a process, because starting one takes longer than most of
// them run. Each file still gets fresh modules, so no state leaks between files.
import { vi } from 'vitest';

vi.resetModules();
