//! Reads scrolls from phext text, lines of JSON or other files.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::iter;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ranch_api::secrets::Secrets;
use ranch_http_client::api::{self, Attributes, Contents};
use ranch_platform::text_file::{self, UTF8_MARK};
use ranch_proto::Coordinate;
use ranch_proto::phext::{
    Checksum, DEFAULT_PHEXT, PhextReader, PhextWriter, SCROLL_BYTES_MAX, find_delimiter,
};

use super::folder::TextFolder;
use super::{ImportError, Totals};
use crate::account::secrets;
use crate::account::secrets::SecretError;
use crate::error::CliError;
use crate::process::platform;
use crate::transfer::jsonl::{self, Line};
use crate::transfer::payload::{self, IN_MEMORY_BYTES_MAX, Payload};
use crate::transfer::text_folder;

/// Size of the read buffer.
pub const PIECE: usize = 256 << 10;

/// One scroll to import.
#[derive(Clone, Debug)]
pub struct Scroll {
    /// The phext to store it in.
    pub phext: Arc<str>,
    pub at: Coordinate,
    pub payload: Payload,
}

#[cfg(test)]
impl Scroll {
    pub fn bytes(&self) -> &[u8] {
        self.payload.source.in_memory().unwrap()
    }
}

/// A file of scrolls, and the phext to store them in.
#[derive(Clone, Debug)]
pub struct Source {
    /// Name in messages.
    pub name: String,
    /// The phext of scrolls that name none; `None` for the tenant's default.
    pub phext: Option<String>,
    pub form: SourceFormat,
    /// If this finds a secret in a scroll, reading the scroll fails.
    pub secrets: Option<Secrets>,
    input: Input,
}

/// Format of a file of scrolls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceFormat {
    /// Phext text: all numeric scrolls of a phext.
    Phext,
    /// A line of JSON for each scroll.
    Lines,
    /// The file is one scroll.
    Text(Coordinate),
    /// Each file of a folder is one scroll.
    Folder(TextFolder),
}

/// Contents of a file, which are read several times.
#[derive(Clone, Debug)]
pub enum Input {
    /// A range of a file. The file is opened for each read, because there may be too many files to
    /// keep open.
    File(PathBuf, Range<u64>),
    /// A part of an open file.
    FileRange(FileRange),
}

impl Input {
    /// Uses the file at `path`. A pipe, which can be read only once, is copied.
    pub fn at(path: &Path) -> io::Result<Self> {
        if fs::metadata(path)?.is_file() {
            return Ok(Self::file(path.to_owned()));
        }
        Self::copy_of(File::open(path)?)
    }

    /// The whole file at `path`.
    pub fn file(path: PathBuf) -> Self {
        Self::File(path, 0..u64::MAX)
    }

    /// The `length` bytes from `start` on, as far as they exist.
    pub fn slice(&self, start: u64, length: u64) -> Self {
        match self {
            Self::File(path, range) => {
                let start = range.start.saturating_add(start).min(range.end);
                Self::File(path.clone(), start..start.saturating_add(length).min(range.end))
            }
            Self::FileRange(part) => Self::FileRange(part.slice(start, length)),
        }
    }

    /// The same text in UTF-8 without a byte order mark.
    pub fn decoded(self) -> io::Result<Self> {
        let mut beginning = Vec::new();
        self.open()?.take(UTF8_MARK.len() as u64).read_to_end(&mut beginning)?;
        if beginning == UTF8_MARK {
            return Ok(self.slice(UTF8_MARK.len() as u64, u64::MAX));
        }
        if text_file::mark_bytes(&beginning) == 0 {
            return Ok(self);
        }
        let mut text = Vec::new();
        self.open()?.read_to_end(&mut text)?;
        let text = text_file::decode_contents(&text).map_err(io::Error::other)?;
        Self::copy_of(text.as_bytes())
    }

