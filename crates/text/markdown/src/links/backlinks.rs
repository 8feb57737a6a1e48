//! Finds the links that lead to one scroll, by its path or by one of its aliases.

use ranch_front_matter::{Value, properties};
use ranch_proto::Coordinate;

use super::find::Link;
use super::format::Format;
use super::keys::{ALWAYS, of_stem};
use super::names::{Names, fold, folder_of, listed, stem};
use super::spelling::Syntax;
use super::vaults::folders_above;
use crate::syntax;

/// Maximum aliases of a note whose links are found.
const ALIASES_MAX: usize = 100;

/// The scroll to which backlinks lead. It need not exist.
#[derive(Debug)]
pub struct Target {
    name: String,
    /// Folded.
    aliases: Vec<String>,
    names: Names,
}

impl Target {
    /// `text` needs only the scroll's front matter.
    pub fn new(at: &Coordinate, text: &str) -> Self {
        let all = properties(syntax::split(text).0.yaml).unwrap_or_default();
        let is_wanted = |name: &str| matches!(fold(name).as_str(), "alias" | "aliases");
        let lists = all.iter().filter(|it| is_wanted(&it.name)).map(|it| match &it.value {
            Value::List(items) => items.iter().map(|item| fold(item)).collect::<Vec<_>>(),
            Value::Text(list) => list.split(',').map(str::trim).map(fold).collect(),
        });
        let aliases = lists.flatten().filter(|it| !it.contains('/')).take(ALIASES_MAX).collect();
        let mut target = Self { name: listed(at), aliases, names: Names::default() };
        target.record(at);
        target
    }

    /// The [keys](super::keys) of its namesakes, and of the texts that may link to it.
    pub fn keys(&self) -> Vec<u32> {
        let names = self.aliases.iter().chain([&self.name]);
        names.flat_map(|name| of_stem(&stem(name))).chain([ALWAYS]).collect()
    }

    /// Records that a scroll exists. [`Target::find`] needs those with one of [`Target::keys`].
    pub fn record(&mut self, at: &Coordinate) {
        self.names.insert(&listed(at));
    }

    /// The offset of the first link to this scroll in another scroll's text.
    pub fn find(&self, note: &Coordinate, text: &str) -> Option<usize> {
        let name = listed(note);
        let links = Format::of(note).filter(|_| name != self.name)?.find(text);
        let folder = folder_of(&name);
        links.into_iter().find_map(|mut link| {
            link.complete(text, &self.names, folder);
            self.is_meant(&link, folder).then_some(link.range.start)
        })
    }

    fn is_meant(&self, link: &Link, folder: &str) -> bool {
        let (path, vault) = (link.path.as_str(), self.names.vaults.of(folder));
        match (link.spelling.syntax, link.coordinate()) {
            (Syntax::Folder, _) => false,
            (_, Some(at)) => listed(&at) == self.name,
            (Syntax::Path, None) => {
                let mut roots =
                    folders_above(folder).filter(|it| vault.is_none_or(|own| own == *it));
                roots.find_map(|root| self.names.get(&format!("{root}{path}")))
                    == Some(self.name.as_str())
            }
            _ => match self.names.resolve(path, folder) {
                Some(found) => found.path == self.name,
                None => {
                    self.aliases.contains(&fold(path))
                        && self.names.vaults.includes(vault, &self.name)
                }
            },
        }
    }
}
