/// <reference lib="esnext.disposable" preserve="true" />
/// <reference types="node" preserve="true" />

import { addon } from "./native.js";

export type { AbortOptions } from "./abort.js";
export { Connection } from "./connection.js";
export { Discovery } from "./discovery.js";
export * from "./errors.js";
export { configureLogging, type LoggingOptions, type LogLevel, type LogRecord } from "./log.js";
export type { AccessList, StartOptions, Strings, WaitOptions } from "./options.js";
export type { Peer, PeerEvent, PeerState, Standing, Tags } from "./peer.js";
export { BiStream, RecvStream, SendStream } from "./stream.js";
export { Topic } from "./topic.js";

/** The version and, if known, the source commit: `0.1.1+05d117e`. */
export const version: string = addon.version();
