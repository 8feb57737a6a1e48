//! `ranch notify` sets up, shows and tests notifications.

use clap::Args;
use clap::builder::{PossibleValuesParser, StringValueParser, TypedValueParser};
use http::Method;
use ranch_api::admin::{HOLD_S_MAX, NotificationSettings, NotificationStatus, WebhookFormat};
use ranch_connection::options::AdminArgs;
use ranch_http_client::Call;
use ranch_proto::api_key::Secret;
use ranch_terminal::{duration, notice};

use crate::error::CliError;
use crate::output;

const PATH: &str = "/api/v2/admin/notifications";

/// Arguments of `ranch notify`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch notify https://ntfy.example.org/my-secret-topic
  ranch notify --test

Without arguments, it shows the settings and the open alarms. A webhook replaces all settings.")]
pub struct NotifyArgs {
    /// URL to send problems to; `-` reads it from standard input.
    #[arg(value_parser = secret_url())]
    webhook: Option<Secret>,
    /// Message format [default: guessed from the URL].
    #[arg(long, requires = "webhook", value_parser = format_parser())]
    format: Option<WebhookFormat>,
    /// Time for which a problem must last before it is sent [default: 5m].
    #[arg(long, value_name = "PERIOD", requires = "webhook")]
    #[arg(value_parser = duration::seconds(1..=HOLD_S_MAX))]
    hold: Option<u64>,
    /// Send all warnings, not only urgent ones such as a nearly full disk.
    #[arg(long, requires = "webhook")]
    warnings: bool,
    /// URL to request every 15 s while the cluster works; `-` reads the next line of input.
    #[arg(long, value_name = "URL", requires = "webhook", value_parser = secret_url())]
    heartbeat: Option<Secret>,
    /// Send a test message to the current webhook.
    #[arg(long, conflicts_with_all = ["webhook", "off"])]
    test: bool,
    /// Turn notifications off, and end the warning that nobody is notified.
    #[arg(long, conflicts_with = "webhook")]
    off: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Accepts any text, because clap's errors would quote it. The router checks the URL.
fn secret_url() -> impl TypedValueParser<Value = Secret> {
    StringValueParser::new().map(|text: String| Secret::new(text))
}

fn format_parser() -> impl TypedValueParser<Value = WebhookFormat> {
    PossibleValuesParser::new(WebhookFormat::ALL.map(WebhookFormat::name)).try_map(|name| {
        WebhookFormat::ALL.into_iter().find(|it| it.name() == name).ok_or("unknown format")
    })
}

pub async fn run(args: NotifyArgs) -> Result<(), CliError> {
    let show = Call::get(PATH, "reading the notification settings");
    let call = if let Some(webhook) = &args.webhook {
        let settings = NotificationSettings {
            url: read_url(webhook)?,
            format: args.format,
            hold_s: args.hold,
            warnings: args.warnings,
            heartbeat_url: args.heartbeat.as_ref().map(read_url).transpose()?,
        };
        set_call(&settings)
    } else if args.test {
        Call::post(format!("{PATH}/test"), "testing notifications")
    } else if args.off {
        Call::delete(PATH, "turning notifications off")
    } else {
        show.clone()
    };
    let (http, _) = args.admin.http()?;
    let omits_heartbeat = args.webhook.is_some() && args.heartbeat.is_none();
    let drops_heartbeat =
        omits_heartbeat && http.ask_json::<NotificationStatus>(&show).await?.heartbeat;
    let status: NotificationStatus = http.ask_json(&call).await?;
    if drops_heartbeat {
        notice("the heartbeat is now off; to keep it, repeat this with --heartbeat URL");
    }
    let has_tested = args.test || args.webhook.is_some();
    output::report(&status, &describe(&status, has_tested))
}

/// The request that tests a webhook, and then stores it.
pub fn set_call(settings: &NotificationSettings) -> Call {
    let what = "setting up notifications".to_owned();
    Call::new(Method::PUT, PATH.to_owned(), what).with_json(settings)
}

fn read_url(argument: &Secret) -> Result<String, CliError> {
    if argument.expose() != "-" {
        return Ok(argument.expose().to_owned());
    }
    let mut line = String::new();
    let read = std::io::stdin().read_line(&mut line);
    read.map_err(CliError::file("read", std::path::Path::new("standard input")))?;
    Ok(line.trim().to_owned())
}

fn describe(status: &NotificationStatus, has_tested: bool) -> String {
    let Some(format) = status.format else { return "notifications are off".to_owned() };
    let what = if status.warnings { "problems and warnings" } else { "problems" };
    let (format, hold_s) = (format.name(), status.hold_s);
    let mut lines = Vec::new();
    lines.extend(has_tested.then(|| "sent a test message".to_owned()));
    lines
        .push(format!("notifications are on: {what} that last {hold_s} s, in the {format} format"));
    lines.extend(status.heartbeat.then(|| "the heartbeat is on".to_owned()));
    lines.extend(status.alarms.iter().map(|alarm| format!("alarm: {}", alarm.message)));
    lines.extend(status.failure.iter().map(|failure| format!("last attempt: {failure}")));
    lines.join("\n")
}
