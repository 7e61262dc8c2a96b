/** Decodes a request's path as Go's ServeMux does. Empty or dot segments cause a redirect. */

type RequestPath =
  | { readonly kind: 'path'; readonly path: string }
  | { readonly kind: 'redirect'; readonly location: string }
  | { readonly kind: 'malformed' };

/** Matches paths that need the slow path: double slashes, dot segments, escapes, absolute URLs. */
const SPECIAL = /\/\/|\/\.|%|^[^/]/;

/** `target` comes from the request line. It is a path or an absolute URL, with any query. */
export function requestPath(target: string): RequestPath {
  const end = target.indexOf('?');
  const path = end < 0 ? target : target.slice(0, end);
  if (!SPECIAL.test(path)) return { kind: 'path', path };
  const local = path.replace(/^https?:\/\/[^/]*/i, '') || '/';
  if (/%(?![0-9a-f]{2})/i.test(local) || !local.startsWith('/')) return { kind: 'malformed' };
  const clean = cleaned(local);
  if (clean !== local) {
    // As in etcd, the redirect escapes existing percent escapes a second time.
    const location = clean.replaceAll('%', '%25') + (end < 0 ? '' : target.slice(end));
    return { kind: 'redirect', location };
  }
  return { kind: 'path', path: decoded(local) };
}

/** Resolves empty, `.` and `..` segments, and keeps a trailing slash. */
function cleaned(path: string): string {
  const segments: string[] = [];
  for (const segment of path.split('/')) {
    if (segment === '..') segments.pop();
    else if (segment !== '' && segment !== '.') segments.push(segment);
  }
  const last = path.endsWith('/') && segments.length > 0 ? '/' : '';
  return `/${segments.join('/')}${last}`;
}

function decoded(path: string): string {
  try {
    return decodeURIComponent(path);
  } catch {
    // Escapes that are not valid UTF-8 cannot match any route, so leave them undecoded.
    return path;
  }
}