    /// Copies everything from `from` to an unnamed temporary file.
    pub fn copy_of(mut from: impl Read) -> io::Result<Self> {
        let mut file = tempfile::tempfile()?;
        io::copy(&mut from, &mut file)?;
        FileRange::all_of(file).map(Self::FileRange)
    }

    /// Opens the contents at their beginning.
    pub fn open(&self) -> io::Result<FileRange> {
        match self {
            Self::File(path, range) => {
                let whole = FileRange::all_of(File::open(path)?)?;
                Ok(whole.slice(range.start, range.end - range.start))
            }
            Self::FileRange(part) => Ok(part.clone()),
        }
    }

    /// Whether there is a delimiter, which only phext text can contain.
    pub fn has_delimiter(&self) -> io::Result<bool> {
        let (mut part, mut piece) = (self.open()?, vec![0; PIECE]);
        loop {
            let read = part.read(&mut piece)?;
            if read == 0 || find_delimiter(&piece[..read]).is_some() {
                return Ok(read > 0);
            }
        }
    }
}

/// A range of an open file, with its own position.
#[derive(Clone, Debug)]
pub struct FileRange {
    file: Arc<File>,
    start: u64,
    end: u64,
    at: u64,
}

impl FileRange {
    fn all_of(file: File) -> io::Result<Self> {
        let end = file.metadata()?.len();
        Ok(Self { file: Arc::new(file), start: 0, end, at: 0 })
    }

    /// The same bytes for a transfer. The range must reach to the end of its file.
    fn source(&self) -> io::Result<api::Source> {
        let mut file = self.file.try_clone()?;
        file.seek(SeekFrom::Start(self.start))?;
        api::Source::file(file)
    }

    /// Its length in bytes.
    pub fn len(&self) -> u64 {
        self.end - self.start
    }

    /// The `length` bytes from `start` on, as far as they exist.
    pub fn slice(&self, start: u64, length: u64) -> Self {
        let start = self.start.saturating_add(start).min(self.end);
        let end = start.saturating_add(length).min(self.end);
        Self { file: Arc::clone(&self.file), start, end, at: start }
    }
}

impl Read for FileRange {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.end - self.at).unwrap_or(usize::MAX);
        let length = left.min(buffer.len());
        let read = platform::read_at(&self.file, &mut buffer[..length], self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}

impl Seek for FileRange {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let at = match to {
            SeekFrom::Start(at) => self.start.checked_add(at),
            SeekFrom::End(by) => self.end.checked_add_signed(by),
            SeekFrom::Current(by) => self.at.checked_add_signed(by),
        };
        let at = at.filter(|at| *at >= self.start).ok_or(io::ErrorKind::InvalidInput)?;
        self.at = at.min(self.end);
        Ok(self.at - self.start)
    }
}

impl Source {
    /// The path of the file, unless it is a pipe or a part of an archive.
    pub fn path(&self) -> Option<&Path> {
        match &self.input {
            Input::File(path, _) => Some(path),
            Input::FileRange(_) => None,
        }
    }

    pub fn new(name: String, phext: Option<String>, form: SourceFormat, input: Input) -> Self {
        Self { name, phext, form, secrets: None, input }
    }

    /// Reads the whole file to verify it and to count its scrolls.
    pub fn measure(&self) -> Result<Totals, CliError> {
        if let SourceFormat::Folder(folder) = &self.form {
            return Ok(folder.totals);
        }
        let mut extent = Totals::default();
        let (mut writer, mut text_so_far) = (PhextWriter::new(), Vec::new());
        let mut checksum = Checksum::new();
        for scroll in self.entries()? {
            let Scroll { at, payload, .. } = scroll?;
            if self.is_empty_text(&payload) {
                extent.empty_texts += 1;
                continue;
            }
            extent = extent.plus(Totals::of(&payload));
            if let (SourceFormat::Phext, Coordinate::Numeric(at), Some(text)) =
                (&self.form, at, payload.source.in_memory())
            {
                text_so_far.clear();
                // The scrolls are in order, so this cannot fail.
                let _ = writer.write(at, text, &mut text_so_far);
                checksum.update(&text_so_far);
            }
        }
        extent.checksum = (self.form == SourceFormat::Phext).then(|| checksum.value());
        Ok(extent)
    }

