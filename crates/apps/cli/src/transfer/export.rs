//! `ranch export` writes all scrolls of a phext to a file, to a folder or to standard output.
//!
//! Scrolls are read in pages and batches of JSON with known sizes, so that a response that a proxy
//! truncated is never mistaken for a complete one. They are read at one revision, so a concurrent
//! move loses none.

mod file_names;
mod folder;
mod local_files;
mod unnamed;

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use indicatif::ProgressBar;
use ranch_connection::options::{ClientArgs, local_path};
use ranch_http_client::api::{Action, Entry, Metadata, Op, PhextClient, Transfers};
use ranch_platform::plural::{counted, counted_as};
use ranch_platform::text_file::UTF8_MARK;
use ranch_proto::phext::{DEFAULT_PHEXT, DELIMITERS, delimiters_between};
use ranch_proto::{Coordinate, Pattern};
use ranch_terminal::notice;
use serde_json::json;
use tempfile::TempPath;
use tokio::sync::mpsc;

use super::download::Destination;
use super::fingerprint::Fingerprint;
use super::import::has_chain_byte;
use super::payload::{IN_MEMORY_BYTES_MAX, Payload};
use super::text_folder::Scope;
use super::{export_record, file_name, jsonl, parallel};
use crate::error::{CliError, CommandError};
use crate::scrolls::scroll::{check_phext, phext_clause};
use crate::{output, time};
use folder::FolderExport;
use local_files::LocalFiles;

/// Maximum bytes of texts in one request, unless one scroll is larger.
const READ_BYTES: u64 = IN_MEMORY_BYTES_MAX;
/// Maximum scrolls in one request.
const READ_SCROLLS: usize = 5_000;
/// Maximum attempts to read a large scroll that changes meanwhile.
const ATTEMPTS: usize = 8;
/// Maximum delimiters in an export. Scrolls that would need more go to the JSON Lines file instead.
const DELIMITERS_MAX: u64 = 1 << 30;
/// Size of the write buffer.
const BUFFER_BYTES: usize = 256 << 10;

/// Arguments of `ranch export`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch export journal.phext --phext journal
  ranch export | wc -c
  ranch export --format jsonl | jq -r .c
  ranch export old.jsonl --as-of 2h
  ranch export notes/ --at notes/        every scroll below notes/ as a file in a folder

Phext text cannot hold files, or scrolls at paths such as notes/todo. An export to journal.phext
writes them to journal.named-scrolls.jsonl, and `ranch import journal.phext` reads both.")]
pub struct ExportArgs {
    /// Output file, folder (with a trailing `/`), or `-` for standard output. A regular file is
    /// replaced once the export is complete. Pipes, devices and symlinks are written through.
    #[arg(default_value = "-", value_parser = local_path())]
    file: PathBuf,
    /// Export only the scrolls below this path, to a folder.
    #[arg(long, visible_alias = "path", value_name = "PATH", conflicts_with = "format")]
    at: Option<String>,
    /// Export the scrolls as they were at this revision, time or age, such as `10m`.
    #[arg(long, value_name = "REVISION|TIME|AGE")]
    #[arg(value_parser = time::past_moment())]
    as_of: Option<String>,
    /// Output format; if set, no second file is written [default: phext, or jsonl for a file named
    /// *.jsonl].
    #[arg(long)]
    format: Option<Format>,
    /// Replace files in a folder even if they were edited locally.
    #[arg(long)]
    overwrite: bool,
    /// Export even if there are no scrolls, and replace an earlier export with an empty one.
    #[arg(long)]
    allow_empty: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// How scrolls are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Phext text, which holds the scrolls at numeric coordinates.
    Phext,
    /// A line of JSON for every scroll.
    Jsonl,
}

