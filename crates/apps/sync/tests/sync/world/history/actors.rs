//! What the owner, an editor, git and the agents do in one turn of a history.

use super::History;
use super::computer::{
    CREDENTIAL, DIARY, DIARY_RULE, GITIGNORE, IGNORE_FILE, INNER_WORK_RULE, Step, TRASH_RULE, Tool,
    WORK_INDEX, WORK_RULE, backup_names, is_in_diary, name_of, summary,
};
use super::oracle::{Mark, TRASH, folder_of, note_of, notes, private_mark};
use crate::world::folder::Files;
use crate::world::tenant::Tenant;
use crate::world::{CLIENT, Chances, Syncable};

/// Few names, so that notes often take each other's paths.
const NAMES: [&str; 4] = ["meeting.md", "plan.md", "idea.md", "list.txt"];
const FOLDERS: [&str; 6] = ["Work", "Drafts", "Public", "Job", "Archive", "Archive/2026"];
/// A general `!` rule lists this folder. It releases no credential.
const ATTACHMENTS: &str = "Attachments/";
/// Public and private notes come from one template, whose longest line they share.
const TEMPLATE: &str = "# Notes\n\n@\n\nWhat are the three most important things to do today?\n\n\
                        ## Agenda\n\n- Prices\n\n## Decisions\n\n- None so far\n";

/// An actor that changes the cluster directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Client {
    /// Its own key covers only the [`FOLDERS`].
    Agent,
    /// `ranch mcp` with the folder's key.
    Mcp,
    /// A command with the folder's key.
    Owner,
}

impl<F: Syncable> History<F> {
    /// Sets up a vault that is in sync on both computers.
    pub(super) fn furnish(&mut self) {
        let mut rules = [format!("!/{ATTACHMENTS}\n"), String::new(), String::new()];
        let place = self.any(0..3);
        rules[place] += if place == 2 { INNER_WORK_RULE } else { WORK_RULE };
        rules[place] += "\n";
        rules[self.any(0..2)].extend([DIARY_RULE, "\n"]);
        if self.world.happens(700) {
            rules[0].extend([TRASH_RULE, "\n"]);
        }
        let [own, outer, inner] = rules;
        for who in 0..2 {
            if self.world.happens(300) {
                self.world.machines[who].folder.create_repository();
            }
            self.save(who, Tool::Shell, IGNORE_FILE, own.clone());
        }
        for (path, rules) in [(GITIGNORE, outer), ("Work/.gitignore", inner)] {
            if !rules.is_empty() {
                self.save(0, Tool::Shell, path, rules);
            }
        }
        for path in ["Work/index.md", "Work/plan.md", "Drafts/idea.md", "Drafts/meeting.md"] {
            let text = self.new_note();
            self.save(0, Tool::Shell, path, text);
        }
        for who in 0..2 {
            self.plant(who, Tool::Shell);
            self.sync(who);
            self.computers[who].backup = self.files(who);
        }
    }

    pub(super) fn act(&mut self) {
        let who = self.any(0..2);
        let tool = self.any([Tool::Shell, Tool::Shell, Tool::Editor, Tool::Editor, Tool::Git]);
        match self.any(0..100) {
            0..25 => self.sync_if_online(who),
            25..27 => self.computers[who].offline_for = self.any(1..4),
            27..48 => drop(self.work_on_note(who, tool)),
            48..54 => self.rename_folder(who, tool),
            54..62 => self.plant(who, tool),
            62..75 => drop(self.work_on_private_file(who, tool)),
            75..77 => drop(self.drop_rule(who, tool)),
            77..79 => self.empty_trash(who),
            79 => self.start_note_twice(who),
            80 => self.computers[who].backup = self.files(who),
            81 => self.copy_folder(who),
            _ => self.change_cluster(),
        }
    }

    fn any<T>(&self, items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>) -> T {
        self.world.pick(items).unwrap()
    }

    fn any_folder(&self) -> String {
        if self.world.happens(150) { String::new() } else { format!("{}/", self.any(FOLDERS)) }
    }

    fn any_path(&self) -> String {
        let folder =
            if self.world.happens(50) { ATTACHMENTS.to_owned() } else { self.any_folder() };
        folder + self.any(NAMES)
    }

    fn any_note(&self, files: &Files) -> Option<(String, Vec<u8>)> {
        let movable = notes(files).filter(|(path, ..)| !name_of(path).starts_with("index"));
        let (path, text, _) = self.world.pick(movable.collect::<Vec<_>>())?;
        Some((path.clone(), text.clone()))
    }