    /// Whether it is a folder of texts.
    pub fn is_folder(&self) -> bool {
        matches!(self.form, SourceFormat::Folder(_))
    }

    pub fn is_empty(&self) -> bool {
        self.input.open().is_ok_and(|part| part.len() == 0)
    }

    /// Parses the whole file as one JSON value.
    pub fn json<T: serde::de::DeserializeOwned>(&self) -> Result<T, CliError> {
        let input = self.input.open().map_err(|error| self.read_error(error))?;
        serde_json::from_reader(BufReader::new(input))
            .map_err(|error| self.read_error(error.into()))
    }

    /// Iterates over the scrolls in the order of the file. Ends at the first error.
    pub fn scrolls(&self) -> Result<impl Iterator<Item = Result<Scroll, CliError>>, CliError> {
        Ok(self
            .entries()?
            .filter(|it| !it.as_ref().is_ok_and(|it| self.is_empty_text(&it.payload))))
    }

    /// The coordinate of the first line that is skipped for its empty text.
    pub fn first_empty_text(&self) -> Option<Coordinate> {
        let mut scrolls = self.entries().ok()?.map_while(Result::ok);
        scrolls.find(|it| self.is_empty_text(&it.payload)).map(|it| it.at)
    }

    /// An empty text means that there is no scroll.
    fn is_empty_text(&self, payload: &Payload) -> bool {
        matches!(self.form, SourceFormat::Lines)
            && payload.size() == 0
            && payload.media_type.is_none()
    }

    /// As [`Source::scrolls`], with the empty texts.
    fn entries(&self) -> Result<impl Iterator<Item = Result<Scroll, CliError>>, CliError> {
        let mut rest = Some(self.unchecked_scrolls()?);
        Ok(iter::from_fn(move || {
            let next = rest.as_mut()?.next()?.and_then(|scroll| self.checked(scroll));
            if next.is_err() {
                rest = None;
            }
            Some(next)
        }))
    }

