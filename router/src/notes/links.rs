//! Plans the edits that keep links intact during a move. See docs/decisions/038.
//!
//! The planner asks the shard for the scrolls that the move concerns, by their link keys. It reads
//! the notes among them, and then follows the changes of the phext until the shard accepts the
//! edits. It keeps names and edits in memory, but no texts.

pub(crate) mod backlinks;
mod late_links;
mod plan;

use std::collections::BTreeSet;
use std::mem::take;
use std::time::Duration;

use bytes::Bytes;
use ranch_api::ranges::LinkReport;
use ranch_markdown::links::{Impact, Move, keys};
use ranch_proto::rename::Rename;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    ChangeKind, GetScroll, LinkEdits, ListChanges, RangeProgress, ScanScrolls, Scroll, TextEdit,
    read_reply, read_request,
};
use tokio::time::Instant;

use self::plan::{Entry, NOTE_BYTES_MAX, Plan};
use crate::forwarding::accounting::budget::PAGE_MEMORY_BYTES;
use crate::forwarding::{ApiError, Call, Caller};
use crate::notes::error::OperationError;
use crate::notes::pages::decode;
use crate::notes::source::Source;

/// Time after which a move with links reports its progress. Clients wait 30 s for a response.
pub const PLANNING_TIMEOUT: Duration = Duration::from_secs(25);
/// Maximum time for all plans of a move. Only a node without a search index needs long. It builds
/// one meanwhile, so the retry of a client that has given up is quick.
const PLANNING_TIME_MAX: Duration = Duration::from_mins(5);
/// Plans that apply only if the tenant has not changed at all. The later ones depend only on the
/// edited notes, so that a busy tenant can move notes, too; see [`late_links`].
const STRICT_PLANS: u32 = 3;
/// Plans that have the edits of all notes. The later ones leave the notes that keep changing to
/// [`late_links`].
const COMPLETE_PLANS: u32 = 6;
/// Maximum plans for one request. The last one leaves all notes to [`late_links`].
const PLANS_MAX: u32 = 12;
/// Maximum notes in one read, and their size in bytes. A larger note is read on its own.
const PAGE_NOTES: usize = 512;
const PAGE_BYTES: u64 = 512 << 10;
/// Maximum notes that a warning names.
const NAMED_MAX: usize = 100;

pub struct LinkPlanner {
    /// Reads the tenant as it is now.
    present: Source,
    /// Reads the state for which the edits are made.
    source: Source,
    phext: String,
    rename: Rename,
    scroll_max_bytes: u64,
    /// The time that plans may still take, and the end of the current plan's time.
    time_left: Duration,
    deadline: Instant,
    plans: u32,
    state: Option<Plan>,
    /// The notes whose edits the shard does not get.
    postponed: BTreeSet<Bytes>,
}

impl LinkPlanner {
    pub fn new(source: Source, phext: String, rename: Rename, scroll_max_bytes: u64) -> Self {
        // A note may become a file while it is read.
        let source = source.with_files();
        Self {
            present: source.clone(),
            source,
            phext,
            rename,
            scroll_max_bytes,
            time_left: PLANNING_TIME_MAX,
            deadline: Instant::now(),
            plans: 0,
            state: None,
            postponed: BTreeSet::new(),
        }
    }

