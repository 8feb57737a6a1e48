//! Parses router URLs, and comma-separated lists of them.

use http::Uri;
use ranch_config::is_loopback;

use crate::ClientError;

/// Splits a list of URLs; the result is never empty. A path may contain commas, so in a list with
/// schemes, only a comma before a scheme is a separator.
pub fn split_urls(list: &str) -> Vec<&str> {
    let is_padding = |it: char| it == ',' || it.is_whitespace();
    let list = list.trim_matches(is_padding);
    let has_scheme = |rest: &str| rest.split(',').next().is_some_and(|url| url.contains("://"));
    let (mut urls, mut start) = (Vec::new(), 0);
    for (comma, _) in list.match_indices(',') {
        if !list.contains("://") || has_scheme(&list[comma + 1..]) {
            urls.push(list[start..comma].trim_matches(is_padding));
            start = comma + 1;
        }
    }
    urls.retain(|url| !url.is_empty());
    urls.push(list[start..].trim());
    urls
}

/// Normalizes an address, so that a path can be appended.
pub(crate) fn normalize(url: &str) -> Result<String, ClientError> {
    let url_error = |reason| ClientError::Url { url: url.to_owned(), reason };
    let with_scheme = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
    let rest = with_scheme.split_once("://").map_or("", |(_, rest)| rest);
    let server = rest.split('/').next().and_then(|authority| authority.rsplit('@').next());
    if server.is_some_and(|server| server.contains(',')) {
        return Err(url_error("each URL in a list needs its own http:// or https://"));
    }
    let uri: Uri = with_scheme.parse().map_err(|_| url_error("it is malformed"))?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err(url_error("only http:// and https:// are supported"));
    }
    if uri.host().is_none_or(str::is_empty) {
        return Err(url_error("the host is missing"));
    }
    if uri.query().is_some() {
        return Err(url_error("it must not have a query"));
    }
    Ok(with_scheme.trim_end_matches('/').to_owned())
}

/// Whether a URL, or every URL in a list, is one of this machine's loopback addresses.
pub fn is_loopback_url(list: &str) -> bool {
    split_urls(list).into_iter().all(|url| {
        let uri = normalize(url).ok().and_then(|url| url.parse::<Uri>().ok());
        let host = uri.as_ref().and_then(Uri::host);
        host.is_some_and(|host| is_loopback(&format!("{}:1", host.to_ascii_lowercase())))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_lists_but_not_paths() {
        assert_eq!(split_urls(" https://a/ ,, http://b:1,"), ["https://a/", "http://b:1"]);
        assert_eq!(split_urls("a:1,, b:2"), ["a:1", "b:2"]);
        assert_eq!(split_urls("https://a/x,y,https://b/x,y"), ["https://a/x,y", "https://b/x,y"]);
        assert_eq!(split_urls(","), [""]);
    }

    #[test]
    fn normalizes_addresses() {
        for given in ["http://h:1", "http://h:1/", "h:1"] {
            assert_eq!(normalize(given).unwrap(), "http://h:1", "{given}");
        }
        assert_eq!(normalize("http://h/ranch/").unwrap(), "http://h/ranch");
        assert_eq!(normalize("https://h/").unwrap(), "https://h");
        for bad in ["", "ftp://h", "http://", "http://h/?q", "http://h h", "https://a,b"] {
            assert!(normalize(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn recognizes_addresses_of_this_machine() {
        for local in ["localhost:1337", "http://127.0.0.1:1", "https://[::1]:8080/x"] {
            assert!(is_loopback_url(local), "{local}");
        }
        for other in ["http://127.0.0.1.example.org", "10.0.0.1:1337", "", "localhost,10.0.0.1"] {
            assert!(!is_loopback_url(other), "{other}");
        }
    }
}