    fn unchecked_scrolls(&self) -> Result<Scrolls<'_>, CliError> {
        let open = || self.input.open().map_err(|error| self.read_error(error));
        let phext: Arc<str> = self.phext.as_deref().unwrap_or(DEFAULT_PHEXT).into();
        match &self.form {
            SourceFormat::Phext => {
                let mut input = BufReader::with_capacity(PIECE, open()?);
                let mut reader = Some(PhextReader::new());
                let next = move || self.next_text(&mut input, &mut reader, &phext).transpose();
                Ok(Box::new(iter::from_fn(next)))
            }
            SourceFormat::Lines => {
                let (mut input, mut number) = (BufReader::with_capacity(PIECE, open()?), 0);
                let next = move || self.next_line(&mut input, &mut number, &phext).transpose();
                Ok(Box::new(iter::from_fn(next)))
            }
            SourceFormat::Text(at) => {
                let payload = payload_of(open()?, at, self)?;
                let scroll = payload.map(|payload| Scroll { phext, at: at.clone(), payload });
                Ok(Box::new(scroll.into_iter().map(Ok)))
            }
            SourceFormat::Folder(folder) => Ok(Box::new(folder.files.iter().map(move |file| {
                let (phext, at) = (Arc::clone(&phext), file.at.clone());
                file.payload().map(|payload| Scroll { phext, at, payload })
            }))),
        }
    }

    /// The next scroll of phext text. `reader` is `None` when everything has been read.
    fn next_text(
        &self,
        input: &mut impl BufRead,
        reader: &mut Option<PhextReader>,
        phext: &Arc<str>,
    ) -> Result<Option<Scroll>, CliError> {
        let mut found = None;
        while found.is_none() && reader.is_some() {
            let mut piece = input.fill_buf().map_err(|error| self.read_error(error))?;
            let length = piece.len();
            let read = match reader.as_mut() {
                Some(reader) if length > 0 => reader.read(&mut piece),
                _ => reader.take().map_or(Ok(None), PhextReader::finish),
            };
            let used = length - piece.len();
            input.consume(used);
            found =
                read.map_err(|source| ImportError::NotPhext { name: self.name.clone(), source })?;
        }
        Ok(found.map(|(at, text)| Scroll {
            phext: Arc::clone(phext),
            at: Coordinate::Numeric(at),
            payload: Payload::of_bytes(text),
        }))
    }

    /// The next scroll of JSON Lines. `number` is that of the last line.
    fn next_line(
        &self,
        input: &mut impl BufRead,
        number: &mut usize,
        phext: &Arc<str>,
    ) -> Result<Option<Scroll>, CliError> {
        while let Some((line, file)) = jsonl::read_line(input).map_err(|it| self.read_error(it))? {
            *number += 1;
            if line.trim_ascii().is_empty() {
                continue;
            }
            let line: Line = serde_json::from_slice(&line).map_err(|error| {
                let error = error.to_string().replace(" line 1 column", " column");
                self.not_lines(format!("line {number}: {error}"))
            })?;
            return scroll_of(line, file, Arc::clone(phext), self).map(Some);
        }
        Ok(None)
    }

    /// Fails if a scroll contains a secret.
    fn checked(&self, scroll: Scroll) -> Result<Scroll, CliError> {
        let Some(known) = &self.secrets else { return Ok(scroll) };
        let at = &scroll.at;
        let file = match self.form {
            SourceFormat::Text(_) => Some(self.name.as_str().into()),
            // A large file is read again, and may have changed since the folder was checked.
            SourceFormat::Folder(_) => Some(at.name()),
            SourceFormat::Phext | SourceFormat::Lines => None,
        };
        // A folder's filter has applied the heuristics, with their exceptions.
        let known = if self.is_folder() { &known.without_guesses() } else { known };
        let found = secrets::find(known, file.as_deref(), &scroll.payload.source);
        let Some(finding) = found.map_err(|error| self.read_error(error))? else {
            return Ok(scroll);
        };
        let name = match self.form {
            SourceFormat::Text(_) => self.name.clone(),
            _ => format!("{}, at {at},", self.name),
        };
        Err(SecretError { name, finding }.into())
    }

    fn read_error(&self, error: io::Error) -> CliError {
        CliError::file("read", Path::new(&self.name))(error)
    }

    fn not_lines(&self, reason: String) -> CliError {
        ImportError::NotLines { name: self.name.clone(), reason }.into()
    }
}

type Scrolls<'a> = Box<dyn Iterator<Item = Result<Scroll, CliError>> + 'a>;

/// `file` has the bytes of a long line.
fn scroll_of(
    line: Line,
    file: Option<api::Source>,
    phext: Arc<str>,
    source: &Source,
) -> Result<Scroll, CliError> {
    let at = Coordinate::parse(&line.c).map_err(|error| source.not_lines(error.to_string()))?;
    let phext = line.p.map_or(phext, Arc::from);
    let contents = Contents::from_json(line.text, line.base64.as_deref(), line.media_type);
    let reason = || format!("{at} needs either `text`, or valid `base64` with a `media_type`");
    let contents = contents.ok_or_else(|| source.not_lines(reason()))?;
    let mut payload = Payload::new(contents, Attributes::stored(line.mtime_ms, line.executable));
    payload.ttl_s = line.ttl_s.filter(|seconds| *seconds > 0);
    if let Some(file) = file {
        payload.source = file;
    }
    Ok(Scroll { phext, at, payload })
}

