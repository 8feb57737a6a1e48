//! Turns a message into the request that ntfy, Slack or a JSON webhook expects.
//!
//! Findings can quote names that tenants have chosen. These appear only in the body, as text.

use ranch_api::admin::WebhookFormat;
use ranch_http_client::Call;
use ranch_platform::plural::counted_as;
use ranch_router::toolkit::truncate;
use serde_json::json;

use super::ledger::Key;
use super::notifier::{Event, Message};

/// Maximum size of a text, in bytes. Discord rejects more than 2,000 characters, and ntfy turns
/// more than 4,096 bytes into an attachment.
const TEXT_BYTES_MAX: usize = 1_900;
/// Maximum size of the first line, and of each problem with its remedy, in bytes.
const HEADING_BYTES_MAX: usize = 300;
const PROBLEM_BYTES_MAX: usize = 1_200;

/// The names of the cluster and the router that send a message.
pub struct Origin<'a> {
    pub cluster: &'a str,
    pub router: &'a str,
}

/// Adds the headers and the body to `call`.
pub fn render(call: Call, format: WebhookFormat, message: &Message, origin: &Origin<'_>) -> Call {
    match format {
        WebhookFormat::Json => {
            let problems = message.problems.iter().map(|(key, text)| key.describe(text));
            call.with_json(&json!({
                "event": message.event,
                "remaining": message.remaining(),
                "cluster": origin.cluster,
                "router": origin.router,
                "text": text(message, origin, str::to_owned),
                "problems": problems.collect::<Vec<_>>(),
            }))
        }
        WebhookFormat::Ntfy => {
            let (title, priority, tag) = match message.event {
                Event::Alarm => ("Ranch needs attention", "high", "warning"),
                Event::AllClear if message.remaining() > Some(0) => {
                    ("Ranch: solved, but other problems remain", "default", "warning")
                }
                Event::AllClear => ("Ranch: all clear", "default", "white_check_mark"),
                Event::Test => ("Ranch: test", "default", "bell"),
            };
            call.with_header("content-type", "text/plain; charset=utf-8")
                .with_header("x-title", title)
                .with_header("x-priority", priority)
                .with_header("x-tags", tag)
                .with_body(text(message, origin, str::to_owned))
        }
        WebhookFormat::Slack => call.with_json(&json!({
            "text": text(message, origin, escape_for_slack),
            "mrkdwn": false,
            "unfurl_links": false,
        })),
    }
}

/// Removes the problems that the text has no room for. They go into the next message.
pub fn fit(message: &mut Message, format: WebhookFormat) {
    if format == WebhookFormat::Json {
        return;
    }
    let (event, mut bytes) = (message.event, HEADING_BYTES_MAX);
    message.problems.retain(|(key, finding)| {
        bytes += paragraph(event, key, finding, escape_for_slack).len();
        bytes <= TEXT_BYTES_MAX
    });
}

fn paragraph(event: Event, key: &Key, finding: &str, escape: fn(&str) -> String) -> String {
    let problem = key.describe(finding);
    let mut lines = format!("\n\n{}: {finding}", problem.code);
    if event == Event::Alarm {
        lines.extend(["\nRemedy: ", problem.remedy.as_str()]);
    }
    truncate(&escape(&lines), PROBLEM_BYTES_MAX).into_owned()
}

fn text(message: &Message, origin: &Origin<'_>, escape: fn(&str) -> String) -> String {
    let Origin { cluster, router } = origin;
    let news = match message.event {
        Event::Alarm => "needs attention",
        Event::AllClear => "no longer has these problems",
        Event::Test => "can send notifications here",
    };
    let others = message.remaining().map(|count| match count {
        0 => " No other alarm is open.".to_owned(),
        _ => format!(" {} still open.", counted_as(count, "other alarm is", "other alarms are")),
    });
    let heading = escape(&format!("Ranch cluster {cluster} {news} (reported by {router})."));
    let others = others.unwrap_or_default();
    let mut text = format!("{}{others}", truncate(&heading, HEADING_BYTES_MAX - others.len()));
    for (index, (key, finding)) in message.problems.iter().enumerate() {
        let lines = paragraph(message.event, key, finding, escape);
        if text.len() + lines.len() > TEXT_BYTES_MAX {
            let more = message.problems.len() - index;
            return format!("{text}\n\nAnd {more} more; see `ranch status`.");
        }
        text.push_str(&lines);
    }
    text
}

/// Slack needs only the three entities. Mattermost and Discord also find mentions and Markdown
/// links in any text, which a zero-width space prevents.
fn escape_for_slack(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('@', "@\u{200b}").replace("](", "]\u{200b}(")
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "<!channel> & @all [a](b)";

    fn alarm(format: WebhookFormat, count: usize) -> (Call, String) {
        let problems = vec![(Key::new("disk_full", NAME), format!("tenant {NAME}")); count];
        let mut message = Message { event: Event::Alarm, problems, open: 0 };
        fit(&mut message, format);
        let origin = Origin { cluster: NAME, router: NAME };
        let call = render(Call::post("/", ""), format, &message, &origin);
        let body = String::from_utf8(call.body.to_vec()).unwrap();
        (call, body)
    }

    #[test]
    fn names_stay_text() {
        for format in WebhookFormat::ALL {
            let (call, body) = alarm(format, 1);
            assert!(call.headers.iter().all(|(_, value)| !value.contains("channel")));
            assert!(body.contains("Remedy: free space"), "{body}");
            assert_eq!(body.contains(NAME), format != WebhookFormat::Slack);
        }
        let (_, slack) = alarm(WebhookFormat::Slack, 1);
        assert!(slack.contains("tenant &lt;!channel&gt; &amp; @\u{200b}all [a]\u{200b}(b)"));
    }

    #[test]
    fn only_the_last_all_clear_has_that_title() {
        for (open, words) in [(1, "No other alarm"), (3, "2 other alarms are still open")] {
            let problems = vec![(Key::new("disk_full", ""), String::new())];
            let message = Message { event: Event::AllClear, problems, open };
            let origin = Origin { cluster: NAME, router: NAME };
            let call = render(Call::post("/", ""), WebhookFormat::Ntfy, &message, &origin);
            assert!(String::from_utf8_lossy(&call.body).contains(words));
            assert_eq!(call.headers.iter().any(|it| it.1.contains("all clear")), open == 1);
        }
    }

    #[test]
    fn a_long_list_is_cut() {
        let (_, body) = alarm(WebhookFormat::Ntfy, 100);
        assert!(body.len() < 2_000 && body.matches("disk_full: ").count() > 1, "{body}");
        assert!(!body.contains(" more; see"), "the rest waits for the next message");
        let (_, body) = alarm(WebhookFormat::Json, 100);
        assert!(body.contains(" more; see") && body.matches("\"remedy\"").count() == 100);
    }
}