    /// New edits, after the shard has refused the last ones as outdated.
    pub async fn plan(&mut self, progress: &RangeProgress) -> Result<LinkEdits, ApiError> {
        self.plans += 1;
        self.deadline = Instant::now() + self.time_left;
        if self.plans > PLANS_MAX {
            return Err(refused("the target of the move changes too often; try again later"));
        }
        let _pages = self.source.budget().pages(self.source.owner(), PAGE_MEMORY_BYTES).await?;
        let mut known = self.state.take().filter(|plan| plan.into_folder == progress.into_folder);
        let mut revision = progress.revision;
        let plan = loop {
            let plan = match known.take() {
                Some(plan) => plan,
                None => self.first_plan(revision, progress.into_folder).await?,
            };
            match self.follow_changes(plan).await? {
                Ok(plan) => break self.state.insert(plan),
                Err(latest) => revision = latest,
            }
        };
        self.time_left = self.deadline.saturating_duration_since(Instant::now());
        let limit = self.scroll_max_bytes;
        if let Some((edit, _)) = plan.edits.values().find(|(edit, _)| grows_beyond(edit, limit)) {
            let note = decode(&edit.coordinate)?;
            return Err(refused(&format!(
                "the new links would make {note} larger than the {limit} bytes a scroll may have"
            )));
        }
        let contended = take(&mut plan.contended);
        if self.plans == PLANS_MAX {
            self.postponed.extend(plan.edits.keys().cloned());
        } else if self.plans > COMPLETE_PLANS {
            self.postponed.extend(contended);
        }
        let edits = plan.edits.iter().filter(|(key, _)| !self.postponed.contains(*key));
        Ok(LinkEdits {
            edits: edits.map(|(_, (edit, _))| edit.clone()).collect(),
            revision: (self.plans <= STRICT_PLANS).then_some(plan.revision),
            into_folder: plan.into_folder,
            skipped: plan.skipped.len() as u64,
        })
    }

    /// The counts come from the shard, because a retry of a finished move makes no plan.
    pub async fn finish(
        mut self,
        call: &Call<'_>,
        caller: &Caller,
        progress: &mut RangeProgress,
        dry_run: bool,
    ) -> LinkReport {
        let mut unfinished = self.state.as_ref().map_or_default(Plan::unfinished);
        let has_moved = !dry_run && progress.state() == State::Done;
        let late =
            if has_moved { self.update_late_links(call, caller, progress).await } else { None };
        unfinished.extend(self.state.iter().flat_map(Plan::unfinished));
        let unfinished = naming("could not update all links", &unfinished);
        let warning = unfinished.into_iter().chain(late).reduce(|first, next| first + "; " + &next);
        let counts = progress.done.unwrap_or_default();
        let edits = self.state.filter(|_| dry_run).map_or_default(|plan| plan.edits);
        let changes = edits.into_values().flat_map(|(_, changes)| changes).collect();
        LinkReport { updated: counts.links, notes: counts.edited, changes, warning }
    }

    /// Reads the names and notes that the move concerns. Some may be newer than `revision`.
    async fn first_plan(&self, revision: u64, into_folder: bool) -> Result<Plan, ApiError> {
        let rename = self.rename.clone();
        let names = Move::new(if into_folder { rename.into_folder() } else { rename });
        let memory = self.source.budget().empty_text(self.source.owner());
        let mut plan = Plan::new(revision, into_folder, names, memory);
        let pattern = self.rename.pattern().to_wire();
        let scan = ScanScrolls { phext: self.phext.clone(), pattern, ..ScanScrolls::default() };
        plan = self.scan(plan, &self.source, scan, true).await?;
        self.read_notes(self.find_concerned(plan).await?).await
    }

    /// Finds the namesakes of the sources and targets, and the notes that may link to them.
    async fn find_concerned(&self, plan: Plan) -> Result<Plan, ApiError> {
        let claim = |plan: &mut Plan| {
            let keys = plan.names.keys();
            Ok(plan.claim(keys))
        };
        let (plan, claimed) = self.compute(plan, 0, claim).await?;
        let (of_names, of_notes) = claimed.into_iter().partition(|key| keys::is_of_name(*key));
        self.find(self.find(plan, of_names, false).await?, of_notes, true).await
    }

    /// Records the scrolls with some link keys. `reads` is as in [`Plan::record`].
    async fn find(&self, plan: Plan, link_keys: Vec<u32>, reads: bool) -> Result<Plan, ApiError> {
        if link_keys.is_empty() {
            return Ok(plan);
        }
        let scan = ScanScrolls { phext: self.phext.clone(), link_keys, ..ScanScrolls::default() };
        // Only current scrolls have link keys.
        self.scan(plan, &self.present, scan, reads).await
    }

