//! `ranch lock`.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use ranch_chaos::Ranch;
use ranch_chaos::wait::until;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::support::{
    BINARY, LIMIT, assert_contains, cli, parse_json, pid_of, small_ranch, stdout, text, wait_until,
};

#[tokio::test]
async fn commands_run_one_at_a_time() {
    let (ranch, key) = small_ranch("will").await;
    let locked = async |options: &str, script: &str| {
        let options = ["lock", "locks/job"].into_iter().chain(options.split_whitespace());
        cli(&ranch, &key, options.chain(["--", "sh", "-c", script, BINARY])).await
    };

    let file = ranch.dir().join("tokens");
    let record = format!("echo $RANCH_LOCK_TOKEN >>'{}'", file.display());
    // The first outlasts its time to live.
    let (long, short) = (format!("{record}; sleep 6; {record}"), format!("{record}; {record}"));
    let outputs = tokio::join!(locked("--ttl 5", &long), locked("", &short), locked("", &short));
    for output in [outputs.0, outputs.1, outputs.2] {
        stdout(&output);
    }
    let tokens = std::fs::read_to_string(&file).unwrap();
    let tokens: Vec<u64> = tokens.lines().map(|line| line.parse().unwrap()).collect();
    assert!(tokens.is_sorted() && tokens.chunk_by(u64::eq).count() == 3, "{tokens:?}");

    assert_eq!(locked("", "exit 7").await.status.code(), Some(7));
    let nested = locked("--wait 0", "\"$0\" lock locks/job --wait 0 -- echo ran").await;
    assert_eq!((nested.status.code(), text(&nested.stdout)), (Some(75), String::new()));
    assert!(text(&nested.stderr).contains("is locked by \"process "), "{}", text(&nested.stderr));
    let lost = locked("--ttl 3", "\"$0\" delete locks/job; exec sleep 600").await;
    assert_eq!(lost.status.code(), Some(76), "{}", text(&lost.stderr));
    let missing = cli(&ranch, &key, ["lock", "locks/job", "--", "no-such-program"]).await;
    assert_eq!(missing.status.code(), Some(127));
    assert_eq!(locked("--ttl 0", "true").await.status.code(), Some(2));
    assert_eq!(stdout(&cli(&ranch, &key, ["list"]).await), "", "each lock was released");
}

/// Works until SIGTERM, and then takes `$1` seconds to clean up. Without `$1`, it ignores SIGTERM.
const WORKER: &str = r#"
if [ -n "$1" ]; then trap 'sleep "$1"; echo cleaned >>log; exit' TERM; else trap '' TERM; fi
trap '' HUP
echo $$ >pid
echo started >>log
while [ -e log ]; do sleep 0.2 & wait; done
"#;
/// A time to live, and a worker whose clean-up takes longer.
const SLOW: &str = "--ttl 6 -- sh -c 'sh worker 8 & wait'";

/// A lock, and a directory in which commands run and write to the file `log`.
struct Job<'a> {
    ranch: &'a Ranch,
    key: &'a str,
    name: &'a str,
    dir: PathBuf,
}

impl<'a> Job<'a> {
    fn new((ranch, key): &'a (Ranch, String), name: &'a str) -> Self {
        let dir = ranch.dir().join(name);
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("worker"), WORKER).unwrap();
        Self { ranch, key, name, dir }
    }

    /// Runs a program without a terminal. It finds the binary in `$RANCH` and the lock in `$LOCK`.
    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("setsid");
        command.args(words).current_dir(&self.dir).kill_on_drop(true);
        command.env("RANCH_URL", self.ranch.url()).env("RANCH_KEY", self.key);
        command.env("RANCH", BINARY).env("LOCK", format!("locks/{}", self.name));
        command
    }

    fn lock(&self, arguments: &str) -> Command {
        self.command(&["sh", "-c", &format!("exec \"$RANCH\" lock $LOCK {arguments}")])
    }

    /// Starts `ranch lock`, and waits for its worker.
    async fn start(&self, arguments: &str) -> Child {
        let holder = self.lock(arguments).spawn().unwrap();
        self.wait_for("started").await;
        holder
    }

    /// Starts an interactive shell in a terminal.
    fn terminal(&self) -> Child {
        let mut script = self.command(&["script", "-qec", "exec bash --norc -i", "/dev/null"]);
        script.env("HISTFILE", "/dev/null").stdin(Stdio::piped()).spawn().unwrap()
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).unwrap_or_default()
    }

    async fn wait_for(&self, line: &str) {
        let is_logged = async || self.read("log").lines().any(|it| it == line).then_some(());
        let what = format!("{line:?} of {}", self.name);
        let logged = until(&what, LIMIT, is_logged).await;
        assert!(logged.is_ok(), "no {what} in {:?}", self.read("log"));
    }

    /// Takes the lock. Returns the log as it was then, and asserts that the worker had ended.
    async fn log_of_next_holder(&self) -> String {
        let script = "'cat log; ! kill -0 $(cat pid) || echo two holders'";
        let next = self.lock(&format!("--wait 1m -- sh -c {script}")).output().await.unwrap();
        let log = stdout(&next);
        assert!(!log.contains("two holders"), "{}", self.name);
        log
    }
}