    fn new_note(&mut self) -> String {
        let note = self.oracle.next_number();
        TEMPLATE.replace('@', &Mark { note, edit: note }.to_string())
    }

    fn edited(&mut self, text: &[u8]) -> String {
        let mark = Mark { note: note_of(text).unwrap(), edit: self.oracle.next_number() };
        let before = self.any(["- Prices\n", "- None so far\n"]);
        String::from_utf8_lossy(text).replacen(before, &format!("{before}- {mark}\n"), 1)
    }

    fn save(&mut self, who: usize, tool: Tool, path: &str, text: impl Into<Vec<u8>>) -> bool {
        self.attempt(who, tool, &[Step::save(tool, path, text)])
    }

    fn create(&mut self, who: usize, path: &str, text: impl Into<Vec<u8>>) -> bool {
        !self.files(who).contains_key(path) && self.save(who, Tool::Editor, path, text)
    }

    fn sync_if_online(&mut self, who: usize) {
        if let Some(left) = self.computers[who].offline_for.checked_sub(1) {
            self.computers[who].offline_for = left;
        } else {
            self.sync_with(who, self.chances());
        }
    }

    fn chances(&self) -> Chances {
        let (error, crash) = (self.any([0, 30]), self.any([15, 50]));
        let is_faulty = self.has_faults && self.world.happens(400);
        if is_faulty { Chances { error, crash, ..Chances::default() } } else { Chances::default() }
    }

    fn work_on_note(&mut self, who: usize, tool: Tool) -> Option<bool> {
        let (from, text) = self.any_note(&self.files(who))?;
        let (to, new) = (self.any_path(), self.new_note());
        let steps = match self.any(0..20) {
            0..7 => vec![Step::save(tool, &from, self.edited(&text))],
            7..12 => return Some(self.create(who, &to, new)),
            12..15 => vec![Step::Move { from, to }],
            15 => vec![Step::Move { from: from.clone(), to }, Step::save(tool, &from, new)],
            16 => vec![Step::Move { to: format!("{TRASH}{}", name_of(&from)), from }],
            _ => vec![Step::Delete { path: from }],
        };
        Some(self.attempt(who, tool, &steps))
    }

    fn rename_folder(&mut self, who: usize, tool: Tool) {
        let files = self.files(who);
        let folders = files.keys().filter_map(|path| folder_of(path).strip_suffix('/'));
        let folders = folders.filter(|it| FOLDERS.contains(it) || it.contains(DIARY));
        let Some(from) = self.world.pick(folders.collect::<Vec<_>>()) else { return };
        let to = if from.contains(DIARY) {
            format!("{}{DIARY}-{}", self.any_folder(), self.oracle.next_number())
        } else {
            self.any(FOLDERS).to_owned()
        };
        let step = Step::MoveFolder { from: from.to_owned(), to: to.clone() };
        if self.attempt(who, tool, &[step]) {
            self.oracle.note_rename(Some(who), from, &to);
        }
    }

    /// Writes a private text where a rule or an earlier sync protects it.
    fn plant(&mut self, who: usize, tool: Tool) {
        let (files, number) = (self.files(who), self.oracle.next_number());
        let kind = self.any(["1on1", "1on1", "1on1", "day", "day", "letter", "letter", CREDENTIAL]);
        let folder = match kind {
            "1on1" => files.keys().find(|it| name_of(it) == WORK_INDEX).map(|it| folder_of(it)),
            "day" => {
                files.keys().find(|it| is_in_diary(it)).map(|it| folder_of(it)).or(Some("Diary/"))
            }
            CREDENTIAL => Some(ATTACHMENTS),
            _ => None,
        };
        let folder = folder.map_or_else(|| self.any_folder(), str::to_owned);
        let path = format!("{folder}{kind}-{number}.{}", self.any(["md", "md", "txt", "csv"]));
        let mark = self.oracle.next_private_mark(kind);
        let mut text = TEMPLATE.replace('@', &mark);
        if kind == CREDENTIAL {
            let mut random = self.world.random.borrow_mut();
            text += "ghp_";
            text.extend((0..36).map(|_| random.alphanumeric()).chain(['\n']));
        }
        let mut steps = vec![Step::save(tool, &path, text)];
        if kind == "letter" {
            let file =
                if tool == Tool::Git { GITIGNORE } else { self.any([IGNORE_FILE, GITIGNORE]) };
            let rules = files.get(file).map_or_default(Vec::as_slice);
            steps.push(Step::save(tool, file, [rules, format!("/{path}\n").as_bytes()].concat()));
        }
        self.world.tenant.borrow_mut().secrets.push(mark.into_bytes());
        self.attempt(who, tool, &steps);
    }

