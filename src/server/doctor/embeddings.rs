//! Tries the model for searches by meaning, as the nodes of this machine use it.

use ranch_cli::output::human_ms;
use ranch_config::EmbeddingsConfig;
use ranch_node::{LongText, ModelTrial};

use super::finding::Finding;

const CHECK: &str = "model";

/// `None` if no model is configured.
pub async fn check(config: &EmbeddingsConfig) -> Option<Finding> {
    Some(judge(config, &ModelTrial::run(config).await?))
}

fn judge(config: &EmbeddingsConfig, trial: &ModelTrial) -> Finding {
    let [name, url] = [&config.model, &config.url].map(|it| it.as_deref().unwrap_or_default());
    let (model, tokens) = (format!("{name} at {url}"), config.tokens_max);
    let lower = "set [embeddings] tokens_max to the model's limit, or raise the server's limit";
    match trial {
        ModelTrial::Fails { reason } => Finding::problem(
            CHECK,
            format!("{model} returns no vector: {reason}"),
            "start the model, or correct [embeddings]; searches use words meanwhile",
        ),
        ModelTrial::Works { long_text: LongText::Truncated, .. } => {
            let says = format!("{model} silently ignores the end of a text of {tokens} tokens");
            Finding::problem(CHECK, says, lower)
        }
        ModelTrial::Works { long_text: LongText::Rejected, .. } => {
            let says = format!("{model} rejects a text of {tokens} tokens, which costs requests");
            Finding::warning(CHECK, says, lower)
        }
        ModelTrial::Works { long_text: LongText::Unknown, .. } => {
            let says = format!("{model} has answered for one word, but not for a longer text");
            Finding::warning(CHECK, says, "check the server's log and its rate limit")
        }
        ModelTrial::Works { dimensions, time, long_text: LongText::Accepted } => {
            let time = human_ms(*time);
            Finding::ok(CHECK, format!("{model} returns {dimensions} dimensions in {time}"))
        }
    }
}
