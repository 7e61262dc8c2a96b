/**
 * Sends calls and opens streams to a cluster, with deadlines, login and retries. A request is sent
 * only on an established connection, so a call that fails while connecting was not executed.
 */

import { errors } from '../../base/errors.ts';
import type { Stop } from '../../base/ports.ts';
import type { WatchCreateRequest } from '../../codec/gen/etcdserverpb.ts';
import { amended, ClientError, deadlineError, isTlsOptionError } from '../errors.ts';
import { type CallOptions, type ConnectOptions, checkTimeout, usesTls } from '../options.ts';
import type {
  OpenStream,
  SendOptions,
  Streamer,
  StreamHandler,
  StreamOptions,
  SubscribeOptions,
  Subscription,
  WatchSink,
} from '../requester.ts';
import { type Method, unaryMethods } from '../rpc.ts';
import type { ClientRuntime, KeepAlive, Metadata } from '../runtime.ts';
import { systemRuntime } from '../system-runtime.ts';
import { type Bounds, Waits } from '../waits.ts';
import { WatchMux } from '../watch/watch-mux.ts';
import { BACKGROUND_HEADER, markedAsBackground } from './background.ts';
import { Endpoints } from './endpoints.ts';
import type { Link } from './link.ts';
import { LOGINS_PER_CALL, Login } from './login.ts';
import { backoffMs, isEndpointFault, isInconclusive, isTransient, LateRequests } from './retry.ts';

export type { CallOptions, ConnectOptions };

const TIMEOUT_MS = 10_000;
/** An endpoint is probed once a call has waited this long, or a quarter of its timeout if less. */
const SLOW_MS = 500;
const KEEP_ALIVE: KeepAlive = { intervalMs: 10_000, timeoutMs: 5000 };

export interface ConnectionOptions extends ConnectOptions {
  /**
   * The timeout of the first login, which then does not count against a call's timeout. If it
   * exceeds `timeoutMs`, it is also the default timeout for opening streams and watches.
   */
  readonly dialTimeoutMs?: number | undefined;
}

interface Attempt extends Bounds {
  readonly deadline: number;
  readonly timeoutMs: number;
  readonly endpoint: string | undefined;
  readonly isRepeatable: boolean;
  readonly isBackground: boolean;
}

export class Connection implements Streamer {
  readonly prefix = '';
  readonly runtime: ClientRuntime;
  readonly waits: Waits;
  readonly endpoints: Endpoints;
  readonly login: Login;
  /** The default timeout of a call. */
  readonly timeoutMs: number;
  readonly openTimeoutMs: number;
  readonly #options: ConnectOptions;
  readonly #stopResets: Stop | undefined;
  readonly #stopAvoiding: Stop | undefined;
  readonly #watches: WatchMux = new WatchMux(this);
  readonly #late = new LateRequests();
  #isLoaded = false;
  /** The timeout of the first login, if `dialTimeoutMs` sets one. Cleared once it succeeds. */
  #loginTimeoutMs: number | undefined;

