// A caller of the control API, as a test in another language would be.
import { expect } from 'vitest';

/** The union of the fields with which the control API describes its resources. */
export interface Described {
  readonly path: string;
  readonly clientUrls: string[];
  readonly name: string;
  readonly names: readonly string[];
  readonly hits: number;
  readonly keys: Readonly<Record<string, unknown>>;
  readonly ca: string;
  readonly unhitFaults: readonly Described[];
  readonly outage: string;
  readonly error: string;
}

export function controlCaller({ url, token }: { url: string; token: string }) {
  const send = async (method: string, path: string, body?: unknown, headers = {}) => {
    const response = await fetch(url + path, {
      method,
      headers: { authorization: `Bearer ${token}`, ...headers },
      body: typeof body === 'object' ? JSON.stringify(body) : ((body as string) ?? null),
    });
    return { status: response.status, body: (await response.json()) as Described };
  };
  const ok = async (method: string, path: string, body?: object): Promise<Described> => {
    const response = await send(method, path, body);
    expect(response.status, `${method} ${path}: ${response.body.error}`).toBe(200);
    return response.body;
  };
  return {
    send,
    get: (path: string) => ok('GET', path),
    post: (path: string, body?: object) => ok('POST', path, body),
    close: (path: string) => ok('DELETE', path),
  };
}
