/** False on Windows, which lacks signal handlers, `mkfifo`, /dev, Unix sockets and file modes. */
export const IS_POSIX = process.platform !== 'win32';
