/** Sends spans to an OpenTelemetry collector: one gRPC call at a time, over plain HTTP/2. */

import type { ClientHttp2Session } from 'node:http2';
import { percentDecode } from '../h2/status-text.ts';
import { addressOf, memberProxies, proxyFor } from './http-proxy.ts';
import { openTunnel } from './http-tunnel.ts';
import { socketLookup } from './name-lookup.ts';

const PATH = '/opentelemetry.proto.collector.trace.v1.TraceService/Export';

export interface SpanExporter {
  /** Sends an encoded ExportTraceServiceRequest. Rejects on an error or a timeout. */
  export(request: Uint8Array): Promise<void>;
  close(): void;
}

/** Creates an exporter to the collector at `address` (`host:port`). It connects on first use. */
export function createOtlpExporter(address: string, timeoutMs: number): SpanExporter {
  let session: ClientHttp2Session | null = null;
  const open = async (): Promise<ClientHttp2Session> => {
    if (session !== null && !session.closed && !session.destroyed) return session;
    // Loaded lazily: it adds milliseconds to startup, and few members use tracing.
    const { connect } = process.getBuiltinModule('node:http2');
    const url = `http://${address}`;
    const proxy = proxyFor(memberProxies.env, 'grpc', addressOf(new URL(url)));
    const tunnel = proxy && (await openTunnel(proxy, address, { lookup: socketLookup }));
    const opened = connect(
      url,
      tunnel ? { createConnection: () => tunnel } : { lookup: socketLookup },
    );
    // Connection errors are reported by the call in flight.
    opened.on('error', () => {});
    opened.on('close', () => {
      if (session === opened) session = null;
    });
    opened.unref();
    session = opened;
    return opened;
  };
  return {
    export: async (request) => call(await open(), request, timeoutMs),
    close() {
      session?.close();
      session = null;
    },
  };
}

function call(session: ClientHttp2Session, request: Uint8Array, timeoutMs: number): Promise<void> {
  return new Promise((resolve, reject) => {
    const stream = session.request({
      ':method': 'POST',
      ':path': PATH,
      'content-type': 'application/grpc',
      te: 'trailers',
      'grpc-timeout': `${timeoutMs}m`,
    });
    let status: string | null = null;
    let message = '';
    const take = (headers: Readonly<Record<string, unknown>>): void => {
      if (headers['grpc-status'] !== undefined) status = String(headers['grpc-status']);
      if (headers['grpc-message'] !== undefined) message = String(headers['grpc-message']);
    };
    stream.setTimeout(timeoutMs, () => stream.destroy(new Error('context deadline exceeded')));
    stream.on('response', take);
    stream.on('trailers', take);
    stream.on('error', reject);
    stream.on('close', () => {
      if (status === '0') resolve();
      else reject(new Error(`status ${status ?? 'missing'} ${percentDecode(message)}`.trim()));
    });
    stream.resume();
    const head = Buffer.alloc(5);
    head.writeUInt32BE(request.length, 1);
    stream.end(Buffer.concat([head, request]));
  });
}
