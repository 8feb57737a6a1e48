//! Finds scrolls by their text. A shard searches for a limited time, and a cursor continues from
//! there.

use std::time::Duration;

use ranch_proto::Pattern;
use ranch_proto::schema::search_scrolls::Query;
use ranch_proto::schema::{
    SearchHit, SearchOrder, SearchReply, SearchScrolls, read_reply, read_request,
};
use ranch_search::{
    Case, CursorError, ITEM_FIELD, LIMIT_MAX, Language, MeaningSearch, Mode, Order, Plan,
    QUERY_BYTES_MAX, Request, SimilaritySearch, with_prefix,
};

use crate::forwarding::accounting::call_accounting;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::notes::error::SearchError;
use crate::notes::source::Source;

/// Maximum time of a search.
const TIME_MAX: Duration = Duration::from_secs(2);
/// Time limit for a later page of results, which searches the same texts again. If that search did
/// not finish, the page would be empty.
const REPEATED_TIME_MAX: Duration = Duration::from_secs(5);

/// Checks a request and runs the search on the tenant's shard. The second value is the applied
/// index of a stale read.
pub async fn find(
    call: &Call<'_>,
    caller: &Caller,
    request: SearchScrolls,
) -> Result<(SearchReply, Option<u64>), ApiError> {
    let deadline = call.app.options.request_deadline;
    let request = for_shard(call, caller, request)?;
    let is_slow = match &request.query {
        Some(Query::Any(text) | Query::Auto(text)) => text.len() > QUERY_BYTES_MAX,
        query => matches!(query, Some(Query::Regex(_))),
    };
    let check = move || {
        let mut request = request;
        let time = if validate(&mut request)? { REPEATED_TIME_MAX } else { TIME_MAX };
        // The other half of the deadline is for queueing and sending.
        let time_ms = time.min(deadline / 2).as_millis() as u32;
        Ok::<_, ApiError>(SearchScrolls { time_ms, ..request })
    };
    // A regular expression can take a second to compile, and a long text has many words to stem.
    let request = if is_slow {
        call_accounting::check_limits(call.app, caller).await?;
        call.app.budget.on_thread(caller.owner(), check).await??
    } else {
        check()?
    };
    let has_minimum = request.min_similarity.is_some();
    let reply = Source::new(call, caller)?.ask(read_request::Kind::Search(request)).await?;
    let (Some(read_reply::Kind::Search(found)), applied) = reply else {
        return Err(ForwardError::InvalidReply.into());
    };
    match &found.meaning {
        // Matches of words would pass for relevant, and an empty page would say that none is.
        Some(status) if has_minimum && !status.used => {
            Err(SearchError::NoSimilarity { reason: status.error.clone() }.into())
        }
        _ => Ok((found, applied)),
    }
}

/// Adds the tenant's language, and converts the request to the form that shards expect.
fn for_shard(
    call: &Call<'_>,
    caller: &Caller,
    mut request: SearchScrolls,
) -> Result<SearchScrolls, ApiError> {
    let pattern = Pattern::parse(&request.pattern).map_err(|error| invalid("in", &error))?;
    request.pattern = pattern.to_wire();
    if let Some(Query::Words(text)) = &mut request.query
        && request.prefix
    {
        *text = with_prefix(text);
    }
    let directory = call.app.directory().read();
    let tenant = directory.tenants.get(&caller.tenant);
    if let Some(tenant) = tenant.filter(|_| request.language.is_empty()) {
        request.language.clone_from(&tenant.language);
    }
    // Vectors describe whole texts, or the values of the items of `RanchStore`.
    request.meaning &= tenant.is_some_and(|tenant| tenant.embeddings)
        && ["", ITEM_FIELD].contains(&request.field.as_str());
    // The later pages of a ranking need no vectors, so they outlast the tenant's setting.
    request.meaning |= MeaningSearch::is_cursor(&request.after);
    Ok(request)
}