    async fn scan(
        &self,
        mut plan: Plan,
        source: &Source,
        scan: ScanScrolls,
        reads: bool,
    ) -> Result<Plan, ApiError> {
        let (mut pages, newest) = (source.pages(scan, None), self.source.at().unwrap_or(u64::MAX));
        loop {
            let page = pages.next().await?;
            let entries = page.scrolls.into_iter().filter(|it| it.revision <= newest).map(|it| {
                Entry { length: Some(it.length), is_file: it.is_file(), coordinate: it.coordinate }
            });
            (plan, _) = self.record(plan, entries.collect(), reads).await?;
            if page.last {
                return Ok(plan);
            }
        }
    }

    /// Brings a plan up to the present, or to the revision at which the source reads. If the
    /// changes are not known, returns the tenant's revision.
    async fn follow_changes(&self, mut plan: Plan) -> Result<Result<Plan, u64>, ApiError> {
        let (mut impact, mut as_of) = (Impact::None, self.source.at().unwrap_or(0));
        while as_of == 0 || plan.revision < as_of {
            let (phext, after) = (self.phext.clone(), plan.revision);
            let list = ListChanges { after, phext, as_of, ..ListChanges::default() };
            let (Some(read_reply::Kind::Changes(page)), _) =
                self.source.ask(read_request::Kind::Changes(list)).await?
            else {
                return Err(ApiError::InvalidReply);
            };
            if page.too_old || self.source.at().is_some_and(|at| at != page.as_of) {
                return Ok(Err(page.revision));
            }
            let entries = page.changes.into_iter().map(|change| Entry {
                length: (change.kind() != ChangeKind::ChangeDelete).then_some(change.length),
                is_file: change.media_type().is_some(),
                coordinate: change.coordinate,
            });
            let found;
            (plan, found) = self.record(plan, entries.collect(), true).await?;
            (impact, as_of, plan.revision) = (impact.max(found), page.as_of, page.complete_to);
        }
        if impact != Impact::None {
            // The changed notes come last, because they are the most likely to change again.
            let changed = take(&mut plan.unread);
            let reconsider = move |plan: &mut Plan| {
                plan.reconsider(impact);
                Ok(())
            };
            (plan, ()) = self.compute(plan, 0, reconsider).await?;
            plan = self.find_concerned(plan).await?;
            plan.unread.retain(|key, _| !changed.contains_key(key));
            plan = self.read_notes(plan).await?;
            plan.unread = changed;
        }
        self.read_notes(plan).await.map(Ok)
    }

    /// Calls [`Plan::record`], and returns the greatest impact.
    async fn record(
        &self,
        mut plan: Plan,
        entries: Vec<Entry>,
        reads: bool,
    ) -> Result<(Plan, Impact), ApiError> {
        plan.reserve(&entries)?;
        let work = move |plan: &mut Plan| {
            let impacts = entries.iter().map(|entry| plan.record(entry, reads));
            Ok(impacts.collect::<Result<Vec<_>, _>>()?.into_iter().max().unwrap_or(Impact::None))
        };
        self.compute(plan, 0, work).await
    }

