//! The operator, who works from the desk through ssh, is interrupted, and knows no remedy that a
//! command does not print.

use fastrand::Rng;

use super::checks;
use super::servers::{Servers, pause};

/// Maximum number of runs after an interruption. More would mean that the advice goes in a circle.
const RUNS_MAX: usize = 4;
const RESET: &str = "ranch reset --yes";

#[derive(Clone, Copy, Debug)]
enum Interruption {
    CtrlC,
    /// The command loses its ssh connections.
    LostConnection,
    /// The operator's own machine disappears.
    ClosedLid,
    PowerCut(&'static str),
}

/// A command line for one machine.
#[derive(Clone, Copy)]
pub struct Task<'a> {
    pub on: &'static str,
    pub line: &'a str,
    /// Roughly how long it runs, in seconds.
    pub duration_s: f64,
}

pub struct Operator<'a> {
    pub servers: Servers<'a>,
    pub rng: Rng,
}

impl Operator<'_> {
    /// Gets a task done, usually despite an interruption. Returns the last run's output.
    pub fn perform(&mut self, task: Task, members: &[&'static str]) -> String {
        self.start_and_interrupt(task, members);
        let (mut line, mut outputs) = (task.line.to_owned(), Vec::new());
        for _ in 0..RUNS_MAX {
            let refusal = match self.run(Task { line: &line, ..task }) {
                Ok(output) => return output,
                Err(refusal) => refusal,
            };
            println!("        {}", refusal.lines().last().unwrap_or_default());
            if refusal.contains("`ranch reset`") && line != RESET {
                self.perform(Task { line: RESET, duration_s: 1.0, ..task }, members);
            } else if refusal.contains("pass --replace") {
                line += " --replace";
            }
            outputs.push(refusal);
        }
        panic!("{line} on {}:\n{}\n{}", task.on, outputs.join("\n"), self.servers.0.logs());
    }

    /// Runs a task once, and returns its output.
    pub fn run(&self, task: Task) -> Result<String, String> {
        let output = self.servers.0.run("desk", &format!("{} 2>&1", from_desk(task, "-T")));
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Does nothing for one task in five.
    pub fn start_and_interrupt(&mut self, task: Task, members: &[&'static str]) {
        let own = Some(task.on).filter(|on| *on != "desk");
        let member = self.rng.choice(members).copied();
        let interruption = match self.rng.u8(..10) {
            0 | 1 => return,
            2 | 3 => Interruption::CtrlC,
            4 => Interruption::LostConnection,
            5 => Interruption::ClosedLid,
            6 | 7 => Interruption::PowerCut(own.or(member).unwrap()),
            _ => Interruption::PowerCut(member.or(own).unwrap()),
        };
        // Commands make most of their changes early, and then wait.
        let delay_s = self.rng.f64().powi(2) * task.duration_s;
        let command = &task.line[task.line.find("ranch ").unwrap()..];
        println!("        {interruption:?} after {delay_s:.2} s on {}: {command}", task.on);
        self.interrupt(task, interruption, delay_s);
        checks::status_shows_what_is_unfinished(self.servers, members);
    }

    fn interrupt(&self, task: Task, interruption: Interruption, delay_s: f64) {
        // The command gets its own process group, and on a server a terminal. Its clock starts when
        // ssh has logged in.
        let line = format!("echo started; {}", task.line);
        let start = format!(
            "cd /tmp; rm -f keyboard screen; mkfifo keyboard; set -m
            ({}) <> keyboard > screen 2>&1 &
            until grep -qs started screen; do kill -0 $!; sleep 0.01; done; printf $!",
            from_desk(Task { line: &line, ..task }, "-tt")
        );
        let group = self.servers.run("desk", &start);
        pause(delay_s);
        let stop = match interruption {
            Interruption::CtrlC if task.on == "desk" => format!("kill -INT -- -{group}"),
            Interruption::CtrlC => r"printf '\3' 1<> /tmp/keyboard".to_owned(),
            Interruption::LostConnection => {
                r"kill $(ss -Htnp dport = 22 | grep -Po 'pid=\K\d+')".to_owned()
            }
            Interruption::ClosedLid => format!("kill -KILL -- -{group}"),
            Interruption::PowerCut(name) => {
                self.servers.reboot(name);
                "true".to_owned()
            }
        };
        // The command may have ended already.
        let end = format!("{stop} || true; while kill -0 {group}; do sleep 0.2; done");
        self.servers.run("desk", &end);
    }
}

/// The command line that runs a task from the desk.
fn from_desk(task: Task, terminal_flag: &str) -> String {
    let Task { on, line, .. } = task;
    if on == "desk" {
        return line.to_owned();
    }
    format!("ssh {terminal_flag} -o ServerAliveInterval=5 root@{on} \"{line}\"")
}