async fn press(terminal: &mut Child, keys: &str) {
    terminal.stdin.as_mut().unwrap().write_all(keys.as_bytes()).await.unwrap();
}

/// R17.
#[tokio::test]
async fn the_command_cleans_up_under_the_lock_after_any_signal() {
    let ranch = small_ranch("will").await;
    let check = async |name, signal, to_group: bool, status| {
        let job = Job::new(&ranch, name);
        let mut holder = job.start(SLOW).await;
        let send = if to_group { kill_process_group } else { kill_process };
        send(pid_of(&holder), signal).unwrap();
        assert_eq!(job.log_of_next_holder().await, "started\ncleaned\n", "{name}");
        assert_eq!(holder.wait().await.unwrap().code(), status, "{name}");
    };
    join_all([
        check("term", Signal::TERM, false, Some(143)),
        check("int", Signal::INT, false, Some(143)),
        check("hup", Signal::HUP, false, None),
        check("usr1", Signal::USR1, false, None),
        check("kill", Signal::KILL, false, None),
        check("kill-group", Signal::KILL, true, None),
    ])
    .await;
}

/// R17.
#[tokio::test]
async fn no_process_escapes() {
    let ranch = small_ranch("will").await;
    let daemon = async {
        let job = Job::new(&ranch, "daemon");
        let holder = job.start("-- sh -c '(setsid sh worker 2 &); sleep 600'").await;
        kill_process(pid_of(&holder), Signal::KILL).unwrap();
        assert_eq!(job.log_of_next_holder().await, "started\ncleaned\n");
    };
    let stubborn = async {
        let job = Job::new(&ranch, "stubborn");
        let mut holder = job.start("--kill-after 1 -- sh worker").await;
        kill_process(pid_of(&holder), Signal::TERM).unwrap();
        assert_eq!(job.log_of_next_holder().await, "started\n");
        assert_eq!(holder.wait().await.unwrap().code(), Some(137));
    };
    let background = async {
        let job = Job::new(&ranch, "background");
        let script = "'(sleep 3; echo finished >>log) & sh worker 0 & exit 3'";
        let ended = job.lock(&format!("-- sh -c {script}")).output().await.unwrap();
        assert_eq!(ended.status.code(), Some(3));
        assert!(text(&ended.stderr).contains("in the background"), "{}", text(&ended.stderr));
        assert_eq!(job.log_of_next_holder().await, "started\nfinished\ncleaned\n");
    };
    let guard = async {
        let job = Job::new(&ranch, "guard");
        let mut holder = job.start("--ttl 6 -- sh -c 'echo $PPID >guard; setsid sh worker'").await;
        let guard = Pid::from_raw(job.read("guard").trim().parse().unwrap()).unwrap();
        kill_process(guard, Signal::KILL).unwrap();
        assert_eq!(job.log_of_next_holder().await, "started\n");
        assert_eq!(holder.wait().await.unwrap().code(), None);
    };
    tokio::join!(daemon, stubborn, background, guard);
}

