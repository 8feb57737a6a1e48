//! Tests of loading certificates, and of TLS handshakes between processes.

use std::io::{Read as _, Write as _};

use ranch_proto::ids::NodeId;
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType,
};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, ServerConnection};
use tempfile::TempDir;

use super::*;
use crate::tls::{explain, now_s};

/// A CA with a directory for its certificates.
struct Ca {
    dir: TempDir,
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Ca {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("ca.crt"), &pem).unwrap();
        Self { dir, issuer: Issuer::new(params, key), pem }
    }

    fn files(&self) -> CertFiles {
        CertFiles::new(self.dir.path())
    }

    /// Creates a certificate for `identity` that expires in `days` days, with the file name `stem`.
    fn issue(&self, stem: &str, identity: &str, days: i64) {
        let mut params = CertificateParams::default();
        let uri = rcgen::string::Ia5String::try_from(identity).unwrap();
        params.subject_alt_names.push(SanType::URI(uri));
        let now = rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(now_s());
        let day = std::time::Duration::from_hours(24);
        params.not_before = now - 1_000 * day;
        let span = u32::try_from(days.unsigned_abs()).unwrap() * day;
        params.not_after = if days < 0 { now - span } else { now + span };
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().unwrap();
        let cert = params.signed_by(&key, &self.issuer).unwrap();
        std::fs::write(self.files().cert(stem), cert.pem()).unwrap();
        std::fs::write(self.files().key(stem), key.serialize_pem()).unwrap();
    }

    fn open(&self, stem: &str, identity: &Identity) -> Result<Arc<Material>, TlsError> {
        Material::open(&self.files(), stem, identity).map(|reloaded| reloaded.current())
    }

    fn node(&self, id: u32) -> Arc<Material> {
        let stem = format!("node{id}");
        self.issue(&stem, &format!("ranch://r/node/{id}"), 30);
        self.open(&stem, &Identity::node("r", NodeId(id))).unwrap()
    }
}

/// Runs a handshake with a client that expects the process `expected`. Returns the explained errors
/// of client and server.
fn handshake(client: &Material, server: &Material, expected: Identity) -> [Option<String>; 2] {
    handshake_with(client.client(expected).unwrap(), server)
}

/// As [`handshake`], with any client configuration.
fn handshake_with(client: Arc<ClientConfig>, server: &Material) -> [Option<String>; 2] {
    let name = ServerName::try_from("ranch").unwrap();
    let mut client = ClientConnection::new(client, name).unwrap();
    let mut server = ServerConnection::new(server.server(None).unwrap()).unwrap();
    let mut errors = [None, None];
    for _ in 0..6 {
        let mut wire = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut wire).unwrap();
        }
        receive(&mut wire.as_slice(), &mut server, &mut errors[1]);
        let mut wire = Vec::new();
        while server.wants_write() {
            server.write_tls(&mut wire).unwrap();
        }
        let mut bytes = wire.as_slice();
        while !bytes.is_empty() && errors[0].is_none() {
            client.read_tls(&mut bytes).unwrap();
            errors[0] = client.process_new_packets().err().map(|error| explain(&error));
        }
    }
    if errors == [None, None] {
        client.writer().write_all(b"hello").unwrap();
        let mut wire = Vec::new();
        client.write_tls(&mut wire).unwrap();
        receive(&mut wire.as_slice(), &mut server, &mut errors[1]);
        let mut received = [0; 5];
        server.reader().read_exact(&mut received).unwrap();
        assert_eq!((&received, server.alpn_protocol()), (b"hello", Some(ALPN)));
        assert_eq!(server.protocol_version(), Some(rustls::ProtocolVersion::TLSv1_3));
    }
    errors
}

fn receive(bytes: &mut &[u8], server: &mut ServerConnection, error: &mut Option<String>) {
    while !bytes.is_empty() && error.is_none() {
        server.read_tls(bytes).unwrap();
        *error = server.process_new_packets().err().map(|error| explain(&error));
    }
}

/// Checks that the errors of client and server contain these texts. An empty text means no error.
fn assert_errors(errors: &[Option<String>; 2], client: &str, server: &str) {
    let matches = |error: &Option<String>, part: &str| {
        error.as_ref().map_or(part.is_empty(), |error| !part.is_empty() && error.contains(part))
    };
    assert!(matches(&errors[0], client) && matches(&errors[1], server), "{errors:?}");
}

#[test]
fn processes_of_a_ranch_accept_each_other() {
    let ca = Ca::new();
    let (one, two) = (ca.node(1), ca.node(2));
    assert_errors(&handshake(&one, &two, Identity::node("r", NodeId(2))), "", "");
    ca.issue("router", "ranch://r/router", 30);
    let router = ca.open("router", &Identity::router("r")).unwrap();
    assert_errors(&handshake(&router, &one, Identity::node("r", NodeId(1))), "", "");
}

#[test]
fn a_client_refuses_another_node_than_expected() {
    let ca = Ca::new();
    let (one, two) = (ca.node(1), ca.node(2));
    let errors = handshake(&one, &two, Identity::node("r", NodeId(3)));
    assert_errors(
        &errors,
        "ranch://r/node/2, but ranch://r/node/3 was expected",
        "refuses our certificate",
    );
    assert_errors(
        &handshake(&one, &two, Identity::node("other", NodeId(2))),
        "was expected",
        "refuses",
    );
    assert_errors(&handshake(&one, &two, Identity::router("r")), "was expected", "refuses");
}

