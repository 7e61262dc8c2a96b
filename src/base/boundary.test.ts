import { beforeEach, describe, expect, it } from 'vitest';
import { takeUnexpected } from '../../test/support/unexpected.ts';
import { createLog } from '../log/lines.ts';
import { Boundary } from './boundary.ts';
import { type EtcdError, errors } from './errors.ts';

const bug = new TypeError('a bug');
const throwBug = (): never => {
  throw bug;
};
const settle = () => new Promise((resolve) => setImmediate(resolve));

let lines: string[];
let boundary: Boundary;

beforeEach(() => {
  lines = [];
  const write = (line: string): void => void lines.push(line);
  boundary = new Boundary(createLog({ level: 'error', format: 'json', outputs: [], write }));
});

describe('an unexpected exception', () => {
  it('is logged with its stack, counted, and returned as an internal error', () => {
    expect(boundary.toClientError('/a/B', bug)).toBe(errors.internal);
    expect(boundary.toClientError('/a/B', 'thrown text')).toBe(errors.internal);
    expect([...boundary.counts]).toEqual([['/a/B', 2]]);
    const [first = '', second = ''] = lines;
    expect(JSON.parse(first)).toMatchObject({ level: 'error', where: '/a/B', error: bug.stack });
    expect(JSON.parse(second)).toMatchObject({ error: 'thrown text' });
    expect(takeUnexpected()).toEqual([bug, 'thrown text']);
  });

  it('fails only the task that threw or rejected', async () => {
    expect(boundary.run('work', () => 1)).toBe(1);
    expect(boundary.run('work', throwBug)).toBeNull();
    void boundary.run('work', () => Promise.reject(errors.stopped));
    await settle();
    expect(takeUnexpected()).toEqual([bug, errors.stopped]);
  });

  it("in one of several tasks is counted under that task's name, and the other tasks run", async () => {
    const seen: number[] = [];
    const last = (input: number) => seen.push(input);
    boundary.all({ throws: throwBug, rejects: async () => throwBug(), off: null, last })(7);
    await settle();
    expect(seen).toEqual([7]);
    expect([...boundary.counts.keys()]).toEqual(['throws', 'rejects']);
    expect(takeUnexpected()).toEqual([bug, bug]);
  });

  it('in an observer is caught, and its other methods keep working', () => {
    const seen: number[] = [];
    const watching = { broken: throwBug, good: (n: number) => void seen.push(n) };
    const observer = boundary.observer('observer', watching);
    observer.broken();
    observer.good(1);
    expect(seen).toEqual([1]);
    expect(takeUnexpected()).toEqual([bug]);
  });
});

it("the error boundary passes a call's error to its failure handler, and catches errors from that handler", async () => {
  const told: EtcdError[] = [];
  const fail = (error: EtcdError): void => void told.push(error);
  boundary.call('call', () => Promise.reject(errors.noLeader), fail);
  boundary.call('call', throwBug, fail);
  boundary.call('call', throwBug, throwBug);
  await settle();
  expect(told).toEqual([errors.internal, errors.noLeader]);
  expect(takeUnexpected()).toEqual([bug, bug, bug]);
});