/// Why an export is not complete.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(
        "left out {}{of_phext} that phext text cannot hold: export to a file or with --format \
         jsonl to include all, or with --format phext to accept this",
        counted(*count, "scroll")
    )]
    LeftOut { count: u64, of_phext: String },
    #[error(
        "{}, such as {first}: a file or folder is in the way, or the name is hidden or too long, \
         is not allowed on this system, or differs from another only in case. Export to a *.jsonl \
         file to include all",
        counted_as(*count, "scroll cannot be a file", "scrolls cannot be files")
    )]
    NoFile { count: usize, first: Coordinate },
    #[error(
        "kept {} edited or not exported from here, see above: `ranch import --update` uploads such \
         files, `ranch export --overwrite` replaces them",
        counted_as(*count, "file that was", "files that were")
    )]
    Edited { count: usize },
    #[error("files that other programs have open were kept: close them, and export again")]
    InUse,
    #[error("{}: --at needs a folder, and --format a file", path.display())]
    Folder { path: PathBuf },
    #[error(
        "an export is not a .{extension} file, so {} was not written: name it *.jsonl or *.phext, \
         or export to a folder such as notes/, which other programs can pack. To keep the name, \
         add --format",
        path.display()
    )]
    Extension { path: PathBuf, extension: String },
    #[error("{source}. If all its scrolls were deleted, add --allow-empty")]
    NoPhext { source: Box<CliError> },
    #[error(
        "there are no scrolls{in_phext}, so the earlier export in {} was kept: check the key \
         and the address, or add --allow-empty",
        path.display()
    )]
    Empty { in_phext: String, path: PathBuf },
    #[error(
        "there is no scroll below {below}{in_phext}: --at takes a path that `ranch list` shows. \
         For the scrolls of an earlier time, use --as-of"
    )]
    NothingBelow { in_phext: String, below: String },
    #[error(
        "{} belongs to another export, and this one would replace it: choose another name, or add \
         --overwrite",
        path.display()
    )]
    SecondFileExists { path: PathBuf },
    /// A scroll never had the size that the ranch listed.
    #[error(
        "{at}{of_phext} was cut off in transit or changes all the time; the export was not \
         completed. Check proxies between this machine and the ranch, then try again"
    )]
    Cut { at: String, of_phext: String },
}

impl CommandError for ExportError {}

/// Exports one phext.
pub async fn run(args: ExportArgs) -> Result<(), CliError> {
    let http = args.client.http()?;
    let scrolls = PhextClient { http, phext: args.client.phext, tenant: None };
    let is_folder = folder::is_folder(&args.file);
    if is_folder && args.format.is_some() || !is_folder && args.at.is_some() {
        return Err(ExportError::Folder { path: args.file }.into());
    }
    let mut reader = ScrollReader::new(&scrolls);
    reader.pattern = Scope::new(args.at.as_deref().unwrap_or_default(), true).pattern();
    if let Some(moment) = &args.as_of {
        reader.as_of = Some(scrolls.revision_at(moment).await?.to_string());
    } else {
        reader.begin_snapshot().await?;
    }
    if !args.allow_empty && reader.is_empty().await? {
        check_empty_source(&scrolls, &args.file).await?;
    }
    if args.file != Path::new("-") {
        reader.progress = output::spinner(String::new());
    }
    if is_folder {
        let below = args.at.as_deref().unwrap_or_default();
        let mut export = FolderExport::new(&args.file, &scrolls, below, args.overwrite)?;
        reader.folder = Some(LocalFiles::new(args.file.clone(), Scope::new(below, true)));
        reader.read_all(|read| export.scrolls(read)).await?;
        if export.is_empty() && !below.is_empty() && !args.allow_empty {
            return Err(ExportError::NothingBelow {
                in_phext: phext_clause("in", &scrolls),
                below: below.to_owned(),
            }
            .into());
        }
        if let Some(moment) = &args.as_of {
            // An import of an earlier state is meant to undo later changes.
            return export.finish(format!("as of {moment}"));
        }
        export.update_outdated().await?;
        let source = export_record::source(&scrolls, Scope::new(below, true).below()).await?;
        return export.finish(source);
    }
    let mut export = Export::new(&args.file, args.format)?;
    // `copy` and `copy.phext` have the same JSON Lines file.
    if let Some(path) = export.beside.clone().filter(|beside| beside.exists())
        && !args.file.exists()
        && !args.overwrite
    {
        return Err(ExportError::SecondFileExists { path }.into());
    }
    reader.read_all(|read| export.scrolls(read)).await?;
    let needs_format_flag = export.main.is_file() && export.format == Format::Phext;
    let (summary, of_phext) = (export.finish()?, phext_clause("of", &scrolls));
    if args.file != Path::new("-") {
        summary.print(&args.file, &of_phext)?;
    }
    let Summary { count, beside, left_out, .. } = summary;
    if needs_format_flag && !jsonl::is_phext(&args.file) {
        notice("the file's name does not end in .phext: import it with --format phext");
    }
    if let Some((others, beside)) = beside {
        notice(&format!(
            "{} has {} that phext text cannot hold; keep both files together",
            beside.display(),
            counted(others, "scroll")
        ));
        if others == count {
            notice("for a folder of files, end the name with /; for one file, with .jsonl");
        }
    }
    match (left_out, args.format) {
        (0, _) => Ok(()),
        (count, None) => Err(ExportError::LeftOut { count, of_phext }.into()),
        (count, Some(_)) => {
            let left_out = counted(count, "scroll");
            notice(&format!("left out {left_out} that phext text cannot hold"));
            Ok(())
        }
    }
}