/// R17.
#[tokio::test]
async fn all_processes_are_killed_if_the_lock_cannot_be_renewed() {
    let mut ranch = small_ranch("will").await;
    let job = Job::new(&ranch, "outage");
    let mut holder = job.start("--ttl 5 -- sh -c 'setsid sh worker & wait' 2>errors").await;
    let worker = PathBuf::from("/proc").join(job.read("pid").trim());
    let errors = job.dir.join("errors");
    ranch.0.router().kill().unwrap();
    // A proxy answers the next renewal, which must be repeated. Then nothing listens.
    let proxy = TcpListener::bind(ranch.0.addr()).await.unwrap();
    tokio::spawn(async move {
        let mut request = Vec::with_capacity(4_096);
        while !request.starts_with(b"POST") {
            let (mut stream, _) = proxy.accept().await.unwrap();
            request.clear();
            let _ = stream.read_buf(&mut request).await;
            let _ = stream.write_all(b"HTTP/1.1 500 Error\r\nContent-Length: 0\r\n\r\n").await;
        }
    });
    assert_eq!(holder.wait().await.unwrap().code(), Some(76));
    assert!(!worker.exists());
    assert_contains(&fs::read_to_string(errors).unwrap(), &["could not be renewed in time"]);
}

#[tokio::test]
async fn a_waiter_that_is_killed_never_runs_its_command() {
    let ranch = small_ranch("will").await;
    let job = Job::new(&ranch, "waiter");
    let holder = job.start("-- sh worker 0").await;
    let mut waiter = job.lock("-- sh -c 'echo ran >>log' 2>waiter");
    let waiter = waiter.stdout(Stdio::piped()).spawn().unwrap();
    let message = format!("process {} on", pid_of(&holder).as_raw_pid());
    wait_until("the waiter", async || job.read("waiter").contains(&message)).await;
    kill_process(pid_of(&waiter), Signal::KILL).unwrap();
    // The pipe ends when the guard has ended, too.
    waiter.wait_with_output().await.unwrap();
    kill_process(pid_of(&holder), Signal::TERM).unwrap();
    assert_eq!(job.log_of_next_holder().await, "started\ncleaned\n");
}

#[tokio::test]
async fn waiters_make_few_calls() {
    let ranch = small_ranch("will").await;
    let job = Job::new(&ranch, "queue");
    let holder = job.start("--ttl 1h -- sh worker 0").await;
    let calls = async || {
        let stats = stdout(&cli(&ranch.0, &ranch.1, ["tenant", "stats", "will", "--json"]).await);
        parse_json(&stats)["api_calls_today"].as_u64().unwrap()
    };
    let before = calls().await;
    let waiter = || job.lock("--idle-timeout-s 2 -- sh -c 'echo ran >>log'").spawn().unwrap();
    let waiters = [waiter(), waiter()];
    assert_eq!(job.lock("--wait 6 -- true").output().await.unwrap().status.code(), Some(75));
    let used = calls().await - before;
    assert!(used <= 25, "three waiters have made {used} calls in 6 s");
    kill_process(pid_of(&holder), Signal::TERM).unwrap();
    for mut waiter in waiters {
        // A poll that misses the release lasts longer than this.
        let ended = timeout(Duration::from_secs(30), waiter.wait()).await;
        assert!(ended.unwrap().unwrap().success());
    }
    assert_eq!(job.read("log"), "started\ncleaned\nran\nran\n");
}

#[tokio::test]
async fn an_interrupted_claim_is_released() {
    let ranch = small_ranch("will").await;
    let (listener, router) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), ranch.0.addr());
    let url = format!("http://{}", listener.local_addr().unwrap());
    // Each response takes two seconds, so the lock exists before its holder knows that.
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut from_client, mut to_client) = client.into_split();
            let (mut responses, mut requests) =
                TcpStream::connect(router).await.unwrap().into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut requests).await });
            tokio::spawn(async move {
                let mut bytes = vec![0; 1 << 16];
                while let Ok(length @ 1..) = responses.read(&mut bytes).await {
                    sleep(Duration::from_secs(2)).await;
                    let _ = to_client.write_all(&bytes[..length]).await;
                }
            });
        }
    });
    let runs =
        [("terminated", Signal::TERM), ("killed", Signal::KILL)].map(async |(name, signal)| {
            let job = Job::new(&ranch, name);
            let mut waiter = job.lock("--ttl 1h -- sh -c 'echo ran >>log'");
            let waiter = waiter.env("RANCH_URL", &url).stdout(Stdio::piped()).spawn().unwrap();
            let path = format!("locks/{name}");
            let exists = async || {
                ranch.0.client(Some(&ranch.1)).read("index", &path).await.unwrap().status == 200
            };
            wait_until("the claim", exists).await;
            kill_process(pid_of(&waiter), signal).unwrap();
            let status = waiter.wait_with_output().await.unwrap().status;
            assert_eq!(status.signal(), Some(signal.as_raw()));
            assert!(!exists().await, "the lock has outlived its interrupted waiter");
            assert_eq!(job.read("log"), "");
        });
    join_all(runs).await;
}

