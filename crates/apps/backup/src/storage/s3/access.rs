//! What another machine needs to reach a bucket: the `AWS_…` variables, with the files that they
//! name already read. Proxy variables are not included, because they depend on the machine.

use std::collections::BTreeMap;
use std::fmt;

use http::Uri;
use ranch_http_client::Trust;
use serde::{Deserialize, Serialize};

use super::settings::{Identity, S3Location, Settings};
use crate::error::BackupError;

/// In the order of their precedence.
const ENDPOINTS: [&str; 2] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"];
const REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];
/// Maximum size of a stored CA bundle, in bytes. A router accepts settings of up to 64 KiB.
const CA_BYTES_MAX: usize = 56 << 10;

#[derive(Clone, Deserialize, PartialEq, Eq, Serialize)]
pub struct S3Access {
    variables: BTreeMap<String, String>,
    /// The contents of `AWS_CA_BUNDLE`. For a large bundle, `variables` has its path instead.
    ca: Option<String>,
}

impl fmt::Debug for S3Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Access").finish_non_exhaustive()
    }
}

pub fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

impl S3Location {
    /// The URL, with the server if that is not Amazon's. Two servers can have equal buckets.
    pub(crate) fn name(&self) -> String {
        let variable = |name| match &self.access {
            Some(access) => access.variables.get(name).cloned(),
            None => environment(name),
        };
        let mut endpoints = ENDPOINTS.into_iter().filter_map(variable);
        let endpoint = endpoints.find(|url| !url.trim().is_empty());
        let server = endpoint.and_then(|url| {
            let uri: Uri = url.trim().parse().ok()?;
            // The part before an `@` is a password.
            Some(format!("@{}", uri.authority()?.as_str().rsplit('@').next()?))
        });
        format!("{}{}", self.to_string().trim_end_matches('/'), server.unwrap_or_default())
    }

    /// This process's access, for other machines. Fails unless its credentials are permanent.
    pub(crate) fn own_access(&self) -> Result<S3Access, BackupError> {
        self.access.as_deref().cloned().map_or_else(|| self.access_from(environment), Ok)
    }

    /// The same bucket, with these `AWS_…` variables instead of this process's.
    pub fn with_variables(
        self,
        lookup: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, BackupError> {
        let access = self.access_from(lookup)?;
        Ok(self.with_access(access))
    }

    fn access_from(
        &self,
        lookup: impl Fn(&str) -> Option<String>,
    ) -> Result<S3Access, BackupError> {
        let Settings { identity, trust, .. } = Settings::new(self, &lookup)?;
        let keys = match identity {
            Identity::Keys(keys) if keys.token().is_none() => keys,
            _ => return Err(BackupError::TemporaryCredentials),
        };
        let plain = ENDPOINTS.into_iter().chain(REGIONS);
        let mut variables: BTreeMap<_, _> =
            plain.filter_map(|name| Some((name.to_owned(), lookup(name)?))).collect();
        variables.insert("AWS_ACCESS_KEY_ID".to_owned(), keys.key().to_owned());
        variables.insert("AWS_SECRET_ACCESS_KEY".to_owned(), keys.secret().to_owned());
        let mut ca = None;
        if let Trust::Ca(file) = trust {
            ca = Some(std::fs::read_to_string(&file).map_err(BackupError::file("read", &file))?);
            if ca.take_if(|text| text.len() > CA_BYTES_MAX).is_some() {
                let file = std::path::absolute(&file).unwrap_or(file);
                variables.insert("AWS_CA_BUNDLE".to_owned(), file.display().to_string());
            }
        }
        Ok(S3Access { variables, ca })
    }

    pub(crate) fn with_access(mut self, access: S3Access) -> Self {
        self.access = Some(Box::new(access));
        self
    }

    /// The settings from the stored access if there is one, and else from the environment.
    pub(super) fn settings(
        &self,
        lookup: impl Fn(&str) -> Option<String>,
    ) -> Result<Settings, BackupError> {
        let Some(access) = &self.access else { return Settings::new(self, lookup) };
        let stored = |name: &str| {
            if name.starts_with("AWS_") {
                access.variables.get(name).cloned()
            } else {
                lookup(name)
            }
        };
        let pem = |text| Trust::Pem { name: "the schedule's AWS_CA_BUNDLE".to_owned(), text };
        let settings = Settings::new(self, stored)?;
        Ok(Settings { trust: access.ca.clone().map_or(settings.trust, pem), ..settings })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup<'a>(variables: &'a [(&str, &str)]) -> impl Fn(&str) -> Option<String> + 'a {
        move |name| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned())
    }

    /// No request is sent.
    #[test]
    fn stored_access_needs_no_files_and_ignores_the_other_machine_s_variables() {
        let dir = tempfile::tempdir().unwrap();
        let (profiles, ca) = (dir.path().join("credentials"), dir.path().join("ca"));
        std::fs::write(&profiles, "[p]\naws_access_key_id=id\naws_secret_access_key=hush").unwrap();
        std::fs::write(&ca, "certificate").unwrap();
        let here = [
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
            ("AWS_PROFILE", "p"),
            ("AWS_SHARED_CREDENTIALS_FILE", profiles.to_str().unwrap()),
            ("AWS_CA_BUNDLE", ca.to_str().unwrap()),
        ];
        let location = S3Location::parse("barn").unwrap();
        let location = location.clone().with_access(location.access_from(lookup(&here)).unwrap());
        assert!(!format!("{location:?}").contains("hush"));
        std::fs::write(&ca, "x".repeat(220_000)).unwrap();
        let large = location.access_from(lookup(&here)).unwrap();
        assert!(serde_json::to_vec(&large).unwrap().len() < 1_000);
        let large = location.clone().with_access(large).settings(lookup(&[])).unwrap();
        assert!(matches!(large.trust, Trust::Ca(file) if file == ca));
        drop(dir);

        let there = [("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:2"), ("AWS_SESSION_TOKEN", "t")];
        let Settings { bucket, identity, trust, .. } = location.settings(lookup(&there)).unwrap();
        assert_eq!(bucket.base_url().as_str(), "http://127.0.0.1:1/barn/");
        assert!(matches!(trust, Trust::Pem { text, .. } if text == "certificate"));
        let Identity::Keys(keys) = identity else { panic!("a role was chosen") };
        assert_eq!((keys.secret(), keys.token()), ("hush", None));

        let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "s")];
        let expiring = location.access_from(lookup(&[there, keys].concat()));
        assert!(matches!(expiring, Err(BackupError::TemporaryCredentials)));
    }
}