/// A joining node knows the name of the ranch, but none of its nodes.
#[test]
fn a_joining_node_accepts_any_node_of_its_ranch_and_no_other_process() {
    let ca = Ca::new();
    let one = ca.node(1);
    let handshake = |server: &Material| handshake_with(one.client_of_any_node().unwrap(), server);
    for id in [2, 3] {
        assert_errors(&handshake(&ca.node(id)), "", "");
    }
    ca.issue("router", "ranch://r/router", 30);
    let router = ca.open("router", &Identity::router("r")).unwrap();
    assert_errors(&handshake(&router), "ranch://r/router, but a node of r was expected", "refuses");
    ca.issue("other", "ranch://other/node/2", 30);
    let other = ca.open("other", &Identity::node("other", NodeId(2))).unwrap();
    assert_errors(
        &handshake(&other),
        "ranch://other/node/2, but a node of r was expected",
        "refuses",
    );
}

#[test]
fn a_joining_node_gets_its_id_from_its_certificate() {
    let ca = Ca::new();
    let open = |stem: &str| Material::open_and_identify(&ca.files(), stem);
    assert!(matches!(open("late"), Err(TlsError::Missing { .. })));
    ca.issue("late", "ranch://r/node/7", 30);
    let (late, id) = open("late").unwrap();
    assert_eq!((late.current().identity(), id), (&Identity::node("r", NodeId(7)), NodeId(7)));
    ca.issue("late", "ranch://r/router", 30);
    let errors = open("late").err().unwrap().to_string();
    assert!(errors.contains("ranch://r/router") && errors.contains("certs issue"), "{errors}");
    ca.issue("late", "ranch://r/node/7", -2);
    assert!(matches!(open("late"), Err(TlsError::Time { .. })));
}

#[test]
fn both_sides_refuse_a_certificate_of_another_ca() {
    let (ours, theirs) = (Ca::new(), Ca::new());
    let errors = handshake(&ours.node(1), &theirs.node(2), Identity::node("r", NodeId(2)));
    assert_errors(&errors, "not of a CA in our ca.crt", "not of a CA in its ca.crt");
    // A client that trusts both CAs is still refused by a server that does not.
    std::fs::write(ours.files().cert("ca"), format!("{}{}", ours.pem, theirs.pem)).unwrap();
    let errors = handshake(&ours.node(1), &theirs.node(2), Identity::node("r", NodeId(2)));
    assert_errors(&errors, "not of a CA in its ca.crt", "not of a CA in our ca.crt");
    std::fs::write(theirs.files().cert("ca"), format!("{}{}", ours.pem, theirs.pem)).unwrap();
    let errors = handshake(&ours.node(1), &theirs.node(2), Identity::node("r", NodeId(2)));
    assert_errors(&errors, "", "");
}

#[test]
fn errors_for_invalid_files_name_the_reason() {
    let ca = Ca::new();
    let one = Identity::node("r", NodeId(1));
    let refusal = |stem: &str| ca.open(stem, &one).err().map(|error| error.to_string());
    assert!(refusal("node1").is_some_and(|errors| errors.contains("ranch certs")));
    ca.issue("node1", "ranch://r/node/1", 30);
    assert_eq!(refusal("node1"), None);
    ca.issue("node2", "ranch://r/node/2", 30);
    let errors = refusal("node2").unwrap();
    assert!(errors.contains("ranch://r/node/2, but ranch://r/node/1 is needed"), "{errors}");
    ca.issue("old", "ranch://r/node/1", -2);
    let errors = refusal("old").unwrap();
    assert!(errors.contains("expired 2 days ago") && errors.contains("rotate"), "{errors}");
    std::fs::copy(ca.files().key("node2"), ca.files().key("node1")).unwrap();
    let errors = refusal("node1").unwrap();
    assert!(errors.contains("does not belong to the certificate"), "{errors}");
    let other = Ca::new();
    other.issue("node1", "ranch://r/node/1", 30);
    for file in ["node1.crt", "node1.key"] {
        std::fs::copy(other.dir.path().join(file), ca.dir.path().join(file)).unwrap();
    }
    let errors = refusal("node1").unwrap();
    assert!(errors.contains("is not of a CA in"), "{errors}");
}

/// The certificate expires while its process runs.
#[test]
fn an_expired_certificate_is_refused_by_the_other_side() {
    let ca = Ca::new();
    let (mut one, two) = (ca.node(1), ca.node(2));
    ca.issue("old", "ranch://r/node/1", -1);
    let text = |path| std::fs::read(path).unwrap();
    let chain = certificates(&ca.files().cert("old"), &text(ca.files().cert("old"))).unwrap();
    let key = private_key(&ca.files().key("old"), &text(ca.files().key("old"))).unwrap();
    let expired = CertifiedKey::from_der(vec![chain[0].der.clone()], key, &provider()).unwrap();
    Arc::get_mut(&mut one).unwrap().ca.as_mut().unwrap().own = Arc::new(expired);
    let errors = handshake(&one, &two, Identity::node("r", NodeId(2)));
    assert_errors(&errors, "expired by its clock", "has expired");
}
