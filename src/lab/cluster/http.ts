/** Sends HTTP GET requests to the lab's programs. */

import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { json } from 'node:stream/consumers';
import { errorMessage } from '../../base/errors.ts';

/** Fetches `url` and parses the response as JSON. Throws unless the status is 200. */
export async function getJson<Body>(
  url: string,
  tls: https.RequestOptions | undefined,
  ms: number,
  signal: AbortSignal,
): Promise<Body> {
  signal.throwIfAborted();
  const request = (url.startsWith('https') ? https : http).get(url, {
    ...tls,
    agent: false,
    signal,
  });
  const timer = setTimeout(() => request.destroy(new Error('no response in time')), ms);
  // An error after the headers can be ignored here, because reading the body fails too.
  request.on('error', () => {});
  try {
    const [response] = await once(request, 'response');
    if (response.statusCode !== 200) throw new Error(`status ${response.statusCode}`);
    return (await json(response)) as Body;
  } catch (error) {
    throw new Error(`GET ${url}: ${errorMessage(error).trim()}`);
  } finally {
    clearTimeout(timer);
    request.destroy();
  }
}