/// Reads a file that is one scroll; `None` for an empty text. A text is decoded. Other contents
/// become a file if its name or the path `at` suggests that.
fn payload_of(
    mut input: FileRange,
    at: &Coordinate,
    source: &Source,
) -> Result<Option<Payload>, CliError> {
    let not_text = |reason| ImportError::NotText { name: source.name.clone(), reason };
    let read_error = |error| source.read_error(error);
    let metadata = source.path().and_then(|path| fs::metadata(path).ok());
    let attributes = metadata.as_ref().map_or_default(Attributes::of_file);
    let may_be_file = at.path().is_some_and(|path| {
        text_folder::is_named_like_file(&source.name) || text_folder::is_named_like_file(&path)
    });
    // A text in UTF-16 may shrink to half its size.
    let may_be_decoded = input.len() <= 2 * SCROLL_BYTES_MAX as u64 + 2;
    if input.len() > IN_MEMORY_BYTES_MAX {
        let large = input.source().map_err(read_error)?;
        let start = large.read(0..UTF8_MARK.len() as u64).map_err(read_error)?;
        let is_marked = text_file::mark_bytes(&start) > 0;
        if !(is_marked && may_be_decoded)
            && (may_be_file || payload::is_text(&large).map_err(read_error)?)
        {
            return Ok(Some(Payload { source: large, media_type: None, attributes, ttl_s: None }));
        }
    }
    if !may_be_decoded {
        let reason = "it is not a text; `ranch write --media-type` stores it as a file";
        return Err(not_text(reason).into());
    }
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes).map_err(read_error)?;
    let contents = match text_file::decode_contents(&bytes) {
        Ok(text) if text.is_empty() => return Ok(None),
        Ok(text) if find_delimiter(text.as_bytes()).is_none() => Contents::new(text.into_owned()),
        _ if may_be_file => Contents::new(bytes),
        Ok(_) => {
            let reason =
                "it contains a phext delimiter; import it with --format phext instead of --at";
            return Err(not_text(reason).into());
        }
        Err(_) => {
            let reason = "it is not UTF-8; `ranch write --media-type` stores it as a file";
            return Err(not_text(reason).into());
        }
    };
    Ok(Some(Payload::new(contents, attributes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(form: SourceFormat, text: &[u8]) -> Source {
        Source::new("p.phext".to_owned(), None, form, Input::copy_of(text).unwrap())
    }

    fn refusal(source: &Source) -> String {
        source.measure().unwrap_err().to_string()
    }

    #[test]
    fn reads_phext_text_of_any_length() {
        let long = "ä".repeat(PIECE);
        let text = format!("one\u{17}{long}\u{1}three");
        let source = source(SourceFormat::Phext, text.as_bytes());
        let scrolls: Vec<_> = source.scrolls().unwrap().map(Result::unwrap).collect();
        let expected = [
            ([1; 9], "one"),
            ([1, 1, 1, 1, 1, 1, 1, 1, 2], long.as_str()),
            ([2, 1, 1, 1, 1, 1, 1, 1, 1], "three"),
        ];
        assert_eq!(scrolls.len(), expected.len());
        for (scroll, (at, text)) in scrolls.iter().zip(expected) {
            assert_eq!((&scroll.at, scroll.bytes()), (&Coordinate::Numeric(at), text.as_bytes()));
            assert_eq!(&*scroll.phext, DEFAULT_PHEXT);
        }
        let bytes = 8 + long.len() as u64;
        let extent = source.measure().unwrap();
        assert_eq!((extent.scrolls, extent.bytes, extent.with_lost_text), (3, bytes, 0));
        assert_eq!(extent.checksum, Some(xxhash_rust::xxh3::xxh3_128(text.as_bytes())));
    }

    #[test]
    fn lines_may_name_their_phext() {
        let lines = "{\"p\":\"p\",\"c\":\"notes/todo\",\"text\":\"-\\u0000\\n\"}\n\
                     {\"c\":\"1.1.1/1.1.1/1.1.2\",\"text\":\"two\"}\n{\"c\":\"a/b\",\"text\":\"\"}";
        let source = source(SourceFormat::Lines, lines.as_bytes());
        let scrolls: Vec<_> = source.scrolls().unwrap().map(Result::unwrap).collect();
        let read =
            scrolls.iter().map(|scroll| (&*scroll.phext, str::from_utf8(scroll.bytes()).unwrap()));
        assert_eq!(read.collect::<Vec<_>>(), [("p", "-\0\n"), (DEFAULT_PHEXT, "two")]);
    }

    #[test]
    fn empty_texts_are_counted_and_whole_numbers_may_have_a_fraction() {
        let line = |rest: &str| {
            let lines =
                format!("{{\"c\":\"a\",\"text\":\"\"}}\n{{\"c\":\"b\",\"text\":\"x\",{rest}}}");
            source(SourceFormat::Lines, lines.as_bytes())
        };
        let source = line(r#""ttl_s":86400.0,"mtime_ms":1.7e12"#);
        let Totals { scrolls, empty_texts, .. } = source.measure().unwrap();
        assert_eq!((scrolls, empty_texts), (1, 1));
        assert_eq!(source.first_empty_text().unwrap().to_string(), "a");
        let payload = source.scrolls().unwrap().next().unwrap().unwrap().payload;
        assert_eq!(payload.ttl_s, Some(86_400));
        assert_eq!(payload.attributes.mtime_ms, Some(1_700_000_000_000));
        for number in ["1.5", "-1", "1e30"] {
            let error = line(&format!(r#""ttl_s":{number}"#)).measure().unwrap_err().to_string();
            assert!(error.contains("line 2") && error.contains("a whole number"), "{error}");
        }
    }

    #[test]
    fn a_byte_order_mark_is_not_part_of_the_text() {
        let utf16 = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}ä\u{17}🐎".encode_utf16().flat_map(bytes).collect()
        };
        let utf8 = "\u{feff}ä\u{17}🐎".as_bytes().to_vec();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("p.phext");
        for text in [utf8, utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            fs::write(&path, &text).unwrap();
            for input in [Input::at(&path).unwrap(), Input::copy_of(&text[..]).unwrap()] {
                let input = input.decoded().unwrap();
                let source = Source::new("p".to_owned(), None, SourceFormat::Phext, input);
                let texts = source
                    .scrolls()
                    .unwrap()
                    .map(|scroll| scroll.unwrap().payload.contents().unwrap().bytes);
                assert_eq!(texts.collect::<Vec<_>>(), ["ä", "🐎"]);
            }
        }
    }

    #[test]
    fn errors_name_the_file() {
        let error = refusal(&source(SourceFormat::Phext, b"a\x17\xff"));
        assert!(error.contains("p.phext") && error.contains("not UTF-8 at byte 2"), "{error}");
        for line in ["{\"c\":\"a/b\"}", "{\"c\":\"5\",\"text\":\"x\"}", "{\"c\":\"a/b\",\"text\":"]
        {
            let error = refusal(&source(SourceFormat::Lines, line.as_bytes()));
            assert!(error.contains("p.phext"), "{error}");
        }
        let text = SourceFormat::Text(Coordinate::ORIGIN);
        assert!(refusal(&source(text.clone(), b"a\x17b")).contains("delimiter"));
        assert!(refusal(&source(text, b"\xff")).contains("UTF-8"));
    }

    #[test]
    fn reads_a_range_of_a_file() {
        let Input::FileRange(whole) = Input::copy_of(&b"0123456789"[..]).unwrap() else { panic!() };
        let mut part = whole.slice(2, 5).slice(1, 9);
        let mut text = String::new();
        part.read_to_string(&mut text).unwrap();
        assert_eq!((text.as_str(), part.len()), ("3456", 4));
        assert_eq!(part.seek(SeekFrom::End(-1)).unwrap(), 3);
        assert!(part.seek(SeekFrom::Current(-4)).is_err());
    }
}
