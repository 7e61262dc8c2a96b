// Calls the JSON gateway over plain HTTP. Unlike a client library, it never retries.

/** A client URL, a member process, or something of the test kit that lists its client URLs. */
export type Target = string | { readonly url: string } | { readonly clientUrls: readonly string[] };

export interface PostOptions {
  /** An empty token is not sent. */
  readonly token?: string | undefined;
  readonly headers?: Readonly<Record<string, string>>;
  readonly signal?: AbortSignal;
}

/**
 * Resolves once the headers have arrived, whatever the status. `path` follows `/v3/`. A string is
 * sent as it is, and any other body as JSON.
 */
export function post(
  to: Target,
  path: string,
  body: object | string = {},
  options: PostOptions = {},
) {
  const { token, headers, signal = null } = options;
  const url = typeof to === 'string' ? to : 'clientUrls' in to ? to.clientUrls[0] : to.url;
  return fetch(`${url}/v3/${path}`, {
    method: 'POST',
    body: typeof body === 'string' ? body : JSON.stringify(body),
    headers: { ...(token ? { authorization: token } : {}), ...headers },
    signal,
  });
}

/** The whole body of the response, whatever the status. */
export async function postText(...call: Parameters<typeof post>): Promise<string> {
  return (await post(...call)).text();
}

/** The parsed body of the response, whatever the status. */
export async function postJson(...call: Parameters<typeof post>) {
  return JSON.parse(await postText(...call));
}

/** The parsed body of a successful response. Any other status throws. */
export async function mustPost(...call: Parameters<typeof post>) {
  const response = await post(...call);
  const text = await response.text();
  if (!response.ok) throw new Error(`${call[1]}: ${response.status} ${text}`);
  return JSON.parse(text);
}

export function gatewayPut(to: Target, key: string, more = {}): Promise<Response> {
  return post(to, 'kv/put', { key: btoa(key), value: btoa('1'), ...more });
}