/// Validates the request here, because a refusal by the shard would not include the reason. Clears
/// `meaning` if the query has none. Returns whether the texts were searched for an earlier page.
fn validate(request: &mut SearchScrolls) -> Result<bool, ApiError> {
    let case = if request.match_case { Case::Match } else { Case::Ignore };
    let (field, text, mode) = match &request.query {
        Some(Query::Regex(text)) => ("re", text, Mode::Regex(case)),
        Some(Query::Words(text)) => ("q", text, Mode::All(case)),
        Some(Query::Any(text)) => ("q", text, Mode::Any),
        Some(Query::Auto(text)) => ("q", text, Mode::Auto),
        None => return Err(ApiError::InvalidReply),
    };
    let language = match request.language.as_str() {
        "" => Language::default(),
        name => Language::parse(name).map_err(|error| invalid("language", &error))?,
    };
    let order = match request.order() {
        SearchOrder::Rank | SearchOrder::Similarity => Order::Rank,
        SearchOrder::Coordinate | SearchOrder::Newest => Order::Newest,
    };
    let (is_prefix, limit) = (request.prefix, LIMIT_MAX);
    let first = Request { text, mode, language, is_prefix, order, limit, names: |_| String::new() };
    let plan = Plan::new(&first).map_err(|error| invalid(field, &error))?;
    let is_question = MeaningSearch::new(&first).is_some();
    let is_wordless = mode == Mode::Any && order == Order::Rank && !is_question;
    if is_wordless && request.min_similarity.is_some() {
        // A message that consists of emoji still has a similarity.
        request.order = SearchOrder::Similarity.into();
    }
    let is_by_similarity = request.order() == SearchOrder::Similarity;
    if is_by_similarity && !matches!(mode, Mode::Any | Mode::Auto) {
        return Err(invalid("order", &"the order by similarity needs match=any or match=auto"));
    }
    let has_meaning = is_question || (is_by_similarity && !text.trim().is_empty());
    if let Some(minimum) = request.min_similarity {
        check_minimum(minimum, request.meaning, has_meaning)?;
    }
    let after = request.after.as_str();
    let is_repeated = if request.meaning && is_by_similarity && SimilaritySearch::is_cursor(after) {
        SimilaritySearch::after(&first, after).map(|_| true)
    } else if request.meaning && !is_by_similarity && MeaningSearch::is_cursor(after) {
        MeaningSearch::after(&first, after).map(|_| true)
    } else if request.min_similarity.is_some() && !after.is_empty() {
        Err(CursorError::OtherQuery)
    } else {
        plan.after(after).map(|plan| plan.is_repeated())
    };
    request.meaning &= has_meaning;
    is_repeated.map_err(|error| invalid("after", &error))
}

/// A search that cannot use vectors must not ignore a minimum similarity.
fn check_minimum(minimum: f32, uses_vectors: bool, has_meaning: bool) -> Result<(), ApiError> {
    let reason = if !(-1.0..=1.0).contains(&minimum) {
        "min_similarity must be a number from -1 to 1"
    } else if !uses_vectors {
        "min_similarity needs a search by meaning, which is off for this tenant or request; omit \
         it, or ask the operator to enable embeddings"
    } else if !has_meaning {
        "min_similarity needs a ranking of plain text: words with match=any, in the order rank or \
         similarity; omit it to use exclusions"
    } else {
        return Ok(());
    };
    Err(invalid("min_similarity", &reason))
}

/// Which kind of search has found a scroll.
pub fn kind_of(hit: &SearchHit) -> &'static str {
    match hit {
        SearchHit { by_meaning: true, .. } => "meaning",
        SearchHit { partial: true, .. } => "any",
        _ => "all",
    }
}

fn invalid(field: &'static str, reason: &impl ToString) -> ApiError {
    SearchError::BadSearch { field, reason: reason.to_string() }.into()
}