    fn work_on_private_file(&mut self, who: usize, tool: Tool) -> Option<bool> {
        let mut files = self.files(who);
        files.retain(|_, text| private_mark(text).is_some());
        let (from, text) = self.world.pick(files.clone())?;
        let number = self.oracle.next_number();
        let edited = [&text, format!("- Thought {number}\n").as_bytes()].concat();
        let backup = self.any(backup_names(&from));
        let to = match self.any(0..4) {
            0 => format!("{TRASH}{}", self.any([name_of(&from), &format!("deleted-{number}.md")])),
            1 => self.any_folder() + name_of(&from),
            _ => format!("{}moved-{number}.md", self.any_folder()),
        };
        let may_back_up = !files.contains_key(&backup) && name_of(&from).len() < 30;
        let steps = match self.any(0..12) {
            0 | 1 => vec![Step::save(tool, &from, edited)],
            2..5 => vec![Step::Move { from, to }],
            5 | 6 => vec![Step::save(tool, &from, edited), Step::Move { from, to }],
            7 if may_back_up => vec![Step::save(tool, &backup, self.any([text, edited]))],
            8 if may_back_up => {
                vec![Step::Move { from: from.clone(), to: backup }, Step::save(tool, &from, edited)]
            }
            9 | 10 => return self.publish(who, &from, &text),
            _ => vec![Step::Delete { path: from }],
        };
        Some(self.attempt(who, tool, &steps))
    }

    /// The owner pastes most of a private text into a new note, which is consent.
    fn publish(&mut self, who: usize, from: &str, text: &[u8]) -> Option<bool> {
        let mark = private_mark(text).filter(|mark| !mark.contains(CREDENTIAL))?;
        let note = self.oracle.next_number();
        let public = Mark { note, edit: note }.to_string();
        let text = String::from_utf8_lossy(text).replace(mark, &public);
        let is_saved = self.create(who, &self.any_path(), text);
        let deletion = [Step::Delete { path: from.to_owned() }];
        Some(is_saved && self.world.happens(500) && self.attempt(who, Tool::Shell, &deletion))
    }

    /// The owner removes a rule, or git switches to a branch without it.
    fn drop_rule(&mut self, who: usize, tool: Tool) -> Option<bool> {
        let mut files = self.files(who);
        files.retain(|it, _| name_of(it) == GITIGNORE || (it == IGNORE_FILE && tool != Tool::Git));
        let (path, rules) = self.world.pick(files)?;
        Some(self.save(who, tool, &path, self.fewer_rules(&rules)))
    }

    fn fewer_rules(&self, rules: &[u8]) -> String {
        let is_kept = |line: &&str| line.starts_with(['!', '.']) || self.world.happens(400);
        String::from_utf8_lossy(rules).split_inclusive('\n').filter(is_kept).collect()
    }

    fn empty_trash(&mut self, who: usize) {
        let trashed = self.files(who).into_keys().filter(|path| path.starts_with(TRASH));
        let steps: Vec<_> = trashed.map(|path| Step::Delete { path }).collect();
        self.attempt(who, Tool::Shell, &steps);
    }

    /// A fresh note goes to the trash and is deleted there. Later, the owner starts it again.
    fn start_note_twice(&mut self, who: usize) {
        let (text, path) = (self.new_note(), format!("{TRASH}untitled.md"));
        let rules = self.files(who).remove(IGNORE_FILE).unwrap();
        if String::from_utf8_lossy(&rules).contains(TRASH_RULE) && self.create(who, &path, &*text) {
            self.sync(who);
            self.empty_trash(who);
            self.sync(who);
            self.create(who, &self.any_path(), text);
        }
    }

