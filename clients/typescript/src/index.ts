// Client of Ranch, a replicated storage cluster for texts. Needs nothing but `fetch`.

export { type Condition, Ranch, type Settings } from './client.js';
export {
  ChangedError,
  GoneError,
  LockLostError,
  LockTimeoutError,
  OutOfScopeError,
  type Problem,
  RanchError,
  UnavailableError,
} from './errors.js';
export type { ChildKeyOptions, Key, KeyOptions, Rule } from './keys.js';
export type { Lock, LockOptions } from './lock.js';
export { canonical, literal } from './paths.js';
export type { NewTenant, Tenant, TenantSettings, TenantStats } from './tenants.js';
export type {
  At,
  Attributes,
  Cause,
  Change,
  Child,
  Difference,
  Download,
  Entry,
  Erasure,
  Expiry,
  Export,
  ExportedFile,
  Hit,
  Idempotency,
  Meaning,
  MoveOptions,
  OnBytes,
  Op,
  Operation,
  Options,
  Phext,
  RangeOptions,
  Report,
  Result,
  Scroll,
  Snapshot,
  StoredFile,
  TransferOptions,
  Usage,
  Version,
} from './types.js';
