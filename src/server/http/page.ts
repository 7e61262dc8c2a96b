/**
 * The page at /ui/: a few files, which the build makes of `src/ui` and which are sent as they are.
 * What the page knows it asks of the JSON gateway, like everybody else.
 */

import { readdirSync, readFileSync } from 'node:fs';
import { extname } from 'node:path';

interface PageFile {
  /** Names and values in turn. */
  readonly headers: readonly string[];
  readonly body: Uint8Array;
}

/** By their paths. */
export type Page = ReadonlyMap<string, PageFile>;

export const PAGE_PATH = '/ui/';

/** Where a built program has its page: beside itself. */
export const BUILT_PAGE = new URL('./ui/', import.meta.url);

const TYPES: Readonly<Record<string, string>> = {
  '.css': 'text/css; charset=utf-8',
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
};

/**
 * Only this page's own files run, and they talk only to where they came from; text can never become
 * a script, and no other page can show this one in a frame to catch clicks.
 */
const CONTENT_SECURITY_POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "connect-src 'self'",
  'img-src data:',
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join('; ');

const SECURITY = [
  ...['Content-Security-Policy', CONTENT_SECURITY_POLICY],
  ...['Cross-Origin-Opener-Policy', 'same-origin'],
  ...['Cross-Origin-Resource-Policy', 'same-origin'],
  ...['Referrer-Policy', 'no-referrer'],
  ...['X-Content-Type-Options', 'nosniff'],
  ...['X-Frame-Options', 'DENY'],
];

export function readPage(folder: URL): Page {
  return new Map(
    readdirSync(folder).map((name) => {
      const isHtml = name === 'index.html';
      // The others have a hash in their names.
      const caching = isHtml ? 'no-cache' : 'public, max-age=31536000, immutable';
      const type = TYPES[extname(name)] ?? 'application/octet-stream';
      const headers = ['Cache-Control', caching, 'Content-Type', type, ...SECURITY];
      const body = readFileSync(new URL(name, folder));
      return [`${PAGE_PATH}${isHtml ? '' : name}`, { headers, body }];
    }),
  );
}
