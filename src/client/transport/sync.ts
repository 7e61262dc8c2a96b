/** Updates a connection's endpoints from the cluster's member list. */

import { expectClientError } from '../errors.ts';
import type { SendOptions } from '../requester.ts';
import { unaryMethods } from '../rpc.ts';
import type { Connection } from './connection.ts';

export async function syncEndpoints(connection: Connection, options?: SendOptions): Promise<void> {
  const { members } = await connection.call(
    unaryMethods.memberList,
    { linearizable: true },
    options,
  );
  const allowsPlain = connection.endpoints.urls.some((url) => !connection.isSecure(url));
  const urls = members
    .flatMap(({ isLearner, clientUrls }) => (isLearner ? [] : clientUrls))
    // A client that used only TLS must not start sending its password in clear text.
    .filter((url) => allowsPlain || connection.isSecure(url));
  if (urls.length > 0) connection.endpoints.replace(urls);
}

/** Syncs every `ms` until the connection closes. A failed sync leaves the endpoints unchanged. */
export async function keepEndpointsSynced(connection: Connection, ms: number): Promise<void> {
  while (!connection.waits.isClosed) {
    await connection
      .pause(ms)
      .then(() => syncEndpoints(connection, { isBackground: true }))
      .catch(expectClientError);
  }
}
