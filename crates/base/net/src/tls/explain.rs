//! Explanations of TLS errors for operators. In the messages, "it" refers to the process at the
//! other end.

use std::io;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Explains a TLS error of a link and names the remedy.
#[must_use]
pub fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => explain_refusal(error),
        Error::AlertReceived(alert) => explain_alert(*alert),
        Error::NoCertificatesPresented => {
            "it has no certificate: set `dir` in [tls] of its ranch.toml".to_owned()
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it does not use TLS, but this process does: set `dir` in [tls] of its ranch.toml"
                .to_owned()
        }
        Error::PeerIncompatible(reason) => {
            format!("its TLS is incompatible: this process requires TLS 1.3 ({reason:?})")
        }
        other => format!("TLS failed: {other}"),
    }
}

/// As [`explain`], for an I/O error; `None` if it was not caused by TLS.
#[must_use]
pub fn explain_io(error: &io::Error) -> Option<String> {
    let inner = error.get_ref()?;
    inner.downcast_ref::<Error>().map(explain)
}

/// Whether TLS failed because the other side does not use it.
#[must_use]
pub fn lacks_tls(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    matches!(inner, Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)))
}

/// Whether TLS failed because the certificate of either side is outside its validity, or of an
/// unknown CA. A certificate of the wrong process does not count: it shows a wrong address.
#[must_use]
pub fn is_untrusted(error: &io::Error) -> bool {
    use {AlertDescription as Alert, CertificateError as Refusal};

    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()),
        Some(
            Error::InvalidCertificate(
                Refusal::Expired
                    | Refusal::ExpiredContext { .. }
                    | Refusal::NotValidYet
                    | Refusal::NotValidYetContext { .. }
                    | Refusal::UnknownIssuer
                    | Refusal::BadSignature
            ) | Error::AlertReceived(
                Alert::CertificateExpired | Alert::UnknownCA | Alert::DecryptError
            )
        )
    )
}

/// Explains why this process refuses the certificate of the other one.
fn explain_refusal(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "its certificate has expired: create a new one with `ranch certs rotate`".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "its certificate is not valid yet: correct the clocks of both machines".to_owned()
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate is not of a CA in our ca.crt: both machines need the ca.crt and \
             certificates of one ranch"
                .to_owned()
        }
        CertificateError::Other(other) => other.to_string(),
        other => format!("its certificate is invalid: {other}"),
    }
}

/// Explains why the other process has ended the handshake.
fn explain_alert(alert: AlertDescription) -> String {
    match alert {
        // The alert is `DecryptError` if the CAs have the same name but different keys.
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "it refuses our certificate, which is not of a CA in its \
             ca.crt: both machines need the ca.crt and certificates of one ranch"
                .to_owned()
        }
        AlertDescription::CertificateExpired => "it refuses our certificate, which has expired by \
             its clock: check with `ranch certs show`, renew it with `ranch certs rotate`"
            .to_owned(),
        AlertDescription::CertificateUnknown
        | AlertDescription::BadCertificate
        | AlertDescription::AccessDenied => "it refuses our certificate because it expected \
             another process, which its log names: check the addresses in ranch.toml"
            .to_owned(),
        AlertDescription::CertificateRequired | AlertDescription::NoCertificate => {
            "it requires a certificate, but this process has none".to_owned()
        }
        AlertDescription::NoApplicationProtocol => {
            "it uses TLS, but is not a node: check that the address is not that of a router"
                .to_owned()
        }
        AlertDescription::ProtocolVersion => "it does not support TLS 1.3".to_owned(),
        other => format!("it ended the connection ({other:?}): see its log"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explanations_name_the_remedy() {
        for (error, remedy) in [
            (Error::InvalidCertificate(CertificateError::Expired), "rotate"),
            (Error::InvalidCertificate(CertificateError::UnknownIssuer), "ca.crt"),
            (Error::InvalidMessage(InvalidMessage::InvalidContentType), "[tls]"),
            (Error::NoCertificatesPresented, "[tls]"),
            (Error::AlertReceived(AlertDescription::UnknownCA), "ca.crt"),
            (Error::AlertReceived(AlertDescription::CertificateExpired), "expired"),
            (Error::AlertReceived(AlertDescription::CertificateUnknown), "ranch.toml"),
        ] {
            let io = io::Error::new(io::ErrorKind::InvalidData, error.clone());
            let explanation = explain_io(&io).unwrap();
            assert_eq!(explanation, explain(&error));
            assert!(explanation.contains(remedy), "{explanation}");
            assert_eq!(explanation.lines().count(), 1, "{explanation}");
        }
        assert_eq!(explain_io(&io::ErrorKind::ConnectionReset.into()), None);
    }
}