    /// Reads the unread notes, and adds their edits.
    async fn read_notes(&self, mut plan: Plan) -> Result<Plan, ApiError> {
        while !plan.unread.is_empty() {
            let (mut page, mut bytes) = (Vec::new(), 0);
            while let Some(note) = plan.unread.first_entry().filter(|note| {
                page.is_empty() || (page.len() < PAGE_NOTES && bytes + note.get() <= PAGE_BYTES)
            }) {
                let (coordinate, length) = note.remove_entry();
                plan.forget(&coordinate);
                if length > NOTE_BYTES_MAX {
                    plan.skipped.insert(coordinate);
                } else {
                    bytes += length;
                    page.push(GetScroll { phext: self.phext.clone(), coordinate });
                }
            }
            let notes = read_texts(&self.source, &page).await?;
            let (measured, (notes, parser_bytes)) =
                self.compute(plan, 0, |plan| Ok(plan.measure(notes))).await?;
            let claim = move |plan: &mut Plan| Ok((plan.claim_names(&notes)?, notes));
            let (claimed, (link_keys, notes)) = self.compute(measured, parser_bytes, claim).await?;
            let add = move |plan: &mut Plan| notes.iter().try_for_each(|note| plan.add(note));
            let with_names = self.find(claimed, link_keys, false).await?;
            (plan, ()) = self.compute(with_names, parser_bytes, add).await?;
        }
        Ok(plan)
    }

    /// Runs `work` on one of the tenant's threads, with `extra_bytes` of memory beyond the plan's.
    async fn compute<T: Send + 'static>(
        &self,
        mut plan: Plan,
        extra_bytes: u64,
        work: impl FnOnce(&mut Plan) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<(Plan, T), ApiError> {
        if Instant::now() >= self.deadline {
            return Err(refused("the notes of the phext could not be read in time"));
        }
        let (budget, bytes) = (self.source.budget(), plan.memory_bytes() + extra_bytes);
        budget.grow(&mut plan.memory, bytes, bytes).await?;
        let run = move || {
            let result = work(&mut plan)?;
            plan.memory.shrink_to(plan.memory_bytes());
            Ok((plan, result))
        };
        budget.on_thread(self.source.owner(), run).await?
    }
}

/// Reads scrolls of one phext. Omits those that have been deleted meanwhile. Those that have grown
/// too large lack a text.
async fn read_texts(source: &Source, page: &[GetScroll]) -> Result<Vec<Scroll>, ApiError> {
    let mut scrolls = Vec::with_capacity(page.len());
    let Some(first) = page.first() else { return Ok(scrolls) };
    for scroll in source.many(page, PAGE_BYTES as u32).await?.0.into_iter().flatten() {
        if scroll.length > NOTE_BYTES_MAX {
            scrolls.push(Scroll { text: None, ..scroll });
        } else if scroll.text.is_some() && scroll.parts == 0 {
            scrolls.push(scroll);
        } else {
            let scroll = Scroll { parts: scroll.parts.max(1), ..scroll };
            scrolls.extend(source.whole(&first.phext, scroll).await?);
        }
    }
    Ok(scrolls)
}

/// A sentence that ends with the names of some notes; `None` if there are none.
fn naming(beginning: &str, notes: &BTreeSet<String>) -> Option<String> {
    let named: Vec<_> = notes.iter().take(NAMED_MAX).map(String::as_str).collect();
    let more = if notes.len() > NAMED_MAX { " and further notes" } else { "" };
    (!notes.is_empty()).then(|| format!("{beginning} in {}{more}", named.join(", ")))
}

fn grows_beyond(edit: &TextEdit, limit: u64) -> bool {
    let removed: u64 = edit.splices.iter().map(|splice| u64::from(splice.length)).sum();
    let added: u64 = edit.splices.iter().map(|splice| splice.text.len() as u64).sum();
    added > removed && u64::from(edit.length) + added - removed > limit
}

/// Edits that are always outdated. The shard answers them with the result of an earlier request
/// with the same key, or with the reason why the move is impossible, before any note is read.
pub fn probe() -> LinkEdits {
    LinkEdits { revision: Some(0), ..LinkEdits::default() }
}

/// The error for a move that exceeds one atomic change.
pub fn too_large() -> ApiError {
    refused(
        "one change can move 10,000 scrolls, and edit about 5,000 notes with 16 MiB; move fewer \
         at a time",
    )
}

fn refused(reason: &str) -> ApiError {
    OperationError::LinksNotUpdated { reason: reason.to_owned() }.into()
}
