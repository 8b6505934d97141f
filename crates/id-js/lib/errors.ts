import type { Standing } from "./peer.js";

/** The values of {@link DiscoveryError.code}. */
export type ErrorCode =
  | "ERR_ID_FAILED"
  | "ERR_ID_INVALID_ARGUMENT"
  | "ERR_ID_TIMEOUT"
  | "ERR_ID_LEFT"
  | "ERR_ID_INCOMPLETE_LIST"
  | "ERR_ID_NOT_MEMBER"
  | "ERR_ID_PEER_LOST"
  | "ERR_ID_CONNECTION_CLOSED"
  | "ERR_ID_STREAM_RESET"
  | "ERR_ID_UNSUPPORTED_PLATFORM";

/** The base class of this package's errors. Match on the class or the code; messages may change. */
export class DiscoveryError extends Error {
  readonly code: ErrorCode = "ERR_ID_FAILED";

  override get name(): string {
    return this.constructor.name;
  }
}

/** An argument has the right type but an invalid value. A wrong type is a `TypeError`. */
export class InvalidArgumentError extends DiscoveryError {
  override readonly code = "ERR_ID_INVALID_ARGUMENT";
}

/** No peer was found before the timeout. */
export class TimeoutError extends DiscoveryError {
  override readonly code = "ERR_ID_TIMEOUT";
}

/** The node has left the network or the topic. */
export class LeftError extends DiscoveryError {
  override readonly code = "ERR_ID_LEFT";
}

/** The list of peers may be incomplete. */
export class IncompleteListError extends DiscoveryError {
  override readonly code = "ERR_ID_INCOMPLETE_LIST";

  constructor(
    message: string,
    /** The node's standing, which gives the cause. */
    readonly standing: Standing,
  ) {
    super(message);
  }
}

/** The peer is not a member of the network. */
export class NotMemberError extends DiscoveryError {
  override readonly code = "ERR_ID_NOT_MEMBER";
}

/** The peer was lost before it accepted the connection. */
export class PeerLostError extends DiscoveryError {
  override readonly code = "ERR_ID_PEER_LOST";
}

/** The connection was closed, by the peer or locally. */
export class ConnectionClosedError extends DiscoveryError {
  override readonly code = "ERR_ID_CONNECTION_CLOSED";

  constructor(
    /** The peer's code, or `undefined` if the connection was closed locally. */
    readonly closeCode: number | undefined,
    /** The peer's reason. Untrusted: escape it before printing to a terminal. */
    readonly reason: string,
  ) {
    super(
      closeCode === undefined
        ? "connection closed locally"
        : `connection closed by peer: ${JSON.stringify(reason)} (code ${closeCode})`,
    );
  }
}

/** The peer reset the stream, or stopped reading it. */
export class StreamResetError extends DiscoveryError {
  override readonly code = "ERR_ID_STREAM_RESET";

  constructor(
    /** The peer's code. */
    readonly resetCode: number,
  ) {
    super(`stream reset or stopped by peer (code ${resetCode})`);
  }
}

/** The package has no addon that loads on this platform. */
export class UnsupportedPlatformError extends DiscoveryError {
  override readonly code = "ERR_ID_UNSUPPORTED_PLATFORM";
}
