//! `ranch search`.

use std::env;
use std::io::{self, IsTerminal};

use clap::{Args, ValueEnum};
use ranch_api::meaning::Meaning;
use ranch_api::search::{Hit, SearchPage};
use ranch_connection::options::ClientArgs;
use ranch_proto::Pattern;
use ranch_terminal::{notice, text};

use super::scroll::{check_phext, phext_client};
use crate::error::CliError;
use crate::output;
use crate::process::platform;

/// Maximum results of one request.
const PAGE: u64 = 100;
/// Maximum requests that may time out without a result before the command gives up.
const ATTEMPTS: u32 = 5;

/// Terminal colour codes for the address of a result, for a match, and for other text.
const PLACE: &str = "\x1b[35m";
const MATCH: &str = "\x1b[1;31m";
const PLAIN: &str = "\x1b[0m";

/// Arguments of `ranch search`.
#[derive(Debug, Args)]
#[command(mut_arg("phext", |phext| phext.help("Phext name [default: all phexts]")))]
#[command(after_help = "Examples:
  ranch search new leader                  scrolls with both words in their text or title
  ranch search --any 'who is the leader?'  scrolls with any of the words, best first
  ranch search '\"new leader\" -follower'    a phrase, and a word that must not occur
  ranch search 'elect*' --in notes/        words that begin with elect, below a path
  ranch search --regex 'v[0-9]+\\.[0-9]+' --order newest")]
#[allow(clippy::struct_excessive_bools)] // They are flags.
pub struct SearchArgs {
    /// Words, "phrases", prefix* and -exclusions. A query that begins with `-` must follow `--`.
    #[arg(required = true, value_name = "QUERY")]
    query: Vec<String>,
    /// Read the query as plain text, and rank scrolls by any of its words, in any form. If the
    /// tenant has embeddings, also rank them by semantic similarity.
    #[arg(long, conflicts_with_all = ["regex", "case"])]
    any: bool,
    /// Query language for `--any`, such as `german` or `de` [default: the tenant's].
    #[arg(long, value_name = "NAME", requires = "any")]
    language: Option<String>,
    /// With `--any`, use only full-text search, and do not send the query to the embedding model.
    #[arg(long, requires = "any")]
    no_meaning: bool,
    /// With `--any`, omit scrolls whose similarity to the query is lower. The tenant needs
    /// embeddings.
    #[arg(long, value_name = "COSINE", requires = "any", conflicts_with = "no_meaning")]
    min_similarity: Option<f32>,
    /// Search for a regular expression.
    #[arg(long)]
    regex: bool,
    /// Search only content, not titles (the last path components).
    #[arg(long, conflicts_with = "any")]
    no_titles: bool,
    /// Distinguish case and accents.
    #[arg(long)]
    case: bool,
    /// Folder or coordinate prefix to search; `*` and `**` are wildcards.
    #[arg(long = "in", value_name = "PATTERN", value_parser = Pattern::parse)]
    pattern: Option<Pattern>,
    /// Order of the results.
    #[arg(long, value_enum, default_value_t = Order::Rank, requires_if("similarity", "any"))]
    order: Order,
    /// Maximum number of results.
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: u64,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    /// Best match first.
    Rank,
    /// By phext and coordinate.
    Coordinate,
    /// Most recently changed first.
    Newest,
    /// With `--any`, by semantic similarity alone.
    Similarity,
}

