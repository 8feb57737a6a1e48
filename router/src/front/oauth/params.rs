//! The parameters of an OAuth request, from its query or form (RFC 6749, section 3.1).

use super::INPUT_BYTES_MAX;
use super::error::OauthError;
use crate::forwarding::request::params::Query;

/// The known parameters of a request. An empty one is absent.
pub struct Params(Vec<(&'static str, String)>);

impl Params {
    /// Keeps only the parameters in `names`, so that a request that waits holds little memory.
    pub fn parse(encoded: &[u8], names: &[&'static str]) -> Result<Self, OauthError> {
        let text = str::from_utf8(encoded).ok().filter(|text| text.len() <= INPUT_BYTES_MAX);
        let query = Query::parse(Some(text.ok_or(OauthError::Malformed)?));
        let query = query.map_err(|_| OauthError::Malformed)?;
        let mut known = Vec::new();
        for &name in names {
            if query.names().filter(|given| *given == name).count() > 1 {
                return Err(OauthError::Repeated { name });
            }
            let value = query.get(name).filter(|value| !value.is_empty());
            known.extend(value.map(|value| (name, value.to_owned())));
        }
        Ok(Self(known))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_str())
    }

    pub fn required(&self, name: &'static str) -> Result<&str, OauthError> {
        self.get(name).ok_or(OauthError::Missing { name })
    }
}