/// Checks that a phext without scrolls is not a mistake: its name may be misspelt, or the key or
/// the address may be those of another tenant or ranch.
async fn check_empty_source(scrolls: &PhextClient, file: &Path) -> Result<(), CliError> {
    if scrolls.phext.as_deref() != Some(DEFAULT_PHEXT) {
        check_phext(scrolls).await.map_err(|error| match error {
            CliError::NoPhext { .. } => ExportError::NoPhext { source: Box::new(error) }.into(),
            error => error,
        })?;
    }
    let is_file = file != Path::new("-") && !folder::is_folder(file);
    if is_file && (has_content(file) || has_content(&jsonl::second_file(file))) {
        return Err(ExportError::Empty {
            in_phext: phext_clause("in", scrolls),
            path: file.to_owned(),
        }
        .into());
    }
    Ok(())
}

/// Whether a file exists and is not empty.
fn has_content(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|found| found.is_file() && found.len() > 0)
}

/// A scroll that was read.
struct Exported {
    at: Coordinate,
    payload: Payload,
    place: Place,
}

/// Where the contents of an exported scroll are.
enum Place {
    /// In memory, or in a temporary file without a name.
    Elsewhere,
    /// In its file, which is up to date.
    InFolder(Fingerprint),
    /// In a hidden file of the folder.
    Downloaded(TempPath),
}

impl Exported {
    fn new(at: Coordinate, payload: Payload) -> Self {
        Self { at, payload, place: Place::Elsewhere }
    }
}

/// An export in progress.
struct Export {
    main: Destination,
    format: Format,
    /// File for scrolls that phext text cannot hold; `None` to leave them out.
    beside: Option<PathBuf>,
    others: Option<Destination>,
    /// Coordinate at the end of the phext text so far.
    at: [u32; 9],
    delimiters: u64,
    out: Vec<u8>,
    count: u64,
    other_count: u64,
}

/// Summary of an export.
struct Summary {
    count: u64,
    bytes: u64,
    beside: Option<(u64, PathBuf)>,
    left_out: u64,
}

impl Summary {
    fn print(&self, file: &Path, of_phext: &str) -> Result<(), CliError> {
        let (file, scrolls) = (file.display().to_string(), counted(self.count, "scroll"));
        let result = json!({
            "path": file, "scrolls": self.count, "bytes": self.bytes, "left_out": self.left_out,
            "second_file": self.beside.as_ref().map(|(_, path)| path.display().to_string()),
        });
        let bytes = output::human_bytes(self.bytes);
        output::summary(&result, &format!("exported {scrolls}{of_phext} to {file} ({bytes})"))
    }
}