/// Prints scrolls whose texts or titles match, page by page.
pub async fn run(args: SearchArgs) -> Result<(), CliError> {
    let client = phext_client(args.client)?;
    let query = args.query.join(" ");
    let pattern = args.pattern.map(|pattern| pattern.to_string());
    let order = match args.order {
        Order::Rank => "rank",
        Order::Coordinate => "coordinate",
        Order::Newest => "newest",
        Order::Similarity => "similarity",
    };
    let minimum = args.min_similarity.map(|minimum| minimum.to_string());
    // Programs that read the lines expect them to end with the excerpt.
    let with_similarity = io::stdout().is_terminal() || minimum.is_some() || order == "similarity";
    let mut found = SearchPage::default();
    let mut without_results = 0;
    loop {
        let limit = (args.limit - found.results.len() as u64).min(PAGE).to_string();
        let mut pairs = vec![("order", order), ("limit", &limit)];
        pairs.extend(args.language.as_deref().map(|language| ("language", language)));
        pairs.extend(args.no_meaning.then_some(("meaning", "false")));
        pairs.extend(minimum.as_deref().map(|minimum| ("min_similarity", minimum)));
        pairs.extend(args.case.then_some(("case", "true")));
        pairs.extend(pattern.as_deref().map(|pattern| ("in", pattern)));
        pairs.extend(found.next.as_deref().map(|after| ("after", after)));
        let mut page = if args.any {
            client.search_any(&query, &pairs).await?
        } else {
            pairs.push((if args.regex { "re" } else { "q" }, &query));
            pairs.extend((!args.regex && !args.no_titles).then_some(("titles", "true")));
            client.search(&pairs).await?
        };
        if page.results.is_empty() && page.next.is_some() {
            without_results += 1;
            if without_results == ATTEMPTS {
                return Err(CliError::SlowSearch);
            }
        }
        if !output::is_json() {
            if found.next.is_none()
                && let Some(message) = page.meaning.as_ref().and_then(describe)
            {
                notice(&message);
            }
            for hit in &page.results {
                output::styled_line(&line(hit, is_coloured(), with_similarity))?;
            }
        }
        found.results.append(&mut page.results);
        let meaning = found.meaning.or(page.meaning);
        found = SearchPage { results: found.results, meaning, ..page };
        if found.next.is_none() || found.results.len() as u64 >= args.limit {
            break;
        }
    }
    if output::is_json() {
        return output::json(&found);
    }
    if found.results.is_empty() {
        check_phext(&client).await?;
        let hint = if args.any || args.regex { "" } else { "; try --any to search for any word" };
        notice(&format!("no scroll matches{hint}"));
    }
    Ok(())
}

/// What the user must know if the ranking by meaning is incomplete.
fn describe(Meaning { used, pending, rejected, error }: &Meaning) -> Option<String> {
    let missing = pending + rejected.unwrap_or(0);
    let waiting = format!("scrolls that can be found only by their words so far: {missing}");
    match error.as_deref().map(text::escaped) {
        Some(error) if !used => Some(format!("searched only by words: {error}")),
        Some(error) => Some(format!("{waiting}; {error}")),
        None => (*pending > 0).then_some(waiting),
    }
}

/// Whether standard output is a terminal that shows colours (<https://no-color.org>).
fn is_coloured() -> bool {
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_wanted = !is_set("NO_COLOR") && env::var_os("TERM") != Some("dumb".into());
    io::stdout().is_terminal() && is_wanted && platform::enable_colours()
}

/// One line: the phext, the coordinate, the passage's heading, the excerpt, and the similarity.
fn line(hit: &Hit, coloured: bool, with_similarity: bool) -> String {
    let code = |code: &'static str| if coloured { code } else { "" };
    let (place, plain) = (code(PLACE), code(PLAIN));
    let (phext, coordinate) = (text::escaped(&hit.p), text::escaped(&hit.coordinate));
    let heading = hit.passage.as_ref().and_then(|passage| passage.heading.as_deref());
    let heading = heading.map_or_default(|text| format!(" > {}", text::escaped(text)));
    let mut line = format!("{place}{phext} {coordinate}{heading}{plain}: ");
    for (index, part) in hit.parts.iter().enumerate() {
        // Line breaks and other control characters would affect the terminal.
        let part: String = part.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        if index % 2 == 1 {
            line.extend([code(MATCH), &part, plain]);
        } else {
            line.push_str(&part);
        }
    }
    let similarity = hit.similarity.filter(|_| with_similarity);
    line.extend(similarity.map(|similarity| format!(" {place}[similarity {similarity}]{plain}")));
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_lines_without_control_characters() {
        let hit = Hit {
            modified: None,
            media_type: None,
            p: "notes".into(),
            coordinate: "1.1.1/1.1.1/1.1.1".into(),
            score: 1.0,
            similarity: None,
            revision: 1,
            offset: 4,
            kind: None,
            passage: None,
            parts: vec!["the\n".into(), "lea\x1bder".into(), "\u{9b}31m".into()],
        };
        assert_eq!(line(&hit, false, true), "notes 1.1.1/1.1.1/1.1.1: the lea der 31m");
        assert_eq!(
            line(&hit, true, true),
            "\x1b[35mnotes 1.1.1/1.1.1/1.1.1\x1b[0m: the \x1b[1;31mlea der\x1b[0m 31m"
        );
    }
}
