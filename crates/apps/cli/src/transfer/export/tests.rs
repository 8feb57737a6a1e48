//! Exports from a server with scripted responses.

use ranch_http_client::test_server;
use ranch_proto::phext::PhextWriter;

use super::*;

/// A response that ends with the connection, as in HTTP/1.0.
macro_rules! answer {
    ($body:literal) => {
        concat!("HTTP/1.0 200 OK\r\nconnection: close\r\n\r\n", $body)
    };
}

const LIST: &str = answer!(
    r#"{"results":[{"coordinate":"1.1.1/1.1.1/1.1.2","size":3,"revision":1}],"next":null}"#
);
const TEXT: &str = answer!(r#"{"results":[{"status":200,"revision":1,"text":"two"}]}"#);

async fn export(answers: Vec<&'static str>, file: &Path) -> Result<(), CliError> {
    let http = test_server::start(answers).await;
    let scrolls = PhextClient { http, phext: None, tenant: None };
    let mut export = Export::new(file, None)?;
    ScrollReader::new(&scrolls).read_all(|read| export.scrolls(read)).await?;
    export.finish().map(|_| ())
}

#[tokio::test]
async fn a_truncated_response_replaces_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("p.phext");
    fs::write(&file, "old").unwrap();
    let (cut_list, cut_text) = (
        answer!(r#"{"results":[{"coordinate":"1.1.1/1.1.1/1.1.2","size":3,"revision":1}"#),
        answer!(r#"{"results":[{"status":200,"revision":1,"text":"tw"#),
    );
    for answers in [vec![cut_list], vec![LIST, cut_text]] {
        export(answers, &file).await.unwrap_err();
        assert_eq!(fs::read_to_string(&file).unwrap(), "old");
    }
    export(vec![LIST, TEXT], &file).await.unwrap();
    assert_eq!(fs::read(&file).unwrap(), b"\x17two");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left beside it");
}

#[tokio::test]
async fn a_large_scroll_is_read_until_its_size_is_right() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("p.phext");
    let large =
        answer!(r#"{"results":[{"coordinate":"1.1.1/1.1.1/1.1.1","size":5000000,"revision":1}]}"#);
    // The ranch still lists the same size, so every response was truncated.
    let cut: Vec<_> = std::iter::repeat_n([answer!("text"), large], ATTEMPTS).flatten().collect();
    let answers = [vec![large], cut].concat();
    let error = export(answers, &file).await.unwrap_err().to_string();
    assert!(error.contains("1.1.1/1.1.1/1.1.1 was cut off"), "{error}");
    assert!(!file.exists());
    // The scroll has become smaller meanwhile.
    let smaller =
        answer!(r#"{"results":[{"coordinate":"1.1.1/1.1.1/1.1.1","size":4,"revision":2}]}"#);
    let answers = vec![large, answer!("text"), smaller, answer!("text")];
    export(answers, &file).await.unwrap();
    assert_eq!(fs::read_to_string(&file).unwrap(), "text");
}

#[tokio::test]
async fn a_snapshot_that_leaves_the_history_continues_with_the_present() {
    const GONE: &str = "HTTP/1.0 410 Gone\r\nconnection: close\r\n\r\ndropped";
    for answers in [vec![GONE, LIST, TEXT], vec![LIST, GONE, LIST, TEXT]] {
        let http = test_server::start(answers).await;
        let mut reader = ScrollReader::new(&PhextClient { http, phext: None, tenant: None });
        (reader.as_of, reader.is_snapshot) = (Some("7".to_owned()), true);
        assert_eq!(reader.next().await.unwrap().unwrap().len(), 1);
        assert!(reader.as_of.is_none() && reader.next().await.unwrap().is_none());
    }
}

#[test]
fn writes_the_same_phext_text_as_phext_writer() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("p.phext");
    let scrolls = [
        ([1, 1, 1, 1, 1, 1, 1, 1, 2], "two"),
        ([1, 1, 1, 1, 1, 1, 3, 1, 2], "chapter"),
        ([2, 1, 1, 1, 5, 1, 1, 1, 300_000], "far\n"),
    ];
    let (mut writer, mut expected) = (PhextWriter::new(), Vec::new());
    let mut export = Export::new(&file, None).unwrap();
    for (at, text) in scrolls {
        writer.write(at, text.as_bytes(), &mut expected).unwrap();
        export.scroll(&Coordinate::Numeric(at), &Payload::of_bytes(text)).unwrap();
    }
    // There are four billion delimiters before it.
    let too_far = Coordinate::Numeric([2, 1, 1, 1, 5, 1, 1, 1, u32::MAX]);
    export.scroll(&too_far, &Payload::of_bytes("too far")).unwrap();
    // An import would mistake these bytes for the end of a chain.
    export
        .scroll(&Coordinate::Numeric([3, 1, 1, 1, 1, 1, 1, 1, 1]), &Payload::of_bytes("\u{3}"))
        .unwrap();
    let done = export.finish().unwrap();
    assert_eq!((done.count, done.bytes), (5, expected.len() as u64));
    assert!(fs::read(&file).unwrap() == expected);
    let (others, beside) = done.beside.unwrap();
    let lines = "{\"c\":\"2.1.1/1.5.1/1.1.4294967295\",\"text\":\"too far\"}\n\
                 {\"c\":\"3.1.1/1.1.1/1.1.1\",\"text\":\"\\u0003\"}\n";
    assert_eq!((others, fs::read_to_string(beside).unwrap().as_str()), (2, lines));
}
