/** The current view and its key or prefix. They are in the URL, so that Back and Forward work. */

import { useLayoutEffect, useState } from 'preact/hooks';
import { type Bytes, bytesOf } from './bytes.ts';
import { mayLeave } from './draft.ts';

export const VIEWS = ['keys', 'watch', 'leases', 'cluster'] as const;
type View = (typeof VIEWS)[number];

interface Route {
  readonly view: View;
  /** The selected key, or the prefix of the watch. It is empty if there is none. */
  readonly path: Bytes;
}

/** Each escape stands for one byte, which is also how a browser encodes a typed address. */
function routeOf(hash: string): Route {
  const [, name = '', rest = ''] = /^#(\w*)(?:\/(.*))?$/.exec(hash) ?? [];
  const byteOf = (_: string, hex: string): Bytes => String.fromCharCode(Number.parseInt(hex, 16));
  return {
    view: VIEWS.find((one) => one === name) ?? 'keys',
    path: bytesOf(rest).replace(/%([0-9a-f]{2})/gi, byteOf),
  };
}

export function hashOf(view: View, path: Bytes = ''): string {
  const escaped = (byte: Bytes): string => `%${byte.charCodeAt(0).toString(16).padStart(2, '0')}`;
  return path === '' ? `#${view}` : `#${view}/${path.replace(/[^\w./~-]/g, escaped)}`;
}

export function openKey(key: Bytes | null): void {
  location.hash = hashOf('keys', key ?? '');
}

/** Returns the route, and a function that replaces it without adding to the browser's history. */
export function useRoute(): readonly [Route, (route: Route) => void] {
  const [route, setRoute] = useState(() => routeOf(location.hash));
  useLayoutEffect(() => {
    const follow = ({ oldURL }: HashChangeEvent): void => {
      const next = routeOf(location.hash);
      const last = routeOf(new URL(oldURL).hash);
      if ((next.view === last.view && next.path === last.path) || mayLeave()) setRoute(next);
      else history.pushState(null, '', oldURL);
    };
    window.addEventListener('hashchange', follow);
    return () => window.removeEventListener('hashchange', follow);
  }, []);
  const replace = (next: Route): void => {
    setRoute(next);
    history.replaceState(null, '', hashOf(next.view, next.path));
  };
  return [route, replace];
}
