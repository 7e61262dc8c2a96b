/**
 * Counts the open HTTP/2 streams of the process, weighted by their memory. A stream's first watch
 * is part of the stream, so that nobody can take it away. Further watches count too.
 */

import { limits } from '../limits.ts';

export const streamCount = {
  weight: 0,
  get isFull(): boolean {
    return this.weight >= limits.h2StreamsTotalMax;
  },
};