    /// The computer is replaced. The state arrives first, while some files are missing or old.
    fn copy_folder(&mut self, who: usize) {
        self.sync(who);
        self.world.stop(who);
        let (files, world) = (self.files(who), std::rc::Rc::clone(&self.world));
        let folder = &world.machines[who].folder;
        folder.become_copy();
        world.note(format!("{who}: the folder is a copy"));
        let mut late = Vec::new();
        for (path, text) in files.iter().filter(|(path, _)| !path.starts_with(TRASH)) {
            let old = self.computers[who].backup.get(path).filter(|old| *old != text);
            let step = match old.filter(|old| note_of(old).is_some() && world.happens(600)) {
                Some(old) => {
                    self.oracle.note_revival(old);
                    Step::save(Tool::Shell, path, old.clone())
                }
                None if path != IGNORE_FILE && world.happens(300) => {
                    late.extend(private_mark(text).map(|_| Step::save(Tool::Shell, path, &**text)));
                    Step::Delete { path: path.clone() }
                }
                None => continue,
            };
            step.carry_out(folder);
            world.note(format!("{who}: not yet copied: {step}"));
        }
        self.computers[who].set_files(folder.files());
        if world.happens(500) {
            self.change_cluster();
        }
        self.sync_with(who, self.chances());
        self.sync(who);
        for step in late {
            step.carry_out(folder);
            step.paths().for_each(|path| world.touch(who, path));
            world.note(format!("{who}: copied late: {step}"));
        }
        self.computers[who].set_files(folder.files());
        self.sync(who);
    }

    fn change_cluster(&mut self) {
        let client = self.any([Client::Agent, Client::Agent, Client::Mcp, Client::Owner]);
        let before = self.sides();
        let is_in_scope = |path: &str| {
            client != Client::Agent || FOLDERS.iter().any(|it| path.starts_with(&format!("{it}/")))
        };
        let mut scrolls = before[CLIENT].clone();
        scrolls.retain(|path, _| is_in_scope(path));
        let Some((path, text)) = self.any_note(&scrolls) else { return };
        let (to, new) = (self.any_path(), self.new_note());
        let is_free = is_in_scope(&to) && !scrolls.contains_key(&to);
        match self.any(0..20) {
            0..3 => {
                let text = self.edited(&text);
                self.put(client, &path, Some(&text));
            }
            3 | 4 if is_free => self.put(client, &to, Some(&new)),
            5 | 6 => self.put(client, &path, None),
            7 => {
                self.put(client, &path, None);
                self.put(client, &path, Some(&new));
            }
            8..14 if is_free => {
                self.move_scrolls(client, &path, &to);
                match (self.any(0..4), self.any_note(&scrolls)) {
                    (0 | 1, _) => self.put(client, &path, Some(&new)),
                    (2, Some((other, _))) => drop(self.move_scrolls(client, &other, &path)),
                    _ => {}
                }
            }
            14 => {
                for (path, rules) in scrolls.iter().filter(|(it, _)| name_of(it) == GITIGNORE) {
                    let rules = self.fewer_rules(rules);
                    self.put(client, path, Some(rules.as_str()).filter(|it| !it.is_empty()));
                }
            }
            _ => {
                let (from, to) = (folder_of(&path).trim_end_matches('/'), self.any(FOLDERS));
                let is_moved = FOLDERS.contains(&from)
                    && self.move_scrolls(client, &format!("{from}/"), &format!("{to}/"));
                if is_moved && client == Client::Owner {
                    self.oracle.note_rename(None, from, to);
                }
            }
        }
    }

    fn put(&mut self, client: Client, path: &str, text: Option<&str>) {
        let text = text.map(str::as_bytes);
        self.request(client, |tenant| tenant.put(path, text));
        self.world.note(format!("{client:?}: set {path} to {:?}", text.map(summary)));
    }

    fn move_scrolls(&mut self, client: Client, from: &str, to: &str) -> bool {
        let is_moved = self.request(client, |tenant| tenant.rename(from, to).is_ok());
        if is_moved {
            self.world.note(format!("{client:?}: move {from} to {to}"));
        }
        is_moved
    }

    fn request<T>(&mut self, client: Client, change: impl FnOnce(&mut Tenant) -> T) -> T {
        let (before, mut tenant) = (self.sides(), self.world.tenant.borrow_mut());
        tenant.acting_key = match client {
            Client::Agent => Some("agent".to_owned()),
            Client::Mcp => Some(format!("{}.mcp", tenant.identity.key_id)),
            Client::Owner => None,
        };
        let result = change(&mut tenant);
        tenant.acting_key = None;
        self.oracle.note_change(&before, CLIENT, &tenant.files());
        result
    }
}
