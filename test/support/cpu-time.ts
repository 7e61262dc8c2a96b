// The clock for tests that catch a quadratic algorithm: it stands still while other programs run.

/** The CPU time of this process so far, in milliseconds. */
export function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}
