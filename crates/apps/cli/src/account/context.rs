//! `ranch context` lists, switches and removes the contexts that `ranch login` has stored.
//! `ranch logout` removes one, too.

use clap::{Args, Subcommand};
use ranch_connection::access;
use ranch_connection::contexts::{Context, ContextError, Contexts};
use ranch_terminal::text;
use serde_json::json;

use super::syncs;
use crate::error::CliError;
use crate::output;

/// Subcommands of `ranch context`.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// List the contexts, without their keys; * marks the current one.
    #[command(visible_alias = "ls")]
    List,
    /// Make a context the current one, which commands use by default.
    #[command(visible_alias = "switch")]
    Use(NameArg),
    /// Remove a context and its key from this machine, and stop its syncs; the key stays valid.
    #[command(visible_alias = "rm")]
    Remove(NameArg),
}

#[derive(Debug, Args)]
pub struct NameArg {
    /// Context name, as listed.
    name: String,
}

/// Arguments of `ranch logout`.
#[derive(Debug, Args)]
pub struct LogoutArgs {
    /// Login context to remove [default: the current one].
    #[arg(long, env = "RANCH_CONTEXT", value_name = "NAME")]
    context: Option<String>,
}

pub async fn logout(args: LogoutArgs) -> Result<(), CliError> {
    let Contexts { current, by_name, .. } = Contexts::load()?;
    let name = args.context.or(current);
    let known = by_name.into_keys().collect();
    remove(&name.ok_or(ContextError::NoCurrent { known })?).await
}

pub async fn run(command: ContextCommand) -> Result<(), CliError> {
    match command {
        ContextCommand::List => list(),
        ContextCommand::Use(NameArg { name }) => switch(&name).await,
        ContextCommand::Remove(NameArg { name }) => remove(&name).await,
    }
}

fn list() -> Result<(), CliError> {
    let contexts = Contexts::load()?;
    let (mut results, mut rows) = (Vec::new(), Vec::new());
    rows.push(["", "NAME", "ADDRESS", "TENANT"].map(str::to_owned).to_vec());
    for (name, Context { urls, tenant, is_admin, .. }) in &contexts.by_name {
        let url = urls.to_string();
        let is_current = contexts.current.as_ref() == Some(name);
        results.push(json!({
            "name": name, "url": url, "tenant_id": tenant, "admin": is_admin, "current": is_current
        }));
        let mark = if is_current { "*" } else { "" };
        let owner = if *is_admin { "(admin key)" } else { tenant.as_deref().unwrap_or("-") };
        rows.push([mark, name, url.as_str(), owner].map(str::to_owned).to_vec());
    }
    let json = json!({"results": results});
    if results.is_empty() {
        return output::summary(&json, "there are no contexts: `ranch login ADDRESS` stores one");
    }
    output::report(&json, &text::table(&rows))
}

async fn switch(name: &str) -> Result<(), CliError> {
    let (url, is_admin) = Contexts::change(|contexts| {
        contexts.current = Some(name.to_owned());
        let context = contexts.get(name)?;
        Ok((context.urls.to_string(), context.is_admin))
    })
    .await?;
    let text = format!("the current context is {name}, at {url}");
    output::summary(&json!({"name": name, "url": url}), &text)?;
    access::warn_if_overridden(name, is_admin);
    Ok(())
}

async fn remove(name: &str) -> Result<(), CliError> {
    let running = syncs::running(name);
    let was_current = Contexts::change(|contexts| {
        contexts.get(name)?;
        contexts.by_name.remove(name);
        // No other context takes its place: commands would reach another ranch unexpectedly.
        Ok(contexts.current.take_if(|current| current == name).is_some())
    })
    .await?;
    let mut text = format!("removed the context {name}; its key stays valid until it is revoked");
    syncs::wait_for_end(&running).await;
    let mut result = json!({"name": name, "removed": true});
    for sync in &running {
        let state = if sync.is_running() { "is stopping" } else { "has stopped" };
        text += &text::escaped(&format!("; the sync of {} {state}", sync.folder));
    }
    if !running.is_empty() {
        result["stopped_syncs"] = running.iter().map(|sync| sync.folder.as_str()).collect();
    }
    output::summary(&result, &text)?;
    if !running.is_empty() {
        output::advice(&format!(
            "an installed service continues once you log in with `--name {name}`; `ranch sync \
             FOLDER --uninstall` removes it"
        ));
    }
    if was_current {
        output::advice("there is no current context now: `ranch context use NAME` selects one");
    }
    Ok(())
}
