/** Runs operations on the kit's objects in a worker thread. Callers name the objects by number. */

import { ValueError } from '../../../base/value-error.ts';
import { startCluster } from '../cluster.ts';
import { startEtcd } from '../member.ts';
import { execute, KIT, type Kind, operationOf, PROPERTIES } from './operations.ts';

export class Dispatcher {
  readonly #objects = new Map<number, { readonly kind: Kind; readonly object: object }>([
    [KIT.target, { kind: 'kit', object: { startEtcd, startCluster } }],
  ]);
  #lastTarget = KIT.target;

  async call(target: number, name: string, args: readonly unknown[]): Promise<unknown> {
    const found = this.#objects.get(target);
    if (found === undefined) throw new ValueError('this etcd is closed: start a new one');
    const { kind, object } = found;
    const { creates } = operationOf(kind, name);
    // Forget a closed member, so that its data can be garbage collected. Closed links and cleared
    // faults stay in the map, because callers can still query them.
    if (kind === 'member' && name === 'close') this.#objects.delete(target);
    const result = await execute(kind, object, name, args);
    // `optional` returns its fault, which cannot be sent to another thread.
    if (name === 'optional') return undefined;
    return creates === undefined ? result : this.#keep(creates, result);
  }

  #keep(kind: Kind, object: object) {
    const target = ++this.#lastTarget;
    this.#objects.set(target, { kind, object });
    const properties = PROPERTIES[kind].map((name) => [name, Reflect.get(object, name)]);
    return { target, properties: Object.fromEntries(properties) };
  }
}