impl Export {
    fn new(file: &Path, format: Option<Format>) -> Result<Self, CliError> {
        let main = Destination::open(file)?;
        if format.is_none()
            && main.is_file()
            && let Some(extension) = file_name::other_format(file, &["jsonl", "phext"])
        {
            return Err(ExportError::Extension { path: file.to_owned(), extension }.into());
        }
        let is_lines =
            file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("jsonl"));
        let by_name = if is_lines { Format::Jsonl } else { Format::Phext };
        let beside = format.is_none() && !is_lines && main.is_file();
        Ok(Self {
            main,
            format: format.unwrap_or(by_name),
            beside: beside.then(|| jsonl::second_file(file)),
            others: None,
            at: [1; 9],
            delimiters: 0,
            out: Vec::new(),
            count: 0,
            other_count: 0,
        })
    }

    fn scrolls(&mut self, scrolls: &[Exported]) -> Result<(), CliError> {
        scrolls.iter().try_for_each(|scroll| self.scroll(&scroll.at, &scroll.payload))
    }

    /// Adds a scroll. Scrolls must come in order.
    fn scroll(&mut self, at: &Coordinate, payload: &Payload) -> Result<(), CliError> {
        self.count += 1;
        match (at, payload.source.in_memory()) {
            _ if self.format == Format::Jsonl => jsonl::write_line(at, payload, |it| self.add(it)),
            _ if payload.ttl_s.is_some() && self.beside.is_some() => {
                self.write_to_second_file(at, payload)
            }
            (Coordinate::Numeric(to), Some(text))
                if self.can_reach(*to) && !self.is_misread(*to, text) =>
            {
                self.advance(*to)?;
                self.add(text)
            }
            _ => self.write_to_second_file(at, payload),
        }
    }

    fn add(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        self.out.extend_from_slice(bytes);
        self.flush(BUFFER_BYTES)
    }

    fn can_reach(&self, to: [u32; 9]) -> bool {
        self.delimiters + delimiters_between(self.at, to) <= DELIMITERS_MAX
    }

    /// Whether an import of the file would mistake a part of the text for the separators of a
    /// chain, or for a byte order mark.
    fn is_misread(&self, to: [u32; 9], text: &[u8]) -> bool {
        let is_marked = to == [1; 9] && text.starts_with(UTF8_MARK);
        self.beside.is_some() && (is_marked || has_chain_byte(text))
    }

    /// Writes the delimiters up to a coordinate, without buffering all of them.
    fn advance(&mut self, to: [u32; 9]) -> Result<(), CliError> {
        self.delimiters += delimiters_between(self.at, to);
        while let Some(dimension) = (0..9).find(|&index| self.at[index] < to[index]) {
            let run = (to[dimension] - self.at[dimension]).min(BUFFER_BYTES as u32);
            self.out.resize(self.out.len() + run as usize, DELIMITERS[dimension]);
            self.at[dimension] += run;
            self.at[dimension + 1..].fill(1);
            self.flush(BUFFER_BYTES)?;
        }
        Ok(())
    }

    fn write_to_second_file(&mut self, at: &Coordinate, payload: &Payload) -> Result<(), CliError> {
        self.other_count += 1;
        let Some(path) = &self.beside else { return Ok(()) };
        if self.others.is_none() {
            self.others = Some(Destination::open(path)?);
        }
        let Some(others) = &mut self.others else { return Ok(()) };
        jsonl::write_line(at, payload, |bytes| others.write(bytes))
    }

    /// Writes the buffer if it has at least `least` bytes.
    fn flush(&mut self, least: usize) -> Result<(), CliError> {
        if self.out.len() >= least.max(1) {
            self.main.write(&self.out)?;
            self.out.clear();
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Summary, CliError> {
        self.flush(0)?;
        let bytes = self.main.bytes();
        let has_others = self.others.is_some();
        self.others.map_or(Ok(()), Destination::finish)?;
        self.main.finish()?;
        let Some(beside) = self.beside else {
            return Ok(Summary {
                count: self.count,
                bytes,
                beside: None,
                left_out: self.other_count,
            });
        };
        if !has_others && beside.is_file() {
            // The file is left from the previous export. Importing it would bring back scrolls that
            // have been deleted.
            fs::remove_file(&beside).map_err(CliError::file("remove", &beside))?;
            notice(&format!("removed {} of the earlier export", beside.display()));
        }
        let beside = has_others.then_some((self.other_count, beside));
        Ok(Summary { count: self.count, bytes, beside, left_out: 0 })
    }
}

/// Reads the scrolls of a phext with their texts, in order.
struct ScrollReader {
    scrolls: PhextClient,
    /// The scrolls to list.
    pattern: Pattern,
    /// The revision to read; `None` for the present.
    as_of: Option<String>,
    /// Whether `as_of` is the start of the export, and not a moment that the user has chosen.
    is_snapshot: bool,
    /// Scrolls of the current page that are still to be read.
    listed: VecDeque<Entry>,
    /// Coordinate after which the next page begins.
    after: Option<String>,
    /// Whether the last page was listed.
    ended: bool,
    /// Coordinate of the scroll that was read last.
    last: Option<String>,
    /// The folder, if only its scrolls are to be read.
    folder: Option<LocalFiles>,
    /// Present after the first download into the folder.
    transfers: Option<Transfers>,
    progress: ProgressBar,
}

impl ScrollReader {
    fn new(scrolls: &PhextClient) -> Self {
        let (listed, progress) = (VecDeque::new(), ProgressBar::hidden());
        let (as_of, after, last, folder, transfers) = (None, None, None, None, None);
        let (scrolls, pattern) = (scrolls.clone(), Pattern::ALL);
        Self {
            scrolls,
            pattern,
            as_of,
            is_snapshot: false,
            listed,
            after,
            ended: false,
            last,
            folder,
            transfers,
            progress,
        }
    }

    async fn begin_snapshot(&mut self) -> Result<(), CliError> {
        match self.scrolls.revision_at(&u64::MAX.to_string()).await {
            Err(error) if error.is_gone() => {}
            revision => (self.as_of, self.is_snapshot) = (Some(revision?.to_string()), true),
        }
        Ok(())
    }

    /// Continues with the current scrolls after `last`, because the history lacks a version.
    fn end_snapshot(&mut self, last: Option<String>) {
        self.progress.suspend(|| {
            notice(
                "the history cannot keep up with the changes, so this export is no snapshot, and \
                 may lack scrolls that are moved meanwhile",
            );
        });
        self.listed.clear();
        (self.as_of, self.is_snapshot, self.ended) = (None, false, false);
        (self.after, self.last) = (last.clone(), last);
    }

    /// Passes all scrolls to `add`, in order. A task reads the next ones meanwhile.
    async fn read_all(
        mut self,
        mut add: impl FnMut(&[Exported]) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let (progress, (sender, mut receiver)) = (self.progress.clone(), mpsc::channel(1));
        let reading = tokio::spawn(async move {
            while let Ok(place) = sender.reserve().await
                && let Some(read) = self.next().await?
            {
                place.send(read);
            }
            Ok::<_, CliError>(())
        });
        let mut count = 0_usize;
        while let Some(read) = receiver.recv().await {
            add(&read)?;
            count += read.len();
            progress.set_message(format!("exporting: {}", counted(count, "scroll")));
        }
        progress.finish_and_clear();
        // Nothing cancels the task, so it can only have panicked.
        reading.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    /// Whether no scroll follows.
    async fn is_empty(&mut self) -> Result<bool, CliError> {
        while self.listed.is_empty() && !self.ended {
            let (after, as_of) = (self.after.as_deref(), self.as_of.as_deref());
            let page = match self.scrolls.matching_entries(&self.pattern, after, as_of).await {
                Err(error) if error.is_gone() && self.is_snapshot => {
                    self.end_snapshot(self.last.clone());
                    continue;
                }
                page => page?,
            };
            self.listed = page.results.into();
            self.ended = page.next.is_none();
            self.after = page.next;
        }
        Ok(self.listed.is_empty())
    }

    /// The next scrolls; `None` after the last one.
    async fn next(&mut self) -> Result<Option<Vec<Exported>>, CliError> {
        loop {
            let last = self.last.clone();
            match Box::pin(self.next_batch()).await {
                Err(CliError::Client(error)) if error.is_gone() && self.is_snapshot => {
                    self.end_snapshot(last);
                }
                read => return read,
            }
        }
    }

    async fn next_batch(&mut self) -> Result<Option<Vec<Exported>>, CliError> {
        if self.is_empty().await? {
            return Ok(None);
        }
        let (entries, batched) = self.next_entries();
        let parse = |entry: &Entry| {
            let at = Coordinate::parse(&entry.coordinate).ok()?;
            let local = self.folder.as_ref().and_then(|folder| folder.unchanged(&at, entry));
            Some((at, local))
        };
        let parsed = parallel::map(&entries, parse);
        let reads: Vec<_> = (entries[..batched].iter().zip(&parsed))
            .filter(|(_, parsed)| !matches!(parsed, Some((_, Some(_)))))
            .map(|(entry, _)| Op::new(Action::Read, entry.coordinate.clone()))
            .collect();
        let as_of = self.as_of.as_deref();
        let mut results =
            self.scrolls.read_many(&reads, as_of, "reading scrolls").await?.into_iter();
        let mut read = Vec::with_capacity(entries.len());
        for (entry, parsed) in entries.into_iter().zip(parsed) {
            let (at, local) = parsed.ok_or_else(|| self.cut_error(&entry))?;
            let result = if local.is_none() { results.next() } else { None };
            let scroll = match result {
                _ if local.is_some() => local,
                Some(Ok(it)) => Some(Exported::new(at, Payload::new(it.contents, it.attributes))),
                Some(Err(error)) if error.is_gone() && self.is_snapshot => return Err(error.into()),
                // Deleted meanwhile.
                Some(Err(error)) if error.is_not_found() => None,
                Some(Err(error)) if !error.is_too_large() => return Err(self.cut_error(&entry)),
                // The scroll has grown since it was listed.
                Some(Err(_)) => Box::pin(self.read_large(at, &entry)).await?,
                None => Box::pin(self.download(at, &entry)).await?,
            };
            read.extend(scroll.map(|mut scroll| {
                scroll.payload.ttl_s = entry.ttl_s;
                scroll
            }));
            self.last = Some(entry.coordinate);
        }
        Ok(Some(read))
    }

    /// Takes the next entries, and says how many of them fit into a batch: all, or none of one.
    fn next_entries(&mut self) -> (Vec<Entry>, usize) {
        let folder = self.folder.as_ref();
        let is_wanted = |entry: &Entry| match (folder, Coordinate::parse(&entry.coordinate)) {
            (Some(folder), Ok(at)) => folder.scope.file_of(&at).is_some(),
            _ => true,
        };
        while let Some(other) = self.listed.pop_front_if(|entry| !is_wanted(entry)) {
            self.last = Some(other.coordinate);
        }
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.size;
            let is_alone = || folder.is_some_and(|folder| folder.is_downloaded_alone(entry));
            bytes <= READ_BYTES && is_wanted(entry) && !is_alone()
        };
        let count = self.listed.iter().take(READ_SCROLLS).take_while(fits).count();
        let taken = count.max(1).min(self.listed.len());
        (self.listed.drain(..taken).collect(), count)
    }

    /// Reads a scroll that is not part of a batch; `None` if it was deleted.
    async fn download(
        &mut self,
        at: Coordinate,
        entry: &Entry,
    ) -> Result<Option<Exported>, CliError> {
        if let Some(folder) = self.folder.as_ref().filter(|it| it.is_downloaded_alone(entry)) {
            let transfers = match &mut self.transfers {
                Some(transfers) => transfers,
                none @ None => none.insert(Transfers::new(&self.scrolls).await?),
            };
            match folder.download(transfers, &at, entry).await {
                Err(CliError::Client(error)) if error.is_gone() => {}
                downloaded => return downloaded.map(Some),
            }
        }
        self.read_large(at, entry).await
    }

    /// Reads a scroll again until it has the size that the ranch states or lists.
    async fn read_large(
        &self,
        at: Coordinate,
        entry: &Entry,
    ) -> Result<Option<Exported>, CliError> {
        let mut size = entry.size;
        for _ in 0..ATTEMPTS {
            let opened = self.scrolls.open(&entry.coordinate, self.as_of.as_deref()).await;
            let (metadata, reader) = match opened {
                Err(error) if error.is_not_found() && self.as_of.is_none() => return Ok(None),
                opened => opened?,
            };
            let has_size = metadata.is_some();
            match Payload::receive(metadata.unwrap_or_else(|| Metadata::from(entry)), reader).await
            {
                Ok(payload) if has_size || payload.size() == size => {
                    return Ok(Some(Exported::new(at, payload)));
                }
                Err(CliError::Client(error)) if error.is_gone() => {}
                received => drop(received?),
            }
            let (after, as_of) = (self.last.as_deref(), self.as_of.as_deref());
            let now = self.scrolls.matching_entries(&self.pattern, after, as_of).await?.results;
            let now = now.into_iter().find(|found| found.coordinate == entry.coordinate);
            let Some(now) = now else { return Ok(None) };
            size = now.size;
        }
        Err(self.cut_error(entry))
    }

    fn cut_error(&self, entry: &Entry) -> CliError {
        let (at, of_phext) = (entry.coordinate.clone(), phext_clause("of", &self.scrolls));
        ExportError::Cut { at, of_phext }.into()
    }
}

#[cfg(test)]
mod tests;
