/** The leases view: each lease with its remaining TTL and attached keys. */

import { type Bytes, shown } from './bytes.ts';
import type { Gateway } from './gateway.ts';
import { hexOf } from './key-pane.tsx';
import { ConfirmButton, ErrorMessage, useQuery } from './parts.tsx';

/** Limit: the leases fetched (one request each), and the keys shown per lease. */
const LEASES_MAX = 100;
const KEYS_MAX = 5;
const EVERY_MS = 3000;

interface LeasesViewProps {
  readonly gateway: Gateway;
  readonly onSelect: (key: Bytes) => void;
}

export function LeasesView({ gateway, onSelect }: LeasesViewProps) {
  const ask = async () => {
    const ids = await gateway.leases();
    const some = await Promise.all(ids.slice(0, LEASES_MAX).map((id) => gateway.lease(id)));
    return { leases: some.filter(({ left }) => left >= 0), all: ids.length };
  };
  const { data, errorText, refetch } = useQuery(ask, gateway, EVERY_MS);
  const leases = data?.leases ?? [];
  return (
    <section class="pane wide" aria-label="Leases">
      <ErrorMessage text={errorText} />
      {data !== null && leases.length === 0 && <p class="empty">There are no leases.</p>}
      {leases.length > 0 && (
        <table>
          <thead>
            <tr>
              <th>Lease</th>
              <th>Expires in</th>
              <th>Keys</th>
              <th />
            </tr>
          </thead>
          <tbody>
            {leases.map(({ id, left, granted, keys }) => (
              <tr key={id}>
                <td>
                  <code>{hexOf(id)}</code>
                </td>
                <td>
                  <meter min={0} max={granted} value={left} /> {left} of {granted} s
                </td>
                <td class="keys">
                  {keys.slice(0, KEYS_MAX).map((key) => (
                    <button type="button" class="link" onClick={() => onSelect(key)}>
                      {shown(key)}
                    </button>
                  ))}
                  {keys.length > KEYS_MAX && <span class="dim">and {keys.length - KEYS_MAX}</span>}
                </td>
                <td>
                  <ConfirmButton
                    question={`Deletes ${keys.length} ${keys.length === 1 ? 'key' : 'keys'}.`}
                    onConfirm={() => gateway.revoke(id).then(refetch, refetch)}
                  >
                    Revoke
                  </ConfirmButton>
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {data !== null && data.all > LEASES_MAX && (
        <p class="dim">
          {LEASES_MAX} of {data.all.toLocaleString()} leases.
        </p>
      )}
    </section>
  );
}
