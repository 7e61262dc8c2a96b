// Set up first: test files share a process, since starting one takes longer than most of them run.
// Each gets modules of its own all the same, and none meets the state that another has left.
import { vi } from 'vitest';

vi.resetModules();
