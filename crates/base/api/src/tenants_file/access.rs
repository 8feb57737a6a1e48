//! Unknown fields of a tenants file. Most are notes of the operator and are ignored with a warning.
//! If one may concern access, such as `"suspended": true`, or is a misspelt quota, its entry is
//! rejected. Otherwise a tenant could have more access or storage than its operator believes.

/// Beginnings of words that may concern access.
const PREFIXES: &[&str] = &[
    "access",
    "activ",
    "admin",
    "allow",
    "archiv",
    "authent",
    "authori",
    "blacklist",
    "block",
    "cancel",
    "clos",
    "confirm",
    "credential",
    "deactiv",
    "delet",
    "deni",
    "deny",
    "disab",
    "disallow",
    "enab",
    "expir",
    "forbid",
    "freez",
    "frozen",
    "grant",
    "inactiv",
    "invalid",
    "key",
    "lock",
    "passw",
    "paus",
    "permi",
    "privileg",
    "prohibit",
    "quota",
    "readonly",
    "reject",
    "remov",
    "restrict",
    "revo",
    "role",
    "scope",
    "secret",
    "stop",
    "suspen",
    "terminat",
    "token",
    "unlock",
    "valid",
    "whitelist",
    "writ",
];
/// Whole words that may concern access.
const WORDS: &[&str] = &[
    "acl", "auth", "ban", "banned", "cidr", "hold", "ip", "ips", "live", "off", "on", "open",
    "read", "rights", "state", "status", "until",
];
/// Words that may concern access even with one typo.
const MISSPELT: &[&str] = &["active", "enabled", "quota"];
/// Words that mark a field as a free-text note, whatever else its name contains.
const TEXTS: &[&str] =
    &["comment", "comments", "contact", "description", "email", "label", "mail", "note", "notes"];

/// Whether an unknown field may concern access.
pub(super) fn concerns_access(name: &str) -> bool {
    let mut words = words(name);
    // A date, as in `created_on`.
    if let [.., verb, on] = &words[..]
        && on == "on"
        && verb.ends_with("ed")
    {
        words.pop();
    }
    let any = |condition: &dyn Fn(&str) -> bool| words.iter().any(|word| condition(word));
    !any(&|word| TEXTS.contains(&word))
        && any(&|word| {
            WORDS.contains(&word)
                || PREFIXES.iter().any(|beginning| word.starts_with(beginning))
                || MISSPELT.iter().any(|known| strsim::osa_distance(word, known) <= 1)
        })
}

/// Splits a name into words. `isActive`, `is_active` and `IS-ACTIVE` give the same result.
fn words(name: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut follows_lowercase = false;
    for letter in name.chars() {
        if !letter.is_alphanumeric() || letter.is_uppercase() && follows_lowercase {
            words.push(String::new());
        }
        if letter.is_alphanumeric()
            && let Some(word) = words.last_mut()
        {
            word.extend(letter.to_lowercase());
        }
        follows_lowercase = letter.is_lowercase();
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_access_fields_from_notes() {
        for name in [
            "disabled",
            "Enabled",
            "isActive",
            "IS-ACTIVE",
            "enbaled",
            "actve",
            "suspended",
            "status",
            "read_only",
            "readOnly",
            "role",
            "expires_at",
            "api_keys",
            "banned",
            "valid_until",
            "allowed_ips",
            "quota_gb",
            "quotamb",
            "qouta_mb",
        ] {
            assert!(concerns_access(name), "{name}");
        }
        for name in [
            "",
            "port",
            "colour",
            "extra",
            "region",
            "created_on",
            "plan",
            "created",
            "native",
            "bank",
            "station",
            "admin_email",
            "key_note",
            "version",
            "Name",
        ] {
            assert!(!concerns_access(name), "{name}");
        }
    }
}