#[tokio::test]
async fn pipes_and_nohup_work_as_without_a_lock() {
    let ranch = small_ranch("will").await;
    let job = Job::new(&ranch, "pipes");
    let run = async |script: &str| -> Output {
        job.command(&["bash", "-c", script]).output().await.unwrap()
    };
    assert_eq!(stdout(&run("echo hay | $RANCH lock $LOCK -- tr a-z A-Z | cat").await), "HAY\n");
    let closed = run("$RANCH lock $LOCK -- yes | head -1; echo ${PIPESTATUS[0]}").await;
    assert_eq!(stdout(&closed), "y\n141\n");
    // The reader is a child of `ranch lock`, but no part of the command.
    let substituted = "exec $RANCH lock $LOCK --wait 0 -- echo oats > >(sleep 2; cat)";
    assert_eq!(stdout(&run(substituted).await), "oats\n");

    let script = "echo started >>log; until [ -e go ]; do sleep 0.1; done; kill -HUP $$; sleep 1";
    let mut nohup =
        job.command(&["nohup", BINARY, "lock", "locks/pipes", "--", "sh", "-c", script]);
    let holder = nohup.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    job.wait_for("started").await;
    kill_process(pid_of(&holder), Signal::HUP).unwrap();
    fs::write(job.dir.join("go"), "").unwrap();
    stdout(&holder.wait_with_output().await.unwrap());
}

#[tokio::test]
async fn the_command_has_the_terminal() {
    let ranch = small_ranch("will").await;
    let job = Job::new(&ranch, "terminal");
    let reader = r#"trap 'echo interrupted >>log' INT
        trap 'echo continued >>log' CONT
        echo started >>log
        until [ "$line" = end ]; do read -r line && echo "$line" >>log; done"#;
    fs::write(job.dir.join("reader"), reader).unwrap();
    let mut terminal = job.terminal();
    press(&mut terminal, "PROMPT_COMMAND='echo status $? >>log'\n").await;
    press(&mut terminal, "$RANCH lock $LOCK --ttl 5 -- sh reader\n").await;
    job.wait_for("started").await;
    for (keys, line) in [("hay\n", "hay"), ("\x03", "interrupted"), ("\x1a", "status 148")] {
        press(&mut terminal, keys).await;
        job.wait_for(line).await;
    }
    let other = job.lock("--wait 7 -- true").output().await.unwrap();
    assert_eq!(other.status.code(), Some(75), "a suspended job keeps its lock");
    for (keys, line) in [("fg; echo ended $? >>log\n", "continued"), ("end\n", "ended 0")] {
        press(&mut terminal, keys).await;
        job.wait_for(line).await;
    }
}

/// R17.
#[tokio::test]
async fn a_terminal_stops_all_processes() {
    let ranch = small_ranch("will").await;
    let check = async |name, closes: bool| {
        let job = Job::new(&ranch, name);
        let mut terminal = job.terminal();
        press(&mut terminal, &format!("$RANCH lock $LOCK {SLOW}\n")).await;
        job.wait_for("started").await;
        if closes {
            terminal.kill().await.unwrap();
        } else {
            press(&mut terminal, "\x03").await;
        }
        assert_eq!(job.log_of_next_holder().await, "started\ncleaned\n", "{name}");
    };
    tokio::join!(check("closed", true), check("interrupted", false));
}
