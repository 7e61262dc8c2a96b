/** The leases view: each lease with its remaining TTL and attached keys. */

import { useState } from 'preact/hooks';
import { type Bytes, shown } from './bytes.ts';
import { Code, nullIf } from './failure.ts';
import type { Gateway, Lease } from './gateway.ts';
import { Alert, ConfirmButton, leaseText } from './parts.tsx';
import { Progress, useAction, useQuery } from './query.tsx';

/** Limit: the leases per page (one request each), and the keys shown per lease. */
const PAGE_SIZE = 100;
const KEYS_MAX = 5;
const EVERY_MS = 3000;

interface LeasesViewProps {
  readonly gateway: Gateway;
  readonly onSelect: (key: Bytes) => void;
}

/** Reads the page that starts at `wanted` in the order of IDs, or the last page if it is gone. */
async function readPage(gateway: Gateway, wanted: number) {
  const ids = (await gateway.leases()).map(BigInt).sort((a, b) => (a < b ? -1 : 1));
  const first = Math.min(wanted, Math.floor(Math.max(0, ids.length - 1) / PAGE_SIZE) * PAGE_SIZE);
  const read = async (id: string): Promise<Lease> =>
    (await gateway.lease(id, true).catch(nullIf(Code.DENIED))) ?? gateway.lease(id, false);
  const some = await Promise.all(
    ids
      .slice(first, first + PAGE_SIZE)
      .map(String)
      .map(read),
  );
  return { leases: some.filter(({ left }) => left >= 0), first, all: ids.length };
}

export function LeasesView({ gateway, onSelect }: LeasesViewProps) {
  const [wanted, setWanted] = useState(0);
  const page = useQuery(() => readPage(gateway, wanted), wanted, EVERY_MS);
  const { leases = [], first = 0, all = 0 } = page.data ?? {};
  const end = Math.min(all, first + PAGE_SIZE);
  return (
    <section class="pane wide" aria-label="Leases">
      <Progress of={page} />
      {page.data !== null && all === 0 && <p class="empty">There are no leases.</p>}
      {all > PAGE_SIZE && (
        <nav class="buttons" aria-label="Pages">
          <button type="button" disabled={first === 0} onClick={() => setWanted(first - PAGE_SIZE)}>
            Previous
          </button>
          <button type="button" disabled={end === all} onClick={() => setWanted(end)}>
            Next
          </button>
          {(first + 1).toLocaleString()} to {end.toLocaleString()} of {all.toLocaleString()} leases
        </nav>
      )}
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
            {leases.map((lease) => (
              <Row
                key={lease.id}
                lease={lease}
                onSelect={onSelect}
                onRevoke={(seen) => gateway.revoke(seen).finally(page.refetch)}
              />
            ))}
          </tbody>
        </table>
      )}
    </section>
  );
}

interface RowProps extends Pick<LeasesViewProps, 'onSelect'> {
  readonly lease: Lease;
  readonly onRevoke: (seen: Lease) => Promise<void>;
}

function Row({ lease, onSelect, onRevoke }: RowProps) {
  const { id, left, granted, keys } = lease;
  const action = useAction();
  const more = (keys?.length ?? 0) - KEYS_MAX;
  return (
    <tr>
      <td>
        <code>{leaseText(id)}</code>
      </td>
      <td>
        <meter min={0} max={granted} value={left} /> {left} of {granted} s
      </td>
      <td class="keys">
        {keys?.slice(0, KEYS_MAX).map((key) => (
          <button type="button" class="link" onClick={() => onSelect(key)}>
            {shown(key)}
          </button>
        ))}
        {more > 0 && <span class="dim">and {more} more</span>}
        {keys === null && <span class="dim">no permission to read them</span>}
      </td>
      <td>
        <ConfirmButton subject={lease} question={questionOf} action={action} onConfirm={onRevoke}>
          Revoke
        </ConfirmButton>
        <Alert text={action.errorText} />
      </td>
    </tr>
  );
}

function questionOf({ keys }: Lease): string {
  return `Deletes ${keys?.length ?? 'its'} ${keys?.length === 1 ? 'key' : 'keys'}.`;
}
