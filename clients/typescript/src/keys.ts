// The keys of tenants, and their JSON.

import { checkOptions } from './arguments.js';
import { tenantPath } from './tenants.js';

/** Allows access to the scrolls that `pattern` selects in `phext`. Without either, to all. */
export interface Rule {
  pattern?: string;
  phext?: string;
  /** By default the role of the key. */
  role?: 'rw' | 'ro';
}

/** The properties of a new key. */
export interface KeyOptions {
  /** `rw` by default. */
  role?: 'rw' | 'ro' | 'metrics';
  /** The key may only do what these rules allow. By default, it has the whole tenant. */
  scope?: Rule[];
  label?: string;
  expiresAt?: Date;
  /** Without it, its changes can always be undone. The default is as for `managesKeys`. */
  erasesHistory?: boolean;
  /** Whether it may create child keys. By default, only an `rw` key without a scope may. */
  managesKeys?: boolean;
}

/** The properties of a new child key. By default, it may neither erase history nor create keys. */
export interface ChildKeyOptions extends Omit<KeyOptions, 'label'> {
  role?: 'rw' | 'ro';
}

/** A key of a tenant, without its secret. */
export interface Key extends KeyOptions {
  id: string;
  role: 'rw' | 'ro' | 'metrics';
  created: Date;
  erasesHistory: boolean;
  managesKeys: boolean;
  /** The id of the key that has created a child key. */
  parent?: string;
}

export interface KeyJson {
  key_id: string;
  role: Key['role'];
  scope?: { p?: string; in?: string; role?: Rule['role'] }[];
  label: string | null;
  expires_at: string | null;
  created: string;
  erases_history?: boolean;
  manages_keys?: boolean;
  parent?: string;
}

/** The path of the client's child keys. */
export const CHILDREN = 'keys';

export function keysPath(tenant: string): string {
  return `${tenantPath(tenant)}/keys`;
}

export function keyRequest(options: KeyOptions): string {
  const { role, scope, label, expiresAt, erasesHistory, managesKeys } = options;
  for (const rule of scope ?? []) checkOptions(rule, ['pattern', 'phext', 'role']);
  // The server refuses null, which must not become a key without a scope.
  const rules = scope
    ? scope.map((rule) => ({ p: rule.phext, in: rule.pattern, role: rule.role }))
    : scope;
  return JSON.stringify({
    role,
    scope: rules,
    label,
    expires_at: expiresAt?.toISOString(),
    erases_history: erasesHistory,
    manages_keys: managesKeys,
  });
}

export function keyOf(key: KeyJson): Key {
  const scope = key.scope?.map((rule) => ({
    ...(rule.in && { pattern: rule.in }),
    ...(rule.p && { phext: rule.p }),
    ...(rule.role && { role: rule.role }),
  }));
  return {
    id: key.key_id,
    role: key.role,
    created: new Date(key.created),
    erasesHistory: key.erases_history ?? key.role === 'rw',
    managesKeys: key.manages_keys ?? false,
    ...(key.parent && { parent: key.parent }),
    ...(scope && { scope }),
    ...(key.label && { label: key.label }),
    ...(key.expires_at && { expiresAt: new Date(key.expires_at) }),
  };
}