  constructor(
    urls: readonly string[],
    options: ConnectionOptions,
    runtime: Partial<ClientRuntime> = {},
  ) {
    if (urls.length === 0) throw new TypeError('connect needs the URL of at least one endpoint');
    const { tls, keepAlive = KEEP_ALIVE, responseBytesMax, timeoutMs = TIMEOUT_MS } = options;
    checkTimeout(timeoutMs);
    this.#options = options;
    this.timeoutMs = timeoutMs;
    this.#loginTimeoutMs = options.username === undefined ? undefined : options.dialTimeoutMs;
    this.openTimeoutMs = Math.max(timeoutMs, options.dialTimeoutMs ?? timeoutMs);
    this.runtime = { ...systemRuntime, ...runtime };
    this.waits = new Waits(this.runtime.clock);
    this.login = new Login(options, this.waits);
    this.endpoints = new Endpoints(urls, this.waits, (url) =>
      this.runtime.openChannel(url, {
        tls,
        keepAlive,
        responseBytesMax,
        proxyEnv: options.proxyEnv,
      }),
    );
    this.#stopResets = this.runtime.onReset?.((error) => {
      this.waits.interrupt(error);
      this.login.discard(this.login.metadata);
      this.endpoints.close();
    });
    this.#stopAvoiding = this.runtime.onCutOff?.((cutOff) => this.endpoints.avoid(cutOff));
  }

  async call<Req, Res>(
    method: Method<Req, Res>,
    request: Partial<Req>,
    options: SendOptions = {},
  ): Promise<Res> {
    const bytes = this.#encode(method, request);
    const isUnsafeToRetry = method.isRepeatable && this.#late.isUnsafeToRetry(method.path, bytes);
    const sent = isUnsafeToRetry ? { ...method, isRepeatable: false } : method;
    const mark = this.runtime.markCall?.(options);
    const response = await this.#withRetries(sent, options, (link, metadata, attempt) =>
      this.#sendUnary(link, method, bytes, mark ? { ...metadata, ...mark } : metadata, attempt),
    );
    return method.decode(response);
  }

  /** Opens a stream. The timeout covers connecting and login. The signal covers the stream too. */
  open<Req, Res>(
    method: Method<Req, Res>,
    handler: StreamHandler<Res>,
    options: StreamOptions = {},
  ): Promise<OpenStream<Req>> {
    return this.#withRetries(method, options, (link, credentials, attempt) => {
      this.waits.throwIfEnded(options.signal);
      let isFinished = false;
      const cancel = (): void => {
        if (isFinished) return;
        isFinished = true;
        stream.cancel();
        stopListening();
        untrack();
      };
      const end = (error: unknown): void => {
        if (isFinished) return;
        cancel();
        handler.end(error);
      };
      const untrack = link.track((error) => {
        if (options.endpoint === undefined && handler.canMove()) end(withMethodName(error, method));
      });
      const metadata = options.needsLeader ? { ...credentials, hasleader: 'true' } : credentials;
      const stream = link.channel.stream(method.path, headersOf(metadata, attempt), {
        message(bytes) {
          try {
            if (!isFinished) handler.message(method.decode(bytes));
          } catch (error) {
            end(error);
          }
        },
        end: (error) => {
          if (isFinished) return;
          if (error !== null) this.#noteFailure(link, credentials, error);
          end(error === null ? null : withMethodName(error, method));
        },
      });
      const stopListening = this.waits.onEnd(options.signal, end);
      return {
        endpoint: link.url,
        credentials,
        send: (request, onSent, isBackground = false) => {
          if (isFinished) return;
          const bytes = method.encode(request);
          stream.send(isBackground ? markedAsBackground(bytes) : bytes, onSent);
        },
        halfClose: () => {
          if (!isFinished) stream.halfClose();
        },
        pause: () => stream.pause(),
        resume: () => stream.resume(),
        cancel,
        expectResponse: () => this.#monitor(link, credentials, attempt),
      };
    });
  }

  watch(
    request: Partial<WatchCreateRequest>,
    sink: WatchSink,
    options: SubscribeOptions = {},
  ): Subscription {
    this.runtime.checkCaller?.();
    const { endpoint, isAlone = endpoint !== undefined } = options;
    const mux = isAlone ? new WatchMux(this, { endpoint }) : this.#watches;
    return mux.watch(request, sink, options);
  }

  isSecure(url: string): boolean {
    return usesTls(url, this.#options.tls !== undefined);
  }

  pause(ms: number, signal?: AbortSignal): Promise<void> {
    return this.waits.pause(ms, signal);
  }

  close(): void {
    this.#stopResets?.();
    this.#stopAvoiding?.();
    this.waits.close();
    this.endpoints.close();
  }

  async #withRetries<T>(
    method: Method<never, unknown>,
    options: SendOptions,
    send: (link: Link, metadata: Metadata, attempt: Attempt) => T | Promise<T>,
  ): Promise<T> {
    this.runtime.checkCaller?.();
    const { signal, endpoint, timeoutMs = this.timeoutMs, isBackground = false } = options;
    checkTimeout(timeoutMs);
    this.waits.throwIfEnded(signal);
    // Loading gRPC does not count against the timeout of the first call.
    if (!this.#isLoaded) await this.waits.join({ signal }, this.endpoints.open(endpoint));
    this.#isLoaded = true;
    if (this.#loginTimeoutMs !== undefined && method !== unaryMethods.authenticate)
      await this.#logInFirst(this.#loginTimeoutMs, signal);
    const isRepeatable = options.repeatable ?? method.isRepeatable;
    const deadline = this.waits.now() + timeoutMs;
    const attempt = { signal, endpoint, timeoutMs, deadline, isRepeatable, isBackground };
    const given = method === unaryMethods.authenticate ? {} : options.metadata;
    let loginsLeft = LOGINS_PER_CALL;
    let isOutcomeUnknown = false;
    let last: ClientError | undefined;
    for (let failures = 0; ; failures++) {
      let metadata: Metadata | null = null;
      let link: Link | undefined;
      try {
        metadata = given ?? this.login.metadata ?? (await this.#logIn(attempt));
        link = this.endpoints.ready(endpoint) ?? (await this.#connect(attempt));
        options.onSend?.();
        return await send(link, metadata, attempt);
      } catch (thrown) {
        if (link !== undefined && isUnanswered(thrown, signal)) options.onUnanswered?.();
        this.waits.throwIfEnded(signal);
        if (!(thrown instanceof ClientError)) throw thrown;
        const isUnsent = thrown.isUnsent || (link === undefined && isInconclusive(thrown));
        isOutcomeUnknown ||= !method.isRepeatable && !isUnsent && isInconclusive(thrown);
        // Keep the previous error if this attempt only timed out before it was sent.
        if (last === undefined || !isUnsent || thrown.code !== 'DEADLINE_EXCEEDED') {
          last = amended(withMethodName(thrown, method), { isUnsent });
        }
        this.#noteFailure(link, metadata, thrown);
        if (this.login.isStale(thrown) && loginsLeft-- > 0) continue;
        const mayRetry =
          (isUnsent && !(isTlsOptionError(thrown) && this.#needsTls(attempt))) ||
          (isRepeatable && isTransient(thrown)) ||
          (thrown.is(errors.notSupportedForLearner) && this.#canFailOver(attempt));
        const waitMs = mayRetry ? backoffMs(failures, this.runtime.random) : 0;
        if (!mayRetry || this.waits.now() + waitMs >= deadline) {
          throw isOutcomeUnknown ? amended(last, { isOutcomeUnknown, isUnsent: false }) : last;
        }
        options.onRetry?.(last);
        await this.waits.pause(waitMs, signal);
      }
    }
  }

  #needsTls({ endpoint }: Attempt): boolean {
    const urls = endpoint === undefined ? this.endpoints.urls : [endpoint];
    return urls.every((url) => this.isSecure(url));
  }

  #encode<Req>(method: Method<Req, unknown>, request: Partial<Req>): Uint8Array {
    const bytes = method.encode(request);
    const { requestBytesMax = bytes.length } = this.#options;
    if (bytes.length <= requestBytesMax) return bytes;
    const text = `trying to send message larger than max (${bytes.length} vs. ${requestBytesMax})`;
    throw withMethodName(
      new ClientError({ code: 'RESOURCE_EXHAUSTED', text, isUnsent: true }),
      method,
    );
  }

  #connect(attempt: Attempt): Promise<Link> {
    return this.waits.join(attempt, this.endpoints.connect(attempt.endpoint, attempt.timeoutMs));
  }

  async #logInFirst(timeoutMs: number, signal: AbortSignal | undefined): Promise<void> {
    await this.#withRetries(
      unaryMethods.authenticate,
      { signal, timeoutMs },
      (_link, _none, attempt) => this.#logIn(attempt),
    );
    this.#loginTimeoutMs = undefined;
  }

  async #logIn(attempt: Attempt): Promise<Metadata> {
    const { authenticate } = unaryMethods;
    const { username: name = '', password = '' } = this.#options;
    try {
      return await this.login.renew(attempt, async () => {
        // Other calls share this login, so it must outlive this call's signal and timeout.
        const deadline = Math.max(attempt.deadline, this.waits.now() + this.timeoutMs);
        const { timeoutMs } = attempt;
        const own = {
          deadline,
          timeoutMs,
          endpoint: undefined,
          isRepeatable: true,
          isBackground: true,
        };
        const link = await this.#connect(own);
        const request = authenticate.encode({ name, password });
        try {
          return authenticate.decode(await this.#sendUnary(link, authenticate, request, {}, own))
            .token;
        } catch (error) {
          if (!(error instanceof ClientError)) throw error;
          this.#noteFailure(link, null, error);
          throw withMethodName(error, authenticate);
        }
      });
    } catch (error) {
      throw error instanceof ClientError ? withMethodName(error, authenticate) : error;
    }
  }

  async #sendUnary(
    link: Link,
    method: Method<never, unknown>,
    request: Uint8Array,
    metadata: Metadata,
    attempt: Attempt,
  ): Promise<Uint8Array> {
    const stopMonitor = this.#monitor(link, metadata, attempt);
    let untrack: Stop | undefined;
    try {
      return await this.waits.wait<Uint8Array>(attempt, (resolve, reject) => {
        if (this.waits.now() >= attempt.deadline)
          throw amended(deadlineError(), { isUnsent: true });
        untrack = link.track((error) => {
          if (!attempt.isRepeatable || attempt.endpoint !== undefined) return;
          reject(error);
          cancel();
        });
        const cancel = link.sendUnary(
          method,
          request,
          headersOf(metadata, attempt),
          resolve,
          reject,
        );
        return cancel;
      });
    } catch (error) {
      if (!(error instanceof ClientError) || error.isUnsent) throw error;
      throw amended(error, { peer: link.channel.peer ?? error.peer });
    } finally {
      stopMonitor();
      untrack?.();
    }
  }

  #monitor(link: Link, metadata: Metadata, attempt: Attempt): Stop {
    if (!this.#canFailOver(attempt)) return () => undefined;
    const ms = Math.max(1, Math.min(SLOW_MS, Math.ceil(attempt.timeoutMs / 4)));
    return this.runtime.clock.every(ms, () => void this.endpoints.check(link, ms, metadata));
  }

  #canFailOver({ endpoint }: Attempt): boolean {
    return endpoint === undefined && this.endpoints.urls.length > 1;
  }

  #noteFailure(link: Link | undefined, used: Metadata | null, error: ClientError): void {
    if (link !== undefined && isEndpointFault(error)) this.endpoints.demote(link.url);
    if (this.login.isStale(error)) this.login.discard(used);
  }
}

function headersOf(metadata: Metadata, { isBackground }: Attempt): Metadata {
  return isBackground ? { ...metadata, [BACKGROUND_HEADER]: 'true' } : metadata;
}

function isUnanswered(error: unknown, signal: AbortSignal | undefined): boolean {
  if (signal?.aborted === true || !(error instanceof ClientError)) return true;
  return !error.isUnsent && isInconclusive(error);
}

function withMethodName(error: ClientError, { path }: { readonly path: string }): ClientError {
  if (error.method !== '') return error;
  return amended(error, { method: path.slice(path.indexOf('.') + 1) });
}
