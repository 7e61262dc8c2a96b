/** Hides the passwords of URLs in text that is logged or printed. etcd prints them in full. */

/** `://user:password@`. Digits before a slash or comma are a port, not the start of a password. */
const AFTER_SCHEME = /(:\/\/[^\s"/:[]*:)(?!\d+[/,])(?:(?!:\/\/)[^\s"]){1,4096}@/g;
/** `user:password@host:port`. The port tells it from a key such as `user:ann@example.com`. */
const BEFORE_PORT = /(?<![^\s",])([^\s",/:]*:)(?!\/\/)[^\s",]+@(?=(?:[\w.-]+|\[[\w:]+\]):\d)/g;

export function withoutUrlPasswords(text: string): string {
  if (!text.includes('@')) return text;
  return text.replace(AFTER_SCHEME, '$1***@').replace(BEFORE_PORT, '$1***@');
}
