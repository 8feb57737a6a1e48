// Tenants, and their JSON.

/** The settings of a tenant. `null` removes a limit, or restores the default. */
export interface TenantSettings {
  quotaMb?: number | null;
  ratePerS?: number | null;
  callsPerDay?: number | null;
  childKeysPerHour?: number | null;
  childKeysMax?: number | null;
  weight?: number | null;
  historyS?: number | null;
  language?: string | null;
  homeZone?: string | null;
  profile?: 'sq' | 'memory' | null;
  adminEmail?: string | null;
}

/** A tenant with its settings. An absent limit is no limit. */
export interface Tenant {
  id: string;
  status: 'active' | 'disabled' | 'restoring' | 'purging';
  created: Date;
  /** The number of keys that are not revoked. */
  keys: number;
  quotaMb?: number;
  ratePerS?: number;
  callsPerDay?: number;
  childKeysPerHour: number;
  childKeysMax: number;
  weight: number;
  historyS: number;
  language: string;
  homeZone?: string;
  profile: 'sq' | 'memory';
  adminEmail?: string;
}

/** A tenant that was just added, and the secret of its first key. */
export interface NewTenant {
  id: string;
  secret: string;
}

/** What a tenant stores, with the bytes `used` of its quota, and its calls in this UTC day. */
export interface TenantStats {
  scrolls: number;
  phexts: number;
  used: number;
  callsToday: number;
  lastActive?: Date;
}

/** The name of each setting in the JSON. */
const FIELDS = {
  quotaMb: 'quota_mb',
  ratePerS: 'rate_per_s',
  callsPerDay: 'calls_per_day',
  childKeysPerHour: 'child_keys_per_hour',
  childKeysMax: 'child_keys_max',
  weight: 'weight',
  historyS: 'history_s',
  language: 'language',
  homeZone: 'home_zone',
  profile: 'profile',
  adminEmail: 'admin_email',
} satisfies Record<keyof TenantSettings, string>;

export const SETTINGS = Object.keys(FIELDS) as (keyof TenantSettings)[];

/** A tenant's path. URLs would lose some ids, and lead to another endpoint. */
export function tenantPath(tenant: string): string {
  if (typeof tenant !== 'string' || /^[. ]*$/.test(tenant)) {
    throw new TypeError(`the tenant's id ${JSON.stringify(tenant)} is empty or invalid`);
  }
  return `admin/tenants/${encodeURIComponent(tenant)}`;
}

export function settingsJson(settings: TenantSettings): object {
  const field = (name: keyof TenantSettings) => {
    const value = settings[name];
    // JSON turns NaN and Infinity into null, which would remove the limit.
    if (typeof value === 'number' && !Number.isFinite(value)) {
      throw new TypeError(`${name} must be a number or null, not ${value}`);
    }
    return [FIELDS[name], value];
  };
  return Object.fromEntries(SETTINGS.map(field));
}

// biome-ignore lint/suspicious/noExplicitAny: JSON of the server
export function tenantOf(item: any): Tenant {
  const settings = SETTINGS.map((name) => [name, item[FIELDS[name]]]);
  return {
    id: item.tenant_id,
    status: item.status,
    created: new Date(item.created),
    keys: item.keys,
    // Servers of 0.9.0 have fixed limits, and do not show them.
    childKeysPerHour: 100,
    childKeysMax: 100,
    ...Object.fromEntries(settings.filter(([, value]) => (value ?? null) !== null)),
  };
}

// biome-ignore lint/suspicious/noExplicitAny: JSON of the server
export function statsOf(item: any): TenantStats {
  return {
    scrolls: item.scrolls,
    phexts: item.phexts,
    used: item.storage_used_bytes,
    callsToday: item.api_calls_today,
    ...(item.last_active && { lastActive: new Date(item.last_active) }),
  };
}
