/**
 * The static files of the web UI at /ui/, which are built from `src/ui`. The UI gets its data from
 * the JSON gateway and /metrics, like any other client.
 */

import { readdirSync, readFileSync } from 'node:fs';
import { extname } from 'node:path';

interface WebUiFile {
  /** Alternating header names and values. */
  readonly headers: readonly string[];
  readonly body: Uint8Array;
}

export type WebUiFiles = ReadonlyMap<string, WebUiFile>;

export const WEB_UI_PATH = '/ui/';

/** The query with which the UI marks the calls that need other rules than etcd's. */
export const WEB_UI_QUERY = '?web-ui';

/** The UI's calls that a learner serves, so that its page can link to the voting members. */
export const WEB_UI_CALLS_ON_LEARNER = ['/v3/auth/authenticate', '/v3/cluster/member/list'].map(
  (path) => path + WEB_UI_QUERY,
);

export const WEB_UI_OFF = '404 page not found; the web UI is off: start etcd with --ext-ui\n';

const TYPES: Readonly<Record<string, string>> = {
  '.css': 'text/css; charset=utf-8',
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
};

/**
 * Allows scripts, styles and connections from the same origin only. Trusted Types keep text from
 * being run as script, and `frame-ancestors` prevents clickjacking.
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
  'Content-Security-Policy',
  CONTENT_SECURITY_POLICY,
  'Cross-Origin-Opener-Policy',
  'same-origin',
  'Cross-Origin-Resource-Policy',
  'same-origin',
  'Referrer-Policy',
  'no-referrer',
  'X-Content-Type-Options',
  'nosniff',
  'X-Frame-Options',
  'DENY',
];

export function readWebUi(directory: URL): WebUiFiles {
  return new Map(
    readdirSync(directory).map((name) => {
      const isHtml = name === 'index.html';
      // All files except index.html have a content hash in their names, so they never change.
      const caching = isHtml ? 'no-cache' : 'public, max-age=31536000, immutable';
      const type = TYPES[extname(name)] ?? 'application/octet-stream';
      const headers = ['Cache-Control', caching, 'Content-Type', type, ...SECURITY];
      const body = readFileSync(new URL(name, directory));
      return [`${WEB_UI_PATH}${isHtml ? '' : name}`, { headers, body }];
    }),
  );
}
