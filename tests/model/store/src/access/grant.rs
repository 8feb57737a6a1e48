//! What a person expects of a key, from the request for it or from its listing.

use serde_json::Value;

/// A phext and a path.
pub type Place = (String, String);

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a property in a key's listing")]
pub struct Grant {
    rules: Vec<Rule>,
    pub is_scoped: bool,
    pub may_write: bool,
    pub may_erase: bool,
    pub manages_keys: bool,
}

/// A folder or a note. No note's path is the beginning of another path.
#[derive(Clone, Debug)]
struct Rule {
    phext: Option<String>,
    prefix: String,
    may_write: bool,
}

impl Rule {
    fn selects(&self, (phext, path): &Place) -> bool {
        self.phext.as_ref().is_none_or(|own| own == phext) && path.starts_with(&self.prefix)
    }

    fn lies_in(&self, outer: &Self) -> bool {
        (outer.phext.is_none() || outer.phext == self.phext)
            && self.prefix.starts_with(&outer.prefix)
    }

    fn is_smaller_than(&self, outer: &Self) -> bool {
        self.lies_in(outer) && !outer.lies_in(self)
    }
}

impl Grant {
    /// Only an operator's key that may write everywhere has a right that nobody has asked for.
    pub fn of(key: &Value, is_from_operator: bool) -> Self {
        let (may_write, scope) = (key["role"] != "ro", key["scope"].as_array());
        let rule = |rule: &Value| {
            let pattern = rule["in"].as_str().unwrap_or_default();
            Rule {
                phext: rule["p"].as_str().map(str::to_owned),
                prefix: pattern.trim_start_matches("./").trim_end_matches('*').to_owned(),
                may_write: may_write && rule["role"] != "ro",
            }
        };
        let is_owner = is_from_operator && may_write && scope.is_none();
        let right = |name: &str| key[name].as_bool().unwrap_or(is_owner);
        let rules: Vec<Rule> =
            scope.map_or(&[Value::Null][..], Vec::as_slice).iter().map(rule).collect();
        Self {
            is_scoped: scope.is_some(),
            may_write: rules.iter().any(|rule| rule.may_write),
            rules,
            may_erase: right("erases_history"),
            manages_keys: right("manages_keys"),
        }
    }

    pub fn is_unrestricted(&self) -> bool {
        !self.is_scoped && self.may_write && self.may_erase && self.manages_keys
    }

    pub fn reads(&self, place: &Place) -> bool {
        self.rules.iter().any(|rule| rule.selects(place))
    }

    /// A read-only rule inside a writable one protects its scrolls, except for a writable rule
    /// further inside. `None` if a writable and a read-only rule are equal.
    pub fn writes(&self, place: &Place) -> Option<bool> {
        let (writable, read_only): (Vec<&Rule>, Vec<&Rule>) =
            self.rules.iter().filter(|rule| rule.selects(place)).partition(|rule| rule.may_write);
        let is_disputed =
            |rule: &Rule| read_only.iter().any(|it| it.lies_in(rule) && rule.lies_in(it));
        let protects = |rule: &&Rule| {
            writable.iter().any(|it| rule.is_smaller_than(it) && !is_disputed(it))
                && !writable.iter().any(|it| it.lies_in(rule))
        };
        let is_harmless = |rule: &&Rule| {
            !writable.iter().any(|it| rule.lies_in(it))
                || writable.iter().any(|it| it.is_smaller_than(rule))
        };
        if writable.is_empty() || read_only.iter().any(protects) {
            return Some(false);
        }
        read_only.iter().all(is_harmless).then_some(true)
    }
}
