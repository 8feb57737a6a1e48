//! Checks the dates in the router's certificate chain. curl and browsers reject a CA that is not
//! valid yet, while Ranch's own commands ignore a CA's dates.

use ranch_config::Config;
use ranch_net::tls::{Certificate, certificates, now_s};

use super::finding::Finding;

/// The router's own check reports an unreadable file.
pub fn check(config: &Config) -> Option<Finding> {
    let path = config.router.tls_cert.as_ref()?;
    let chain = certificates(path, &std::fs::read(path).ok()?).ok()?;
    judge(&chain, config.automatic_https_dir().is_some(), now_s())
}

fn judge(chain: &[Certificate], is_automatic: bool, now_s: u64) -> Option<Finding> {
    let at = chain.iter().rposition(|it| it.not_before_s > now_s)?;
    let (what, remedy) = match (at, is_automatic) {
        (_, false) => ("certificate chain", "replace [router] tls_cert"),
        (0, true) => ("certificate", "restart the router"),
        (_, true) => ("CA", "run `ranch certs replace-ca`"),
    };
    let hours = (chain[at].not_before_s - now_s).div_ceil(3_600);
    let says = format!("the HTTPS {what} is not valid for another {hours} h, so curl rejects it");
    Some(Finding::problem("https", says, format!("if this machine's clock is right, {remedy}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_ca_from_the_future_behind_a_valid_certificate() {
        let made = rcgen::generate_simple_self_signed(["ranch".to_owned()]).unwrap();
        let chain = [0, 7_200].map(|not_before_s| Certificate {
            not_before_s,
            ..Certificate::parse(made.cert.der().clone()).unwrap()
        });
        assert!(judge(&chain, true, 1).unwrap().says.contains("CA is not valid for another 2 h"));
        assert!(judge(&chain, true, 7_200).is_none());
    }
}
